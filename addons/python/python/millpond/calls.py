"""The settings and results of `DStream.map_async` and `DStream.call_after_commit`."""

from dataclasses import dataclass

from millpond._types import Duration


@dataclass(frozen=True, kw_only=True)
class Calls:
    """The limits for the calls of an operator. In a cluster, they apply to each task.

    An attempt fails if it raises an exception or times out. The call is then tried again after a pause, which doubles from 0.1 to
    5 seconds. Return what is final, such as "not found" or "declined", as an answer.
    """

    in_flight: int = 64
    """The maximum number of calls at a time, up to 100,000."""
    timeout: Duration = 10
    """The time after which an attempt is cancelled, up to a day."""
    retry_for: Duration | None = None
    """A call that still fails after this time has a `CallFailed` as its result. With None, the pipeline waits for the service."""
    max_open: int = 10_000
    """The number of requests of `call_after_commit` without an outcome at which the sources are held back.

    Up to 32 MiB do not count: calls that fail while others are answered, the requests behind them, and those open at the last
    start or recovery.
    """


@dataclass(frozen=True)
class CallFailed:
    """The result of a call that was given up. The other side may still have received it. It is false in a condition."""

    attempts: int
    error: str
    """Why the last attempt failed."""

    def __bool__(self) -> bool:
        return False


@dataclass(frozen=True)
class Call[K, R]:
    """A request of `call_after_commit`."""

    id: str
    """A UUID that stays the same in all attempts, also after a crash or a takeover. Send it as the idempotency key."""
    key: K
    request: R
