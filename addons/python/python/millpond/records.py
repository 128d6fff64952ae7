"""Whole records of Kafka, with a typed key and value."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

Headers = Mapping[str, str | bytes | None] | Sequence[tuple[str, str | bytes | None]]


@dataclass(frozen=True)
class KafkaInput[K, V]:
    """A record of a topic, as `KafkaSource.records` returns it. The `value` of a tombstone is None."""

    key: K | None
    value: V | None
    topic: str
    partition: int
    offset: int
    timestamp_ms: int | None
    headers: tuple[tuple[str, bytes | None], ...]

    def header(self, key: str) -> bytes | None:
        """Returns the value of the last header with this key."""
        return dict(self.headers).get(key)


@dataclass(frozen=True)
class KafkaOutput:
    """A record for a `KafkaSink`. A `value` of None is a tombstone.

    `topic` must be one of those of the sink. `unchecked_headers` follow the other headers.
    """

    key: object = None
    value: object = None
    headers: Headers = ()
    topic: str | None = None
    partition: int | None = None
    timestamp_ms: int | None = None
    unchecked_headers: Headers = ()

    def __post_init__(self) -> None:
        for field, headers in ("headers", self.headers), ("unchecked_headers", self.unchecked_headers):
            pairs = tuple((name, value) for name, value in (headers.items() if isinstance(headers, Mapping) else headers))
            if not all(type(name) is str and isinstance(value, str | bytes | None) for name, value in pairs):
                raise TypeError(f"{field} needs names that are str, and values that are str, bytes or None")
            object.__setattr__(self, field, pairs)
        for field, number in ("partition", self.partition), ("timestamp_ms", self.timestamp_ms):
            if number is not None and (type(number) is not int or not 0 <= number < 2**63):
                raise ValueError(f"{field} must be an int from 0, but it is {number!r}")
        if self.topic is not None and type(self.topic) is not str:
            raise TypeError(f"topic must be a str, but it is {self.topic!r}")
