"""`Map`, `SortedMap` and `List`: what `map_with_collection` and an `Entity` keep for each key. They can be larger than memory."""

import copy
import functools
import gc
import sys
from bisect import bisect_left
from collections.abc import Callable, Iterator, MutableMapping, MutableSequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, cast, overload
from uuid import UUID

from millpond import _millpond
from millpond._order import check_order, has_class, ordered
from millpond._types import epoch_ms

_IMMUTABLE = {type(None), bool, int, float, str, bytes, Decimal, UUID, date, datetime, timedelta}
_WATCHED = 1000
_CHECKED = 256


def _is_in_use(owner: object) -> bool:
    """Returns whether anything else refers to a mutable part of an object."""
    # The first part shows how many references the counting itself takes.
    parts: list[object] = [
        [],
        *(part for part in gc.get_referents(owner) if type(part) not in _IMMUTABLE and not isinstance(part, type | Enum)),
    ]
    own, *counts = map(sys.getrefcount, parts)
    return any(count > own + 1 for count in counts) or any(map(_is_in_use, parts[1:]))


class Collection:
    """The entries of one key during one call. A value that the call changes in place is stored too, as in a dict or a list."""

    def __init__(
        self, lent: _millpond.Lent, time_ms: int, is_first_check: Callable[[], bool] = lambda: True, part: int = 0
    ) -> None:
        self.time_ms = time_ms
        """The time of the batch, in milliseconds since 1970."""
        self._ask: Callable[..., Any] = functools.partial(lent.ask, part=part) if part else lent.ask
        self._is_first_check = is_first_check
        # By place, the mutable values that the function has seen, with their stored bytes.
        self._watched: dict[Any, tuple[Any, bytes]] = {}
        self._limit = _WATCHED

    def __len__(self) -> int:
        return int(self._ask("len"))

    def __repr__(self) -> str:
        return f"<millpond.{type(self).__name__}>"

    def __copy__(self) -> Any:
        return dict(self) if isinstance(self, Map) else list(cast("List[Any]", self))

    def __deepcopy__(self, memo: dict[int, Any]) -> Any:
        return copy.deepcopy(copy.copy(self), memo)

    def clear(self) -> None:
        """Removes all entries."""
        self._ask("clear")
        self._watched.clear()

    def _get(self, place: bytes | int) -> Any:
        """Returns a tuple that ends with the value, or None."""
        if place in self._watched:
            return self._watched[place][:1]
        if (found := self._ask("get", place)) is not None:
            self._watch(place, found[1])
        return found

    def _watch(self, place: bytes | int, value: Any) -> None:
        self._watched.pop(place, None)
        if type(value) in _IMMUTABLE:
            return
        if len(self._watched) >= self._limit:
            # A long scan must not keep its values. Those that nothing else refers to can no longer be changed.
            self._store()
            self._watched = {at: known for at, known in self._watched.items() if _is_in_use(known)}
            self._limit = 2 * len(self._watched) + _WATCHED
        self._watched[place] = value, _millpond.encode(value)

    def _store(self) -> None:
        for place, (value, stored) in self._watched.items():
            if (now := _millpond.encode(value)) != stored:
                self._ask("replace", place, None, value)
                self._watched[place] = value, now


class Map[E, V](Collection, MutableMapping[E, V]):
    """Like a dict. Keys are numbers, texts, bytes, UUIDs, dates, times, enums, None, or tuples or frozen dataclasses of these."""

    _has_checked_others = False
    _removals = 0

    def _find(self, key: E) -> tuple[bytes, Any]:
        """Returns the bytes of a key, and None or a tuple that begins with the stored key. Fails if a class of keys has changed."""
        place = ordered(key)
        found = self._ask("key", place)
        if has_class(key):
            if found is not None:
                self._check(found[0], ordered(found[0]) == place)
            elif not self._has_checked_others:
                self._check_others()
        return place, found

    def _place(self, key: E) -> bytes:
        return self._find(key)[0] if has_class(key) else ordered(key)

    def _check_others(self) -> None:
        """Checks entries that are spread over the map: many the first time, and after that the two at its ends."""
        size = len(self)
        count = min(size, _CHECKED if size > 2 and self._is_first_check() else 2)
        for step in range(count):
            stored, _ = self._ask("nth", step * (size - 1) // max(count - 1, 1))
            found = self._ask("key", ordered(stored))
            self._check(stored, found is not None and found[0] == stored)
        self._has_checked_others = True

    @staticmethod
    def _check(stored: object, is_in_place: bool) -> None:
        if not is_in_place:
            raise TypeError(
                f"the class of the key {stored!r:.100} has changed since its entry was stored, so the map cannot find it. "
                "Keep the old class for keys, or give the operator a new name and pass the old one to removed()"
            )

    def __getitem__(self, key: E) -> V:
        if (found := self._get(self._place(key))) is None:
            raise KeyError(key)
        value: V = found[-1]
        return value

    def __setitem__(self, key: E, value: V) -> None:
        """An entry that exists keeps its expiry, so `counts[key] += 1` does too."""
        place, found = self._find(key)
        self._ask("insert" if found is None else "replace", place, key, value)
        self._watch(place, value)

    def set(self, key: E, value: V, *, until: datetime | int | None = None) -> None:
        """Sets a value, which is gone in the first later batch at or after `until`. Without that, it does not expire."""
        place, found = self._find(key)
        self._ask("insert", place, found[0] if found else key, value, None if until is None else epoch_ms(until))
        self._watch(place, value)

    def popitem(self) -> tuple[E, V]:
        """Removes the last entry, and returns it."""
        for key in reversed(self):
            return key, self.pop(key)
        raise KeyError("popitem(): the map is empty")

    def __delitem__(self, key: E) -> None:
        place = self._place(key)
        self._watched.pop(place, None)
        if self._ask("remove", place) is None:
            raise KeyError(key)
        self._removals += 1

    def __iter__(self) -> Iterator[E]:
        return self._keys(range(len(self)))

    def __reversed__(self) -> Iterator[E]:
        return self._keys(range(len(self))[::-1])

    def _keys(self, positions: range) -> Iterator[E]:
        before = len(self), self._removals

        def key_at(position: int) -> Any:
            if (len(self), self._removals) != before:
                raise RuntimeError("the keys of the map have changed during a loop. Loop over a list() of them")
            return self._ask("nth", position)[0]

        return map(key_at, positions)


class SortedMap[E, V](Map[E, V]):
    """Like `Map`, in the order of its keys."""

    def rank(self, key: E) -> int:
        """Returns the number of keys below this one."""
        return self._rank(key, super()._find(key)[0])

    def _rank(self, key: E, place: bytes) -> int:
        rank = int(self._ask("rank", place))
        for position in range(max(rank - 1, 0), min(rank + 1, len(self))):
            check_order(key, self._ask("nth", position)[0])
        return rank

    def _find(self, key: E) -> tuple[bytes, Any]:
        place, found = super()._find(key)
        if found is None and has_class(key):
            self._rank(key, place)
        return place, found

    def nth(self, rank: int) -> tuple[E, V]:
        """Returns the entry with this rank. The highest has -1."""
        key = self._ask("nth", range(len(self))[rank])[0]
        return key, self[key]

    def range(self, start: E | None = None, stop: E | None = None, *, reverse: bool = False) -> Iterator[tuple[E, V]]:
        """Returns the entries from `start` up to, but without, `stop`."""
        ranks = range(0 if start is None else self.rank(start), len(self) if stop is None else self.rank(stop))
        return ((key, self[key]) for key in self._keys(ranks[::-1] if reverse else ranks))


class List[V](Collection, MutableSequence[V]):
    """Like a list, but a change is cheap at any position."""

    def _position(self, index: Any) -> int:
        if isinstance(index, slice):
            raise TypeError("a List cannot assign to a slice. Use del and insert")
        if not -(size := len(self)) <= index < size:
            raise IndexError(f"a List of {size} values has no index {index}")
        return int(range(size)[index])

    @overload
    def __getitem__(self, index: int) -> V: ...
    @overload
    def __getitem__(self, index: slice) -> list[V]: ...
    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return [self._get(position)[-1] for position in range(len(self))[index]]
        return self._get(self._position(index))[-1]

    def __setitem__(self, index: Any, value: Any) -> None:
        position = self._position(index)
        self._ask("replace", position, None, value)
        self._watch(position, value)

    def __delitem__(self, index: int | slice) -> None:
        gone = sorted(range(len(self))[index]) if isinstance(index, slice) else [self._position(index)]
        for position in reversed(gone):
            self._ask("remove", position)
            self._watched.pop(position, None)
        if gone and gone[0] < len(self):
            self._watched = {at - bisect_left(gone, at): known for at, known in self._watched.items()}

    def __eq__(self, other: object) -> bool:
        return len(self) == len(other) and self[:] == other[:] if isinstance(other, list | List) else NotImplemented

    def reverse(self) -> None:
        """Is refused, because expiries would stay at their positions."""
        raise TypeError(
            "a List cannot be reversed in place, because each expiry stays at its position. Loop over reversed() of it"
        )

    def insert(self, index: int, value: V) -> None:
        """Inserts a value before a position."""
        position = len(range(len(self))[:index])
        self._ask("insert", position, None, value)
        self._watched = {at + (at >= position): known for at, known in self._watched.items()}
        self._watch(position, value)

    def append(self, value: V, *, until: datetime | int | None = None) -> None:
        """Appends a value, which is gone in the first later batch at or after `until`. Without that, it does not expire."""
        position = len(self)
        self._ask("insert", position, None, value, None if until is None else epoch_ms(until))
        self._watch(position, value)
