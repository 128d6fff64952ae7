"""The operators of `DStream` that keep many values for each key."""

from __future__ import annotations

import bisect
import heapq
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, cast

from millpond import _millpond
from millpond._distinct import distinct, watch
from millpond._functions import checked
from millpond._types import Duration, milliseconds
from millpond.collections import Collection, List, Map, SortedMap

if TYPE_CHECKING:
    from millpond.streams import DStream


KINDS: dict[str, type[Collection]] = {kind.__name__: kind for kind in (Map, SortedMap, List)}
# Maximum number of maps in which an operator looks for changed classes beyond their ends.
_CHECKED_KEYS = 100_000


def best(n: int, by: Callable[[Any], Any] | None) -> Callable[[list[Any], list[Any]], list[Any]]:
    if not isinstance(n, int) or n < 1:
        raise ValueError(f"the number of values to keep must be at least 1, but it is {n!r}")

    def rank(value: Any) -> tuple[Any, ...]:
        return _comparable(by(value) if by else value)

    def merge(older: list[Any], newer: list[Any]) -> list[Any]:
        if len(newer) != 1:
            return heapq.nlargest(n, older + newer, key=rank)
        own = rank(newer[0])
        if len(older) >= n and not rank(older[n - 1]) < own:
            return older[:n]
        place = bisect.bisect(older, False, key=lambda other: rank(other) < own)
        return (older[:place] + newer + older[place:])[:n]

    return merge


def _comparable(rank: Any) -> tuple[Any, ...]:
    """Puts NaN and None below all other ranks. NaN is neither greater nor less than anything, which would spoil the order of the rest."""
    if isinstance(rank, tuple | list):
        return (tuple(map(_comparable, rank)),)
    return () if rank is None or rank != rank else (rank,)


def first_checks() -> Callable[[object], bool]:
    """Returns a function that says whether the map of a key has yet to be searched for changed classes."""
    checked_keys: set[int] = set()

    def is_first_check(key: object) -> bool:
        if len(checked_keys) >= _CHECKED_KEYS or (mark := hash(_millpond.encode(key))) in checked_keys:
            return False
        checked_keys.add(mark)
        return True

    return is_first_check


def lending(kind: type[Collection], function: Callable[[Any, Any, Any], Any]) -> dict[str, Any]:
    """Returns the arguments of a node that calls a function with the collection of each key."""
    kind = getattr(kind, "__origin__", kind)
    if kind not in KINDS.values():
        raise TypeError(f"map_with_collection needs millpond.Map, SortedMap or List after its name, but it got {kind!r}")
    checked(function, "map_with_collection")
    is_first_check = first_checks()

    def call(lent: _millpond.Lent, arguments: list[Any]) -> list[Any]:
        key, value, time_ms = arguments
        collection = kind(lent, time_ms, lambda: is_first_check(key))
        made = function(key, value, collection)
        results = list(made) if isinstance(made, Iterator) else [] if made is None else [made]
        collection._store()
        return results

    return {"kind": kind.__name__, "function": call}


class Collecting[T]:
    def _pairs(self) -> DStream[Any]:
        return cast("DStream[Any]", self)

    def _with_any_keys(self, shuffle: str) -> DStream[Any]:
        """Collections have keys of any type. Those are in other tasks than keys of one type, so such pairs are shuffled again."""
        pairs = self._pairs()
        is_misplaced = pairs._plan.is_shared and pairs._node.is_placed_by_type()
        return pairs._of(pairs._keyed("any")).shuffle(shuffle) if is_misplaced else pairs

    def _collected(self, operator: str, name: str, **arguments: Any) -> DStream[Any]:
        return self._with_any_keys(f"{name}-keys")._by_key(operator, object, name=name, **arguments)

    def drop_duplicates(self, name: str, identify: Callable[[T], object], retention: Duration) -> DStream[T]:
        """Keeps the first record with each result of `identify`, in order. An id is forgotten once it has not come for `retention`.

        In a `Cluster`, the records pass through a shuffle by their ids, where those with different ids can overtake each other.
        """
        pairs = self._pairs().key_by(checked(identify, "drop_duplicates"))
        return pairs._then("drop_duplicates", name=name, retention=milliseconds(retention, "retention"))

    def map_with_collection[K, V](
        self: Collecting[tuple[K, V]], name: str, kind: type[Collection], function: Callable[[K, V, Any], Any]
    ) -> DStream[Any]:
        """Calls `function(key, value, collection)` for each record, with the key's `Map`, `SortedMap` or `List`.

        It returns the results that are not None. For several results, use `yield`. `schema` migrates the values of the entries.
        """
        results = self._collected("map_with_collection", name, **lending(kind, function))
        results._node.key_type = None
        return results

    def count_distinct_by_key[K, V](self: Collecting[tuple[K, V]], name: str) -> DStream[tuple[K, int]]:
        """Counts the different values of each key exactly, and returns the counts that a batch has changed."""
        watch(self, name)
        return self._pairs().map_values(distinct)._collected("count_distinct_by_key", name, kind="distinct")

    def count_window[K, V](
        self: Collecting[tuple[K, V]], name: str, size: int, slide: int | None = None
    ) -> DStream[tuple[K, list[V]]]:
        """Returns the last `size` values of a key as soon as it has so many, and then after every `slide` more. Default: `size`."""
        return self._collected("count_window", name, size=size, slide=size if slide is None else slide, kind="List")

    def top_by_key[K, V](
        self: Collecting[tuple[K, V]], name: str, n: int, by: Callable[[V], Any] | None = None
    ) -> DStream[tuple[K, list[V]]]:
        """Keeps the `n` greatest values of each key, or those with the greatest results of `by`. Returns them for each key of a batch."""
        merge = best(n, by)
        # An initial state, or one of another `by`, need not be sorted.
        tops: DStream[Any] = self._pairs().update_active_by_key(name, lambda values, kept: merge([], [*(kept or ()), *values]))
        tops._node.arguments["top"] = n
        return tops
