"""Sources that you write in Python. Their records are any values.

A type in `source()` checks and converts them. An object of that type stays as it is, and other `str` and `bytes` are read as JSON.

After a `RetryError` or an exception in `retry_on`, a source connects again. Any other exception stops the application.
"""

import itertools
from collections.abc import Callable, Generator, Iterable, Mapping
from typing import Any, Literal, Protocol, Unpack

from millpond import _connected, _millpond
from millpond._connected import AWAY, Connected, Exceptions
from millpond._types import Duration, milliseconds
from millpond.connectors import Intake, Source, of_intake, one_of, positive

type Receive[T] = Callable[[Any], Iterable[tuple[Iterable[T], object]]]


class OwnSource[T](Source):
    """A source whose records come from your code."""


class ReceiverSource[T](OwnSource[T]):
    """Calls the generator `receive(position)`, which yields pairs: a list of records, and the position after them.

    A pair is durable when its `yield` returns, so acknowledge it then. Each call gets the last durable position, and the first one None.
    Records count exactly once if you continue from there. A position is any value of up to 64 KiB, and a list can have 8 MiB.

    When the generator ends, it is called again after `poll_interval`. A stop closes it at its next `yield`. `Intake` has more options.
    """

    def __init__(
        self, receive: Receive[T], *, poll_interval: Duration = 1, retry_on: Exceptions = AWAY, **intake: Unpack[Intake]
    ) -> None:
        _connected.check(receive, retry_on, "ReceiverSource")
        self._arguments = of_intake(intake) | {
            "kind": "receiver",
            "open": lambda: _Groups(receive, retry_on),
            "poll_interval": milliseconds(poll_interval, "poll_interval"),
        }


class _Groups:
    """One call of `receive`. A position is stored in a tuple, because the log takes no bytes for no position."""

    def __init__(self, receive: Receive[Any], retry_on: Exceptions) -> None:
        self._receive, self._retry_on = receive, retry_on
        self._groups: Generator[tuple[list[bytes], bytes]] | None = None

    def after(self, position: bytes | None) -> tuple[list[bytes], bytes] | None:
        self._groups = self._groups or self._encoded(_millpond.decode(position)[0] if position else None)
        with _connected.retried(self._retry_on):
            return next(self._groups, None)

    def _encoded(self, position: object) -> Generator[tuple[list[bytes], bytes]]:
        for group in self._receive(position):
            match group:
                case (frame, _) if hasattr(frame, "columns") and hasattr(frame, "shape"):
                    raise TypeError(
                        "a receiver has yielded a data frame, whose items are its columns. Yield its rows: "
                        'to_dict("records") in pandas, to_dicts() in Polars, or to_pylist() in Arrow'
                    )
                case (Iterable() as records, after) if not isinstance(records, str | bytes | Mapping):
                    yield [_millpond.encode(record) for record in records], _millpond.encode((after,))
                case _:
                    raise TypeError(f"a receiver must yield a list of records and a position, but it has yielded {group!r:.100}")

    def close(self) -> None:
        if self._groups is not None:
            self._groups.close()


class PartitionedLog[T](Protocol):
    """A connection to records that have a partition and an offset. Offsets rise, and may have gaps. It may have a method `close`."""

    def partitions(self) -> Iterable[str]:
        """Returns the names of all partitions."""

    def ends(self, partition: str, /) -> range:
        """Returns the offsets from the one after the last deleted record up to the newest record."""

    def fetch(self, partition: str, offset: int, max_records: int, /) -> Iterable[tuple[int, T]]:
        """Returns the records from `offset` on that are there now, as `(offset, value)`. A replay must get the same ones."""


class PartitionedSource[T](OwnSource[T]):
    """Reads a `PartitionedLog` exactly once. `connect` opens a connection, and can be your class.

    Only offsets are stored, and the tasks of a cluster share the partitions. `start_at_latest` counts only at the first start. The other
    options are those of `KafkaSource`.
    """

    def __init__(
        self,
        connect: Callable[[], PartitionedLog[T]],
        *,
        retry_on: Exceptions = AWAY,
        start_at_latest: bool = False,
        skip_malformed: bool = False,
        on_data_loss: Literal["stop", "skip"] = "stop",
        max_rate_per_partition: int | None = None,
        max_records_per_partition: int | None = None,
        min_records_per_partition: int | None = None,
        broker_timeout: Duration | None = None,
        discovery_interval: Duration | None = None,
    ) -> None:
        _connected.check(connect, retry_on, "PartitionedSource")
        self._arguments = {
            "kind": "partitioned",
            "open": lambda: _Log(connect, retry_on),
            "start_at_latest": start_at_latest,
            "skip_malformed": skip_malformed,
            "on_data_loss": one_of("on_data_loss", on_data_loss, "stop", "skip"),
            "max_rate_per_partition": positive("max_rate_per_partition", max_rate_per_partition),
            "max_records_per_partition": positive("max_records_per_partition", max_records_per_partition),
            "min_records_per_partition": min_records_per_partition,
            "broker_timeout": milliseconds(broker_timeout, "broker_timeout"),
            "discovery_interval": milliseconds(discovery_interval, "discovery_interval"),
        }


class _Log(Connected):
    def partitions(self) -> list[str]:
        names = self._use(lambda log: names if isinstance(names := log.partitions(), str) else list(names))
        if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
            raise TypeError(f"partitions() must return a list of str, but it has returned {names!r:.100}")
        return names

    def ends(self, partition: str) -> tuple[int, int]:
        if not isinstance(ends := self._use(lambda log: log.ends(partition)), range):
            raise TypeError(f"ends() must return range(first offset, last offset + 1), but it has returned {ends!r:.100}")
        return ends.start, ends.stop

    def fetch(self, partition: str, offset: int, count: int) -> Any:
        return self._use(lambda log: list(map(_encoded, itertools.islice(log.fetch(partition, offset, count), count))))


def _encoded(record: object) -> tuple[int, bytes]:
    match record:
        case (int(offset), value):
            return offset, _millpond.encode(value)
    raise TypeError(f"fetch() must return pairs of an offset and a value, but it has returned {record!r:.100}")
