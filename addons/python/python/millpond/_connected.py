"""What the sources and sinks that users write share: their connections, and which of their exceptions mean "later"."""

import contextlib
import inspect
import threading
from collections.abc import Callable, Iterator
from typing import Any

from millpond.errors import RetryError, _headline

Exceptions = type[Exception] | tuple[type[Exception], ...]
AWAY = (ConnectionError, TimeoutError)


def check(function: object, retry_on: Exceptions, connector: str) -> None:
    if not callable(function) or inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{connector} needs a class or a function that is not async, but it got {function!r}")
    classes = retry_on if isinstance(retry_on, tuple) else [retry_on]
    if not all(isinstance(cls, type) and issubclass(cls, Exception) for cls in classes):
        raise TypeError(f"retry_on must be a class of exceptions or a tuple of them, but it is {retry_on!r}")


@contextlib.contextmanager
def retried(retry_on: Exceptions) -> Iterator[None]:
    try:
        yield
    except retry_on as error:
        raise RetryError(_headline(error)) from error


class Connected:
    """Connects on demand, and again after an exception. Each thread gets its own connection, as `sqlite3` demands."""

    def __init__(self, connect: Callable[[], object], retry_on: Exceptions) -> None:
        self._connect, self._retry_on = connect, retry_on
        self._connection: Any = None
        self._thread: int | None = None

    def _use(self, call: Callable[[Any], Any]) -> Any:
        with retried(self._retry_on):
            if self._thread != threading.get_ident():
                self.close()
                self._connection = self._connect()
            self._thread = None
            result = call(self._connection)
            self._thread = threading.get_ident()
            return result

    def close(self) -> None:
        connection, self._connection, self._thread = self._connection, None, None
        # It need not have this method, and it may be broken.
        with contextlib.suppress(Exception):
            connection.close()
