"""`View`: a query whose result stays up to date."""

from collections.abc import Callable, Mapping
from typing import Any

from millpond import _sql
from millpond._plan import Node, Plan
from millpond._stream import Stream
from millpond.events import EventStream
from millpond.streams import DStream
from millpond.tables import Table


class View[T]:
    """The result of `StreamingContext.sql`. It runs once you take it as a `table`, as a `stream`, as `events` or `weighted`."""

    def __init__(self, plan: Plan, name: str, query: str, row_type: object, inputs: Mapping[str, Stream]) -> None:
        if not inputs or not all(isinstance(one, Stream) for one in inputs.values()):
            raise TypeError(
                f"view `{name}` needs its streams and tables as keywords, such as orders=stream, but it got {inputs!r:.200}. "
                "To join a file, read it with StreamingContext.table"
            )
        self._plan, self._name = plan, name
        self._node = _sql.node_of(plan, query, row_type, inputs, name)
        self._node.arguments["retained"] = []

    def key(self, *columns: str) -> View[T]:
        """Names the columns that make the key of the `table`. Two rows with one key fail the batch."""
        self._node.arguments["key"] = columns
        return self

    def retain_forever(self, *streams: str) -> View[T]:
        """Lets joins keep all rows of these inputs, so that their state grows without end."""
        self._node.arguments["retained"] += streams
        return self

    def explain(self, show: Callable[[str], object] = print) -> View[T]:
        """Shows a line for each operator of the view that keeps state, when the application starts."""
        self._node.arguments["explain"] = lambda text: show(text) and None
        return self

    def table(self) -> Table[Any, T]:
        """Returns the result as a table with the name of the view, which you can serve, mirror or join.

        Its key is made of the columns that are unique, such as those of `group by`. Several make a tuple, and a total has `()`.
        """
        node = self._add("table")
        node.key_type = "any"
        table: Table[Any, T] = Table(DStream(self._plan, node), self._name)
        table._node.row_type = node.row_type
        return table

    def stream(self) -> DStream[T]:
        """Returns each row once, if rows never change or leave. That holds for filters and inner joins of streams, and for windows."""
        return DStream(self._plan, self._add("stream", name=self._name))

    def events(self) -> EventStream[T]:
        """Like `stream`, with the event time of each row, so that windows and other views by time can follow."""
        node = self._add("events", name=self._name)
        node.has_event_time = True
        return EventStream(self._plan, node)

    def weighted(self) -> DStream[tuple[T, int]]:
        """Returns the changes of each batch: a row, and how many copies of it have come. For a row that has left, that is negative."""
        node = self._add("weighted", name=self._name)
        node.row_type = None
        return DStream(self._plan, node)

    def _rows(self) -> DStream[tuple[T, tuple[int, bytes] | None]]:
        """Like `weighted`, with bytes that equal rows share. The rows of a view that only appends have None."""
        node = self._add("rows", name=self._name)
        node.row_type = None
        return DStream(self._plan, node)

    def _add(self, form: str, **arguments: str) -> Node:
        if taken := self._node.arguments.get("form"):
            raise TypeError(f"view `{self._name}` has been taken with {taken}() already. That result can have several readers")
        self._node.arguments |= arguments | {"form": form}
        return self._plan.add(self._node)
