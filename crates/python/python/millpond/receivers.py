"""Sources for HTTP streams, MQTT and Kinesis. All take the options of `Intake`.

With `KafkaRecord` as their type, records also have their key, topic, time and headers.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from millpond._types import Duration, milliseconds
from millpond.connectors import Intake, Settings, Source, as_list, as_texts, of_intake

if TYPE_CHECKING:
    from typing_extensions import Unpack


class HttpSource(Source):
    """Server-sent events, or the lines of an endless response. Events with ids count exactly once.

    The source connects again after `idle_limit` without a byte, by default 90 seconds.
    """

    def __init__(
        self,
        url: str,
        *,
        headers: Mapping[str, str] | None = None,
        idle_limit: Duration | None = None,
        **intake: Unpack[Intake],
    ) -> None:
        self._arguments = of_intake(intake) | {
            "kind": "http",
            "url": url,
            "headers": as_texts(headers),
            "idle_limit": milliseconds(idle_limit, "idle_limit"),
        }


class MqttSource(Source):
    """The messages of some topics or filters, from a broker such as `mqtts://user:password@host:8883`.

    The broker keeps messages for `client_id` while the application is down. After a crash, a message can come twice.
    """

    def __init__(
        self,
        url: str,
        client_id: str,
        topics: str | Sequence[str],
        **intake: Unpack[Intake],
    ) -> None:
        self._arguments = of_intake(intake) | {
            "kind": "mqtt",
            "url": url,
            "client_id": client_id,
            "topics": as_list(topics),
        }


class KinesisSource(Source):
    """The records of all shards of a stream, exactly once. Region and credentials come from the environment, or from `settings`."""

    def __init__(
        self,
        stream: str,
        *,
        settings: Settings | None = None,
        **intake: Unpack[Intake],
    ) -> None:
        self._arguments = of_intake(intake) | {
            "kind": "kinesis",
            "stream": stream,
            "settings": as_texts(settings),
        }
