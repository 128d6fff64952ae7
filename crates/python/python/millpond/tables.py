"""`Table`: the newest row of each key."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar

from millpond import _table_keys
from millpond._functions import checked
from millpond._plan import Node
from millpond._stream import Stream
from millpond.postgres import edits_of
from millpond.records import KafkaInput

if TYPE_CHECKING:
    from millpond.streams import DStream

K = TypeVar("K")
R = TypeVar("R")


class Table(Stream, Generic[K, R]):
    """The newest row of each key, as state. `StreamingContext.table` and `DStream.to_table` make it.

    After each start, a stream that is joined with it waits until it has the rows that existed at that start.
    """

    def __init__(self, records: DStream[Any], name: str, *, of_edits: bool = False) -> None:
        arguments = {"name": name, "debezium": records._node.origin().arguments.get("source", {}).get("debezium")}
        node = Node("to_table", arguments, records._node if of_edits else records._keyed("any"), has_state=True)
        super().__init__(records._plan, records._plan.add(node))
        self._stream_of = records._of

    def differences(self) -> DStream[tuple[K, tuple[R | None, R | None]]]:
        """Returns each key that a batch has changed, with its rows before and after. None stands for no row."""
        return self._stream_of(self._plan.add(Node("table_updates", {"with_before": True}, self._node, key_type="any")))

    def updates(self) -> DStream[tuple[K, R | None]]:
        """Returns the rows that each batch has changed, with None for a removed one. A `KafkaSink` writes that as a tombstone."""
        return self._stream_of(self._plan.add(Node("table_updates", {}, self._node, key_type="any")))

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

    def hidden(self) -> Table[K, R]:
        """Like `DStream.hidden`."""
        self._node.arguments["hidden"] = True
        return self

    def loaded_first(self) -> Table[K, R]:
        """Makes joins wait until the table is loaded even with `align_sources`."""
        self._node.arguments["waits"] = True
        return self

    def without_waiting(self) -> Table[K, R]:
        """Lets joins run while the table is loading or out of reach. They miss the rows that have not arrived."""
        self._node.arguments["waits"] = False
        return self

    def schema(self, version: int, migrate: Callable[[Any], R]) -> Table[K, R]:
        """Sets the version of the rows, like `DStream.schema`."""
        self._schema(version, migrate)
        return self


def of_changes(changes: DStream[Any], name: str, table: str | None) -> Table[Any, Any]:
    first = changes._node
    while first.input is not None:
        first = first.input
    known = first.arguments.get("source", {}).get("tables", [])
    table = name if table is None and len(known) > 1 else table
    if known and table not in (None, *known):
        raise ValueError(f"the source has no table {table!r}. Pass one of {known} as table=")
    if changes._node.origin() is first and len(known) == 1:
        table = known[0]
    return Table(
        changes._of(changes._step("flat_map", functools.partial(edits_of, table), can_be_split=False)), name, of_edits=True
    )


def join(stream: DStream[Any], table: Table[Any, Any], *, keeps_left: bool) -> DStream[Any]:
    if not isinstance(table, Table):
        raise TypeError(f"join_table needs a Table, but it got {table!r}. Make one with to_table")
    pairs = stream._of(stream._keyed("any"))
    # A shuffle by keys of one type puts them into other tasks than those of the table.
    if stream._plan.is_shared and stream._node.key_type not in (None, "any"):
        named = stream._node
        while "name" not in named.arguments and named.input is not None:
            named = named.input
        pairs = pairs.shuffle(f"{named.arguments['name']}-{table._node.arguments['name']}-keys")
    return stream._of(stream._plan.add(Node("join_table", {"keeps_left": keeps_left}, pairs._node, table._node, "any")))


def pair_of(record: KafkaInput[K, R]) -> tuple[K, R | None]:
    if record.key is None:
        raise ValueError("a record of a table has no key. Read its topic with source(), filter it, and call to_table")
    return record.key, record.value
