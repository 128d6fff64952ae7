"""Reports guesses, drops and lossy conversions to the engine, which counts or refuses them. docs/doubts.md has their names."""

from collections.abc import Callable
from typing import Any, TypeVar

from millpond import _millpond

T = TypeVar("T")
Deferred = tuple[str, str, str | None, int]
"""The arguments of a call of `raise_`."""


def raise_(name: str, detail: str, part: str | None = None, count: int = 1) -> None:
    """Raises a doubt at the place for which this thread works, or at a `part` of it such as a field.

    `detail` must show no key and no value. If the edition refuses the doubt, this raises an `Error`, and the work of the thread fails
    even if something catches that.
    """
    _millpond.raise_doubt((name, detail, part, count))


def is_prevented(name: str, part: str | None = None) -> bool:
    """Returns whether the edition prevents a doubt at the place for which this thread works. Before the start, it never does."""
    return _millpond.is_prevented(name, part)


def deferred(function: Callable[..., T], *arguments: Any) -> tuple[T, list[Deferred]]:
    """Calls a function, and returns its doubts instead of raising them. Each start raises those in the argument `doubts` of a node."""
    return _millpond.defer_doubts(function, arguments)


def trial_bytes(value: object) -> bytes:
    """Encodes a value only to compare or to check it. That loses nothing, so it raises no doubt."""
    return _millpond.defer_doubts(_millpond.encode, (value,))[0]
