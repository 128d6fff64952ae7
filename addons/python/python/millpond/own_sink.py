"""Sinks that you write in Python."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from millpond import _connected
from millpond._connected import AWAY, Connected, Exceptions
from millpond._types import Duration, milliseconds
from millpond.connectors import Sink


@dataclass(frozen=True)
class Transaction[T]:
    """What a `TransactionalStore` commits all at once, or not at all."""

    key: str
    """Names the application, its task and the sink. Each key has one cursor."""
    previous: str | None
    """The cursor that must still be stored."""
    cursor: str
    """The cursor to store: at most 255 characters of ASCII."""
    records: list[T]
    """The output of a batch. It may be empty."""


class TransactionalStore(Protocol):
    """A connection to a system with transactions. It may have a method `close`."""

    def read_cursor(self, key: str, /) -> str | None:
        """Returns the cursor that is stored under `key`, or None."""

    def commit(self, transaction: Transaction[Any], /) -> bool:
        """Stores the records and the cursor durably in one transaction, and returns True.

        If the stored cursor is not `transaction.previous`, it must change nothing and return False. That fences an earlier process, so
        compare inside the transaction, as `UPDATE ... WHERE cursor = previous` does.
        """


class _Unset(int):
    """A default that differs from the same number as an argument."""


_SERVER_TIMEOUT = _Unset(300)


class TransactionalSink(Sink):
    """Writes each record to a `TransactionalStore` exactly once. `connect` opens a connection, and can be your class.

    After a `RetryError` or an exception in `retry_on`, the sink connects again, and the stored cursor decides what was committed. If you
    pass `server_timeout`, the application stops after `recovery_attempts` waits of that length. Any other exception stops it too. The
    output of a batch must fit into memory.
    """

    def __init__(
        self,
        connect: Callable[[], TransactionalStore],
        *,
        retry_on: Exceptions = AWAY,
        server_timeout: Duration = _SERVER_TIMEOUT,
    ) -> None:
        _connected.check(connect, retry_on, "TransactionalSink")
        self._arguments = {
            "kind": "transactional",
            "format": "datum",
            "open": lambda: _Store(connect, retry_on),
            "server_timeout": milliseconds(server_timeout, "server_timeout"),
            "has_time_limit": server_timeout is not _SERVER_TIMEOUT,
        }


class _Store(Connected):
    def read_cursor(self, key: str) -> str | None:
        if not isinstance(cursor := self._use(lambda store: store.read_cursor(key)), str | None):
            raise TypeError(f"read_cursor() must return a str or None, but it has returned {cursor!r:.100}")
        return cursor

    def commit(self, *fields: Any) -> bool:
        if not isinstance(is_stored := self._use(lambda store: store.commit(Transaction(*fields))), bool):
            raise TypeError(f"commit() must return whether it has stored the transaction, but it has returned {is_stored!r:.100}")
        return is_stored
