"""Sources for HTTP streams, MQTT and Kinesis. All take the options of `Intake`.

With `KafkaRecord` as their type, records also have their key, topic, time and headers.

A record above 3 MiB stops the application, and so do records that the server has dropped. With `on_large_record="skip"` and
`on_data_loss="skip"`, they are reported instead.
"""

import os
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Literal, Unpack

from millpond._types import Duration, epoch_ms, milliseconds
from millpond.connectors import Intake, Path, Settings, Source, as_list, as_texts, of_intake, one_of, positive


class HttpSource(Source):
    """Server-sent events, or the lines of an endless response. Events with ids count exactly once if the server honours `Last-Event-ID`.

    The source connects again after `idle_limit` without a byte, by default 90 seconds.
    """

    def __init__(
        self,
        url: str,
        *,
        headers: Mapping[str, str] | None = None,
        idle_limit: Duration | None = None,
        root_certificate: Path | None = None,
        on_large_record: Literal["stop", "skip"] = "stop",
        **intake: Unpack[Intake],
    ) -> None:
        self._arguments = of_intake(intake) | {
            "kind": "http",
            "url": url,
            "headers": as_texts(headers),
            "idle_limit": milliseconds(idle_limit, "idle_limit"),
            "root_certificate": root_certificate and os.fspath(root_certificate),
            "on_large_record": one_of("on_large_record", on_large_record, "stop", "skip"),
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
        *,
        on_data_loss: Literal["stop", "skip"] = "stop",
        on_large_record: Literal["stop", "skip"] = "stop",
        **intake: Unpack[Intake],
    ) -> None:
        self._arguments = of_intake(intake) | {
            "kind": "mqtt",
            "url": url,
            "client_id": client_id,
            "topics": as_list(topics),
            "on_data_loss": one_of("on_data_loss", on_data_loss, "stop", "skip"),
            "on_large_record": one_of("on_large_record", on_large_record, "stop", "skip"),
        }


class KinesisSource(Source):
    """The records of all shards of a stream, exactly once. Region and credentials come from the environment, or from `settings`.

    The first start begins with the oldest record, unless you set `start_at_latest` or `start_at_timestamp`. Up to `concurrent_reads`
    shards are read at once. `record_limit_bytes` says which records are large.
    """

    def __init__(
        self,
        stream: str,
        *,
        settings: Settings | None = None,
        start_at_latest: bool = False,
        start_at_timestamp: datetime | int | None = None,
        on_data_loss: Literal["stop", "skip"] = "stop",
        on_large_record: Literal["stop", "skip"] = "stop",
        record_limit_bytes: int | None = None,
        concurrent_reads: int | None = None,
        **intake: Unpack[Intake],
    ) -> None:
        if start_at_latest and start_at_timestamp is not None:
            raise TypeError("KinesisSource takes either start_at_latest or start_at_timestamp")
        self._arguments = of_intake(intake) | {
            "kind": "kinesis",
            "stream": stream,
            "settings": as_texts(settings),
            "start_at_latest": start_at_latest,
            "start_at_timestamp": start_at_timestamp and epoch_ms(start_at_timestamp),
            "on_data_loss": one_of("on_data_loss", on_data_loss, "stop", "skip"),
            "on_large_record": one_of("on_large_record", on_large_record, "stop", "skip"),
            "record_limit_bytes": positive("record_limit_bytes", record_limit_bytes),
            "concurrent_reads": positive("concurrent_reads", concurrent_reads),
        }
