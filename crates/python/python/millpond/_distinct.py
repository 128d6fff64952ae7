"""The bytes that a distinct count keeps of a value, and the check that the classes of the program still give these bytes."""

import operator
from collections.abc import Hashable, Iterator
from dataclasses import MISSING, fields, is_dataclass
from enum import Enum, Flag
from typing import Any

from millpond import _codec
from millpond._order import ordered
from millpond._table_keys import ENDING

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
    named = ((name, part) for name, default in _defaults(type(value)) if (part := getattr(value, name)) != default)
    return b"\x42" + distinct((type(value).__name__, *named))


def _defaults(cls: Any) -> list[tuple[str, object]]:
    # Another factory may return a new value each time.
    return sorted((one.name, () if one.default_factory is tuple else one.default) for one in fields(cls) if one.compare)


def _facts(cls: Any, value: Any = None) -> list[str]:
    """Of an enum, only the members in `value` count, if there is one."""
    if issubclass(cls, Enum):
        members = cls.__members__.values()
        if value is not None:
            members = [one for one in members if one in value] if issubclass(cls, Flag) else [value]
        return [f"{cls.__name__}.{one.name} {ordered(one).hex()}" for one in members if one.name in cls.__members__]
    if not hasattr(cls, "__dataclass_fields__"):
        return [", ".join(getattr(cls, "_fields", ()))]
    defaults = _defaults(cls)
    required = [name for name, default in defaults if default is MISSING]
    optional = [f"{name} {distinct(default).hex()}" for name, default in defaults if default is not MISSING]
    return [f"{cls.__name__}({', '.join(required)})", *optional]


def _objects(value: Any) -> Iterator[Any]:
    if isinstance(value, Enum):
        yield value
    elif is_dataclass(value):
        yield value
        yield from _objects(tuple(getattr(value, name) for name, _ in _defaults(type(value))))
    elif isinstance(value, tuple):
        yield from [value] if hasattr(value, "_fields") else []
        for part in value:
            yield from _objects(part)


def watch(pairs: Any, name: str) -> None:
    """Adds the state `NAME.key-types`, which stays empty unless values have classes of the program."""
    classes: dict[str, type | None] = {}

    def of_pair(pair: tuple[Any, Any]) -> list[tuple[str, Facts]]:
        facts: Facts = set()
        for one in _objects(pair[1]):
            classes[of := _codec.name_of(type(one))] = type(one)
            facts.update((of, fact) for fact in _facts(type(one), one))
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

    found = pairs._of(pairs._step("flat_map", of_pair, can_be_split=False))
    if pairs._plan.is_shared:
        found = found.reduce_by_key(operator.or_).shuffle(f"{name}{ENDING}-keys")
    found.update_active_by_key(name + ENDING, check).hidden()
