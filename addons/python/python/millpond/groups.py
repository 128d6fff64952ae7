"""`Grouped`: aggregates over the groups of a table, from its rows with weights."""

from __future__ import annotations

import copy
import itertools
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from millpond import _sums
from millpond._functions import checked
from millpond.collections import Map, SortedMap

if TYPE_CHECKING:
    from millpond.streams import DStream
    from millpond.tables import Table


NEVER_ADDED = (
    "a row leaves a group that it has never entered, so the function that groups the rows has changed, or is not deterministic. "
    "Give the result a new name, and it is computed anew"
)


class Grouped[G, V]:
    """The values of a table's rows by group: see `Table.group_by`.

    Each method returns a table with a row for each group that has rows, unless its result is None. Except in `count` and `aggregate`,
    None is no value. If you change a function, change `name` too, and the next start computes the table anew.
    """

    def __init__(self, weighted: Callable[[], DStream[Any]], derive: Callable[[DStream[Any], str, str], Table[Any, Any]]) -> None:
        self._weighted, self._derive = weighted, derive

    def count(self, name: str) -> Table[G, int]:
        """Counts the rows of each group."""
        return self._fold(name, "counts", int, lambda count, _, weight: count + weight, int)

    def sum(self, name: str) -> Table[G, V]:
        """Adds up integers, decimals or floats exactly, so a value that leaves has no trace."""
        return self._fold(name, "sums", _sums.zero, _sums.add, _sums.result)

    def aggregate[A](self, name: str, zero: A, add: Callable[[A, V], A], subtract: Callable[[A, V], A]) -> Table[G, A]:
        """Computes an aggregate of your own. `subtract` must undo `add`, and the order of the values must not matter."""
        functions = {1: checked(add, "aggregate"), -1: checked(subtract, "aggregate")}
        return self._fold(
            name,
            "aggregates",
            lambda: copy.deepcopy(zero),
            lambda total, value, weight: functions[weight](total, value),
            lambda total: total,
        )

    def min(self, name: str) -> Table[G, V]:
        """Returns the least value of each group. Values must be of a type that a `SortedMap` takes as a key."""
        return self._collect(name, "minima", SortedMap, lambda counts: next((one for one in counts if one is not None), None))

    def max(self, name: str) -> Table[G, V]:
        """Like `min`, for the greatest value."""
        return self._collect(name, "maxima", SortedMap, lambda counts: next(reversed(counts)))

    def top(self, name: str, n: int) -> Table[G, list[V]]:
        """Like `max`, for the `n` greatest values. To rank by a part of the value, put it first in a tuple."""
        if not isinstance(n, int) or n < 1:
            raise ValueError(f"the number of values to keep must be at least 1, but it is {n!r}")

        def best(counts: SortedMap[V, int]) -> list[V]:
            values = (value for value, count in counts.range(reverse=True) if value is not None for _ in range(count))
            return list(itertools.islice(values, n))

        return self._collect(name, f"the top {n}", SortedMap, best)

    def count_distinct(self, name: str) -> Table[G, int]:
        """Counts the different values of each group. They must be of a type that a `Map` takes as a key."""
        return self._collect(name, "distinct counts", Map, lambda counts: len(counts) - (None in counts))

    def _fold(
        self, name: str, kind: str, zero: Callable[[], Any], apply: Callable[[Any, Any, int], Any], finish: Callable[[Any], Any]
    ) -> Table[G, Any]:
        def update(values: list[tuple[V, int]], before: Any) -> Any:
            rows, total, _ = before or (0, zero(), None)
            for value, weight in values:
                rows, total = _counted(rows, weight), apply(total, value, weight)
            return (rows, total, finish(total)) if rows else None

        totals = self._weighted().shuffle(f"{name}.weights").update_active_by_key(f"{name}.groups", update, with_removals=True)
        return self._derive(totals.hidden().map_values(lambda state: state and state[2]), name, kind)

    def _collect(self, name: str, kind: str, collection: type[Map[Any, int]], finish: Callable[[Any], Any]) -> Table[G, Any]:
        def update(group: G, values: list[tuple[V, int]], counts: Map[V, int]) -> tuple[G, Any]:
            for value, weight in values:
                if count := _counted(counts.get(value, 0), weight):
                    counts[value] = count
                else:
                    del counts[value]
            return group, finish(counts) if counts else None

        values = self._weighted().shuffle(f"{name}.weights").group_by_key()
        return self._derive(values.map_with_collection(f"{name}.groups", collection, update).hidden(), name, kind)


def _counted(count: int, weight: int) -> int:
    if count + weight < 0:
        raise ValueError(NEVER_ADDED)
    return count + weight
