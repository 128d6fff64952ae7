"""Sources that the program feeds itself."""

from collections.abc import Callable, Iterable
from typing import Any, cast

from millpond import _batches, _loops, _millpond, _process
from millpond._functions import add_migration
from millpond._types import Duration, milliseconds, wait_ms
from millpond.connectors import Source
from millpond.kafka import KafkaTopic


class Channel[T](Source):
    """Records that the service pushes, from any thread or task. A push returns when its record survives a crash.

    Pushes that wait together share one write to the disk. In a cluster they go `through` a Kafka topic instead.
    `id_retention` is how long the `id` of a push is remembered at least.

    With `order_by_key`, records are pairs, and are spread over the partitions of the topic by their keys. The pushes of a key keep their
    order, through whichever process they come.
    """

    def __init__(
        self, *, through: KafkaTopic | None = None, id_retention: Duration | None = None, order_by_key: bool = False
    ) -> None:
        self._native = _millpond.Channel()
        self._arguments = {
            "kind": "channel",
            "channel": self._native,
            "through": through and through._arguments,
            "order_by_key": order_by_key,
            "id_retention": milliseconds(id_retention),
        }

    def push_blocking(self, record: T, *, once: tuple[str, int] | None = None, id: str | None = None) -> None:
        """Waits until the record is durable. With `id` or `once`, a client can safely try again, also after a restart.

        Of all pushes with the same `id`, only the first counts. They can come in any order. The channel needs an `id_retention`.

        `once` is the name of a producer and a number that rises with each of its records. A push that repeats a number is dropped.
        One whose number was passed over raises an error.
        """
        self._begin(record, once, id).wait()

    async def push(self, record: T, *, once: tuple[str, int] | None = None, id: str | None = None) -> None:
        """Like `push_blocking`, without blocking a thread. A cancelled push may still count."""
        await _loops.awaited(self._begin(record, once, id).poll)

    def last_sequence(self, producer: str) -> int | None:
        """Returns the last durable number of a producer of `once`, or None if there is none or the application has not started."""
        _process.enter()
        return self._native.last_sequence(producer)

    def _begin(self, record: T, once: tuple[str, int] | None, id: str | None) -> _millpond.Push:
        if once is not None and id is not None:
            raise TypeError("a push takes either `once` or `id`")
        _process.enter()
        return self._native.push(record, once, id)


class Requests[T, A](Source):
    """Requests that the service asks, from any thread or task. Their stream has pairs of id and request, and ends with `DStream.answer`.

    For at least `id_retention`, only the first request with an id counts. Its repetitions get its answer, also after a crash.
    In a cluster they go `through` a Kafka topic, and the cluster needs `peers`.
    """

    def __init__(self, *, id_retention: Duration, through: KafkaTopic | None = None) -> None:
        self._native = _millpond.Requests()
        self._arguments: dict[str, Any] = {
            "kind": "channel",
            "channel": self._native,
            "is_answered": True,
            "through": through and through._arguments,
            "id_retention": milliseconds(id_retention),
        }

    def schema(self, version: int, migrate: Callable[[Any], Any]) -> Requests[T, A]:
        """Like `DStream.schema`, for the stored answers."""
        add_migration(self._arguments, version, migrate)
        return self

    async def ask(self, request: T, *, id: str, timeout: Duration = 60) -> A:
        """Returns the answer once it is committed.

        Raises `TaskFailed` if the request has failed or was filtered out, `ConfigurationError` if the id belongs to another request,
        and `RetryError` after the timeout. After that, a stop or a cancellation, the request may still count, so ask again
        with the same id.
        """
        return cast("A", (await _loops.awaited(self._begin(request, id, timeout).poll))[0])

    def ask_blocking(self, request: T, *, id: str, timeout: Duration = 60) -> A:
        """Like `ask`, for a thread without an event loop."""
        return cast("A", _loops.waited(self._begin(request, id, timeout).poll)[0])

    def _begin(self, request: T, id: str, timeout: Duration) -> _millpond.Get:
        _process.enter()
        return self._native.ask(id, request, wait_ms(timeout))


class Queue[T](Source):
    """Batches in memory, one for each batch interval, like Spark's `queueStream`. For experiments and measurements.

    It keeps all that was pushed, and loses it with the process. The console counts up to 1,024 of its records as one.
    """

    def __init__(self) -> None:
        self._native = _millpond.Queue()
        self._arguments = {"kind": "queue", "queue": self._native}

    def push(self, records: Iterable[T]) -> None:
        """Adds a batch."""
        _process.enter()
        self._native.push(list(records))

    def push_rows(self, rows: Any, schema: type[T]) -> None:
        """Adds a table of pyarrow, Polars or pandas as a batch. `schema` is the type of its records, as in `DStream.map_batches`."""
        _process.enter()
        self._native.push_arrow(_batches.fitted(rows, schema), _batches.shape_of(schema))

    def waiting(self) -> int:
        """Returns the number of batches that have not been planned yet."""
        _process.enter()
        return self._native.waiting()
