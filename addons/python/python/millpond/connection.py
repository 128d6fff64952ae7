"""`KafkaConnection`: the address, login and settings that sources, sinks and a cluster share."""

import os
import time
from collections.abc import Callable
from datetime import datetime, timedelta

from millpond import _millpond
from millpond.connectors import Path, Settings, as_texts

Tokens = Callable[[], tuple[str, datetime | timedelta | float]]


class KafkaConnection:
    """How to reach a Kafka cluster. Pass it in the place of `brokers`.

    `properties` is the path of a file such as Java's `client.properties`. `brokers` and `settings` replace its entries. Logins with
    OIDC and with IAM of Amazon MSK are settings.

    `tokens` logs in with OAUTHBEARER. It returns a token, and its lifetime or its end, which may be a Unix time. A thread calls it again
    after half of that time, and after an exception. An exception of the first call fails the start, unless it is a `RetryError`.

    `own_topic_settings` and `own_topic_replicas` are for the topics that Millpond creates.
    """

    def __init__(
        self,
        brokers: str | None = None,
        *,
        properties: Path | None = None,
        settings: Settings | None = None,
        tokens: Tokens | None = None,
        own_topic_settings: Settings | None = None,
        own_topic_replicas: int | None = None,
    ) -> None:
        if tokens is not None and not callable(tokens):
            raise TypeError("tokens must be a function that returns a token and its lifetime")
        arguments = {
            "properties": None if properties is None else os.fspath(properties),
            "settings": as_texts(settings) | ({"bootstrap.servers": brokers} if brokers else {}),
            "tokens": None if tokens is None else lambda: _with_lifetime_ms(tokens()),
            "own_topic_settings": list(as_texts(own_topic_settings).items()),
            "own_topic_replicas": own_topic_replicas,
        }
        self._native = _millpond.Connection(arguments)
        if not self.property("bootstrap.servers"):
            raise TypeError("KafkaConnection needs brokers, or properties with bootstrap.servers")

    def property(self, key: str) -> str | None:
        """Returns a property that was set or read, by its name in librdkafka. Those of a schema registry keep their names."""
        return self._native.property(key)


def _with_lifetime_ms(returned: object) -> tuple[str, int]:
    match returned:
        case (str(token), datetime() as end):
            seconds = end.timestamp() - time.time()
        case (str(token), timedelta() as lifetime):
            seconds = lifetime.total_seconds()
        case (str(token), int() | float() as number):
            # Libraries return a Unix time, in seconds or in milliseconds.
            seconds = number if number < 1e9 else (number if number < 1e12 else number / 1000) - time.time()
        case _:
            raise TypeError("it must return a pair: the token as str, and its lifetime or its end")
    return token, max(0, int(seconds * 1000))
