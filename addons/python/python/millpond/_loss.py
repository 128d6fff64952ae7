"""Measures what a value would lose as a float, or as each alternative of a union."""

import functools
import typing
from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import Any

from millpond import _codec, _libraries, _types

Known = dict[tuple[int, "Loss"], int]
_LISTS = (list, tuple, set, frozenset)


def _size(value: Any) -> int:
    return 1 + sum(map(_size, value.values() if type(value) is dict else value if type(value) in _LISTS else ()))


def is_rounded(number: Any) -> bool:
    """Returns whether a `float` lacks digits of a number."""
    if type(number) is int:
        return abs(number) > 2**53
    return Decimal(getattr(number, "text", number)) != Decimal(repr(float(number)))


class Loss:
    """Counts the values that an annotation drops or rounds."""

    def __init__(self, annotation: Any, others: list[Loss]) -> None:
        """`others` has one object for each annotation, because a class can contain itself."""
        self._annotation, self._others = annotation, others
        others.append(self)
        options = list(_libraries._alternatives([annotation]))
        self._options = [] if options == [annotation] else list(map(self._other, options))
        cls = typing.get_origin(annotation) or annotation
        self._class: type = cls if isinstance(cls, type) and cls is not Any else object
        self.has_fields = isinstance(annotation, list) or _types.is_record(cls) or _types.is_typed_dict(cls)
        self._is_open = not self.has_fields and self._class is object and cls is not typing.Literal
        self.takes_any_name = not (self.has_fields or self._options) and (self._is_open or issubclass(self._class, Mapping))
        self._takes_lists = self._is_open or (issubclass(self._class, Iterable) and not self.has_fields and cls is not str)
        self._part = functools.lru_cache(maxsize=1024)(self._find_part)

    def _other(self, annotation: Any) -> Loss:
        return next((one for one in self._others if one._annotation == annotation), None) or Loss(annotation, self._others)

    def _find_part(self, place: str | int | None) -> Loss | None:
        if parts := _libraries._parts(self._annotation, _libraries._renamed(self._class).get(str(place), place)):
            return self._other(parts[0])
        return None if self.has_fields and place not in (_codec.fields_of(self._class) or ()) else self._other(Any)

    def of(self, value: Any, known: Known) -> int:
        """Without the results in `known`, nested unions would take exponential time."""
        kind = type(value)
        if kind in (str, bool, float, type(None)) or (kind in (int, _libraries.Number, Decimal) and not is_rounded(value)):
            return 0
        if (key := (id(value), self)) not in known:
            known[key] = min(one.of(value, known) for one in self._options) if self._options else self._count(value, known)
        return known[key]

    def _count(self, value: Any, known: Known) -> int:
        parts: Iterable[tuple[Any, Any]]
        if type(value) is dict and (self.has_fields or self.takes_any_name):
            parts = value.items()
        elif type(value) in _LISTS and self._takes_lists:
            parts = enumerate(value)
        else:
            is_kept = self._class in type(value).__mro__ and type(value) is not _libraries.Number
            return 0 if is_kept or (self._class is Decimal and isinstance(value, int | float)) else _size(value)
        total, has_places = 0, self.has_fields or self._class is tuple
        for place, one in parts:
            part = self._part(place if has_places else None)
            total += part.of(one, known) if part else _size(one)
        return total


class Ranking:
    """Orders the alternatives of a union by their loss. A dict after a class only gets what no class takes."""

    def __init__(self, options: list[Any]) -> None:
        others: list[Loss] = []
        self._losses = losses = [Loss(one, others) for one in options]
        self._is_last = [one.takes_any_name and any(other.has_fields for other in losses[:at]) for at, one in enumerate(losses)]

    def positions(self, value: Any) -> list[int]:
        known: Known = {}
        is_object = type(value) is dict
        return sorted(
            range(len(self._losses)), key=lambda at: (is_object and self._is_last[at], self._losses[at].of(value, known))
        )
