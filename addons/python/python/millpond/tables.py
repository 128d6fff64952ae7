"""`Table`: the newest row of each key."""

from __future__ import annotations

import functools
from collections.abc import Callable
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal

from millpond import _millpond, _mirror, _table_keys
from millpond._functions import checked
from millpond._plan import Node, RowType
from millpond._stream import Stream
from millpond._types import Duration, epoch_ms, milliseconds
from millpond.connectors import Sink
from millpond.groups import NEVER_ADDED, Grouped
from millpond.postgres import edits_of
from millpond.records import KafkaInput

if TYPE_CHECKING:
    from millpond.streams import DStream


class Table[K, R](Stream):
    """The newest row of each key, as state. `StreamingContext.table` and `DStream.to_table` make it.

    After each start, a stream that is joined with it waits until it has the rows that existed at that start.
    """

    def __init__(self, records: DStream[Any], name: str, *, of_edits: bool = False) -> None:
        arguments = {"name": name, "debezium": bool(records._node.routes)}
        arguments["check"] = lambda row: all(route.check_output(row) for route in records._node.routes)
        node = Node("to_table", arguments, records._node if of_edits else records._keyed("any"), has_state=True)
        super().__init__(records._plan, records._plan.add(node))
        self._stream_of = records._of

    def differences(self) -> DStream[tuple[K, tuple[R | None, R | None]]]:
        """Returns each key that a batch has changed, with its rows before and after. None stands for no row.

        A sink or an operator with state that you add later gets each existing row once, as an insertion.
        """
        return self._stream_of(self._plan.add(Node("table_updates", {"with_before": True}, self._node, key_type="any")))

    def updates(self) -> DStream[tuple[K, R | None]]:
        """Returns the rows that each batch has changed, with None for a removed one. That is a tombstone or a `DELETE`."""
        return self._stream_of(self._plan.add(Node("table_updates", {}, self._node, key_type="any")))

    def weighted(self) -> DStream[tuple[K, tuple[R, int]]]:
        """Returns the changes of each batch as rows with weights: -1 for a row that has left, and then 1 for one that has come."""
        return self.differences().flat_map_values(
            lambda rows: [(row, weight) for row, weight in zip(rows, (-1, 1), strict=True) if row is not None]
        )

    def mirror(self, name: str, sink: Sink, *, shared: bool = False) -> None:
        """Keeps a copy of the table in Postgres, a compacted topic, or a Delta or Iceberg table. A new mirror gets the existing rows.

        The key fills the columns of `upsert`, or of the primary key in Postgres, unless the row has fields for them. The first start
        refuses a table with rows and a topic that is not compacted, unless the target is `shared`.
        """
        changes = self._plan.add(Node("mirrored", {"sink": name}, self._node, key_type="any"))
        _mirror.add(self._stream_of(changes), name, sink, shared)

    def filter(self, name: str, function: Callable[[K, R], object]) -> Table[K, R]:
        """Returns a table of the rows for which `function(key, row)` is true. If you change the function, change `name` too."""
        checked(function, "filter")
        kept = self._each(name, "a filter", lambda key, row: row if function(key, row) else None)
        kept._node.row_type = self._node.row_type
        return kept

    def map[V](self, name: str, function: Callable[[K, R], V | None]) -> Table[K, V]:
        """Returns a table with the rows `function(key, row)`, of which None is none. If you change the function, change `name` too."""
        return self._each(name, "a map", checked(function, "map"))

    def _each(self, name: str, kind: str, function: Callable[[K, R], Any]) -> Table[K, Any]:
        def of_row(pair: tuple[K, R | None]) -> tuple[K, Any]:
            return pair[0], None if pair[1] is None else function(pair[0], pair[1])

        updates = self.updates()
        return self._derive(updates._of(updates._step("map", of_row, can_be_split=False)), name, kind)

    def _derive(self, rows: DStream[Any], name: str, kind: str) -> Table[Any, Any]:
        table: Table[Any, Any] = Table(rows, name)
        table._node.arguments["derived"] = [kind, self._node.arguments["name"]]
        return table

    def group_by[G, V](self, function: Callable[[K, R], tuple[G, V]]) -> Grouped[G, V]:
        """Divides the rows into groups. `function(key, row)` returns the group and the value to aggregate."""
        checked(function, "group_by")

        def grouped(change: tuple[K, tuple[R, int]]) -> tuple[G, tuple[V, int]]:
            key, (row, weight) = change
            if not isinstance(pair := function(key, row), tuple) or len(pair) != 2:
                raise TypeError(
                    "the function of group_by must return a tuple of the group and a value, which can be None for count"
                )
            return pair[0], (pair[1], weight)

        return Grouped(lambda: self.weighted().map(grouped), self._derive)

    def key_by[G](self, name: str, function: Callable[[K, R], G]) -> Table[G, R]:
        """Returns a table of the same rows under the unique key `function(key, row)`.

        A row that takes the key of another one fails its batch. In a cluster, that is an incident, and the first row stays.
        """
        checked(function, "key_by")

        def claim(owners: list[list[Any]], owner: tuple[K, R], weight: int) -> list[list[Any]]:
            known = next((one for one in owners if one[0] == owner[0]), None)
            if known is None and weight < 0:
                raise ValueError(NEVER_ADDED)
            if known is None:
                return [*owners, list(owner)]
            # An update keeps the place of its row.
            known[1] = owner[1] if weight > 0 else None
            return owners

        def first(owners: list[list[Any]]) -> Any:
            owners[:] = [one for one in owners if one[1] is not None]
            if len(owners) > 1 and self._plan.is_shared:
                _millpond.note_contested(len(owners) - 1)
            elif len(owners) > 1:
                raise ValueError(f"several rows have the same key in `{name}`. Choose a unique key, or use group_by")
            return owners[0][1]

        return self.group_by(lambda key, row: (function(key, row), (key, row)))._fold(name, "a new key", list, claim, first)

    def versioned(self, delay: Duration, *, valid_from: Callable[[R], datetime | int] | None = None) -> Table[K, R]:
        """Makes `EventStream.join_table` find the row that was valid at the time of each record.

        A row is valid from Kafka's timestamp or Postgres's commit, or from the time that `valid_from` finds in it. `delay` is how long
        after its time a change can reach the source, including any difference between the clocks. Each record waits that long.
        """
        self._node.arguments["delay"] = milliseconds(delay, "delay") or 0
        if valid_from is not None:
            time = checked(valid_from, "valid_from")
            self._node.arguments["valid_from"] = lambda row: epoch_ms(time(row))
        return self

    def lookup(self) -> Lookup[K, R]:
        """Lets the entities that are described after this call read any row with `EntityCall.row`. Their input waits for the table.

        In a `Cluster`, each task keeps a copy of the whole table, which is a batch or two behind.
        """
        if self._node not in self._plan.lookups:
            self._plan.lookups.append(self._node)
        return Lookup(self._plan.lookups.index(self._node))

    def latest(self) -> LatestRows[K, R]:
        """Makes `EventStream.join_table` find the newest row, whatever the time of the record is. Downtime can change its results."""
        return LatestRows(self)

    def join(
        self,
        name: str,
        other: Table[Any, Any],
        *,
        on: Callable[[R], object] | None = None,
        how: Literal["inner", "left", "outer"] = "inner",
    ) -> Table[K, tuple[Any, Any]]:
        """Returns a table that pairs the rows of both, and follows every change. None stands for a row that is missing.

        Rows are joined by their keys, or by the foreign key that `on` returns for a row of this table. If you change `on`,
        change `name` too.
        """
        if not isinstance(other, Table):
            raise TypeError(f"join needs a name and a Table, but it got {other!r}. Make one with to_table")
        if how not in ("inner", "left", "outer") or (how == "outer" and on is not None):
            raise ValueError(f"how must be 'inner' or 'left', or 'outer' for a join without on=, but it is {how!r}")
        arguments = {"table": name, "on": on and checked(on, "join"), "keeps_left": how != "inner", "keeps_right": how == "outer"}
        both: Table[K, Any] = Table(
            self._stream_of(self._plan.add(Node("join_tables", arguments, self._node, other._node, "any"))), name
        )
        both._node.arguments["join"] = [
            how + " foreign-key" * (on is not None),
            *(table._node.arguments["name"] for table in (self, other)),
        ]
        _table_keys.watch_join(name, self, other, on)
        return both

    def served(self) -> Table[K, R]:
        """Like `DStream.served`."""
        self._node.arguments["served"] = True
        return self

    def hidden(self) -> Table[K, R]:
        """Like `DStream.hidden`."""
        self._node.arguments["hidden"] = True
        return self

    def loaded_first(self) -> Table[K, R]:
        """Makes joins wait until the table is loaded even with `align_sources`."""
        self._node.arguments |= {"waits": True, "loaded_once": False}
        return self

    def loaded_once(self) -> Table[K, R]:
        """Makes joins wait only until the table has been loaded once. After a later start they use the stored rows."""
        self._node.arguments["loaded_once"] = True
        return self

    def without_waiting(self) -> Table[K, R]:
        """Lets joins run while the table is loading or out of reach. They miss the rows that have not arrived."""
        self._node.arguments |= {"waits": False, "loaded_once": False}
        return self

    def schema(self, version: int, migrate: Callable[[Any], R]) -> Table[K, R]:
        """Sets the version of the rows, like `DStream.schema`."""
        self._schema(version, migrate)
        return self


class Tables:
    """The rows of all tables of a `PostgresSource`. `StreamingContext.tables` returns it."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def mirror(self, name: str, sink: Sink, *, shared: bool = False) -> None:
        """Keeps a copy of each table: in a schema of Postgres, in a folder of Delta tables, or in a namespace of Iceberg.

        Missing tables and columns are created with the types of the source. The first start refuses a table with rows, unless the target
        is `shared`.
        """
        arguments = getattr(sink, "_arguments", {})
        if arguments.get("kind") not in ("postgres", "delta", "iceberg"):
            raise TypeError(f"mirror needs a name and a PostgresSink, DeltaSink or IcebergSink, but it got {sink!r}")
        if arguments.get("fields"):
            raise TypeError(f"mirror `{name}` takes the columns of each table from its source. Remove the row_type of its sink")
        self._node.arguments["mirrors"].append(arguments | {"name": name, "shared": shared})


class Lookup[K, R]:
    """Names a table in `EntityCall.row`: see `Table.lookup`."""

    def __init__(self, number: int) -> None:
        self._number = number


class LatestRows[K, R]:
    """The newest rows of a table: see `Table.latest`."""

    def __init__(self, table: Table[K, R]) -> None:
        self._table = table


def of_changes(changes: DStream[Any], name: str, table: str | None) -> Table[Any, Any]:
    first = changes._node
    while first.input is not None:
        first = first.input
    known = first.arguments.get("source", {}).get("tables", [])
    table = name if table is None and (len(known) > 1 or first.arguments.get("source", {}).get("schema")) else table
    if known and table not in (None, *known):
        raise ValueError(f"the source has no table {table!r}. Pass one of {known} as table=")
    if changes._node.origin() is first and len(known) == 1:
        table = known[0]
    edits = changes._of(changes._step("flat_map", functools.partial(edits_of, table), can_be_split=False))
    rows: Table[Any, Any] = Table(edits, name, of_edits=True)
    rows._node.arguments["in_source"] = table
    if changes._node.input is first and (annotation := first.arguments.get("table_types", {}).get(table)):
        rows._node.row_type = RowType(annotation)
    return rows


def join(stream: DStream[Any], table: Table[Any, Any], *, keeps_left: bool) -> DStream[Any]:
    if not isinstance(table, Table):
        raise TypeError(f"join_table needs a Table, but it got {table!r}. Make one with to_table")
    pairs = stream._of(stream._keyed("any"))
    # A shuffle by keys of one type puts them into other tasks than those of the table.
    if stream._plan.is_shared and stream._node.key_type not in (None, "any"):
        pairs = pairs.shuffle(f"{stream._node.last_name()}-{table._node.last_name()}-keys")
    arguments = {"keeps_left": keeps_left, "place": table._node.last_name()}
    return stream._of(stream._plan.add(Node("join_table", arguments, pairs._node, table._node, "any")))


def pair_of[K, R](record: KafkaInput[K, R]) -> tuple[K, R | None]:
    if record.key is None:
        raise ValueError("a record of a table has no key. Read its topic with source(), filter it, and call to_table")
    return record.key, record.value


def stamped[K, R](record: KafkaInput[K, R]) -> tuple[K, tuple[R | None, int | None, int]]:
    key, row = pair_of(record)
    return key, (row, record.timestamp_ms, record.partition)
