"""`Feed`: committed records for the service that runs the pipeline."""

from collections import deque

from millpond import _loops, _millpond, _process
from millpond.errors import Lagged


class Subscription[T]:
    """The records of a `Feed`, for one `async for` or `for`. The loop ends when the application stops.

    It raises `Lagged` where records are missing. Another loop then continues with the later ones.
    """

    def __init__(self, native: _millpond.Subscription) -> None:
        self._native, self._missed = native, 0
        self._records: deque[T] = deque()

    def __aiter__(self) -> Subscription[T]:
        return self

    def __iter__(self) -> Subscription[T]:
        return self

    async def __anext__(self) -> T:
        return self._next(None if self._records or self._missed else await _loops.awaited(self._native.poll), StopAsyncIteration)

    def __next__(self) -> T:
        return self._next(None if self._records or self._missed else _loops.waited(self._native.poll), StopIteration)

    def _next(self, news: tuple[list[T], int] | None, end: type[Exception]) -> T:
        if news is not None:
            self._records, self._missed = deque(news[0]), news[1]
        if self._records:
            return self._records.popleft()
        missed, self._missed = self._missed, 0
        if missed:
            raise Lagged(f"a subscriber has missed {missed} records. Read faster, or raise the capacity of the feed")
        raise end


class Feed[T]:
    """The committed records of a stream, for any number of subscribers in this process. Connect it with `DStream.publish`.

    A subscriber gets a record at most once, and none of a replay. If it has more than `capacity` unread records when a batch commits, it
    loses the oldest batches. Use a sink for records that must not be missed.
    """

    def __init__(self, capacity: int = 10_000) -> None:
        self._native = _millpond.Feed(capacity)

    def subscribe(self) -> Subscription[T]:
        """Returns the records that commit from now on. In a cluster, these are the records of the tasks in this process."""
        _process.enter()
        return Subscription(self._native.subscribe())
