"""The bytes that a distinct count keeps of a value, and the check that the classes of the program still give these bytes."""

import functools
from collections.abc import Hashable, Iterator
from dataclasses import MISSING, fields, is_dataclass
from enum import Enum, Flag
from typing import Any

from millpond import _codec
from millpond._order import ordered
from millpond._table_keys import add_check

Facts = set[tuple[str, str]]
"""Names of classes, each with something about the class on which bytes depend."""


def distinct(value: object) -> bytes:
    """Like `ordered`, without an order. The bytes stay when a dataclass gets a field with a default, or reorders its fields."""
    if isinstance(value, Enum):
        return ordered(value)
    if isinstance(value, tuple):
        return b"\x40" + b"".join(map(distinct, value)) + b"\0"
    if not (is_dataclass(value) and isinstance(value, Hashable)):
        return ordered(value)
    cls: Any = type(value)
    named = ((name, part) for name, default in _defaults(cls) if (part := getattr(value, name)) != default)
    return b"\x42" + distinct((cls.__name__, *named))


@functools.lru_cache(maxsize=1024)
def _defaults(cls: Any) -> list[tuple[str, object]]:
    # Another factory may return a new value each time.
    return sorted((one.name, () if one.default_factory is tuple else one.default) for one in fields(cls) if one.compare)


@functools.lru_cache(maxsize=1024)
def _facts(cls: Any, member: str | None = None) -> list[str]:
    if issubclass(cls, Enum):
        members = cls.__members__.values() if member is None else [cls[member]]
        return [f"{cls.__name__}.{one.name} {ordered(one).hex()}" for one in members]
    if not hasattr(cls, "__dataclass_fields__"):
        return [", ".join(getattr(cls, "_fields", ()))]
    defaults = _defaults(cls)
    required = [name for name, default in defaults if default is MISSING]
    optional = [f"{name} {distinct(default).hex()}" for name, default in defaults if default is not MISSING]
    return [f"{cls.__name__}({', '.join(required)})", *optional]


def _classes(value: Any) -> Iterator[tuple[Any, str | None]]:
    """Yields the classes in a value. Of an enum, only the members in the value count, so it comes with each of their names."""
    cls: Any = type(value)
    if isinstance(value, Enum):
        members = [one for one in cls.__members__.values() if one in value] if isinstance(value, Flag) else [value]
        yield from ((cls, one.name) for one in members if one.name in cls.__members__)
    elif is_dataclass(value):
        yield cls, None
        yield from _classes(tuple(getattr(value, name) for name, _ in _defaults(cls)))
    elif isinstance(value, tuple):
        yield from [(cls, None)] if hasattr(value, "_fields") else []
        for part in value:
            yield from _classes(part)


def watch(pairs: Any, name: str) -> None:
    """Adds the state `NAME.key-types`, which stays empty unless values have classes of the program."""
    classes: dict[str, type | None] = {}

    def of_pair(pair: tuple[Any, Any]) -> list[tuple[str, Facts]]:
        facts: Facts = set()
        for cls, member in _classes(pair[1]):
            classes[of := _codec.name_of(cls)] = cls
            facts.update((of, fact) for fact in _facts(cls, member))
        return [("classes", facts)] if facts else []

    def check(new: list[Facts], seen: Facts | None) -> Facts:
        seen = seen or set()
        for of in sorted({of for of, _ in seen}):
            cls = classes[of] = classes.get(of) or _codec.find_class(of)
            if cls is None or not {fact for owner, fact in seen if owner == of} <= set(_facts(cls)):
                raise TypeError(
                    f"`{name}` has counted values of the class {of}, which is gone or has changed since, so they would count "
                    "again. Keep the class as it was, or give the count a new name"
                )
        return seen.union(*new)

    add_check(name, check, (pairs, of_pair))
