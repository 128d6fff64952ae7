"""Event time: windows, joins and timers that go by the times in the records."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Literal, NamedTuple, cast, overload
from zoneinfo import ZoneInfo

from millpond import _functions
from millpond._collecting import best, lending
from millpond._distinct import distinct, watch
from millpond._functions import State, checked
from millpond._names import wrapping
from millpond._outside import Calling
from millpond._plan import Node, reducer
from millpond._types import Duration, milliseconds
from millpond.aggregations import Count, count
from millpond.calls import CallFailed, Calls
from millpond.collections import Collection
from millpond.connectors import Sink
from millpond.streams import DStream, Reduce, as_events
from millpond.tables import LatestRows, Table


class Window(NamedTuple):
    """A span of event time, in milliseconds since 1970. It includes its start, but not its end."""

    start_ms: int
    end_ms: int


class Late(NamedTuple):
    """A record that came after the watermark had passed its windows."""

    record: Any
    time_ms: int
    watermark_ms: int


class Revision(NamedTuple):
    """A result of a window that can have several. `replaces` lists the sessions that have grown into this one."""

    value: Any
    timing: Literal["early", "on_time", "late"]
    replaces: list[Window]


def edits_of(pair: tuple[Any, Any]) -> list[tuple[Any, Any]]:
    """Returns what a result changes in a table."""
    key, value = pair
    if not isinstance(value, Revision):
        return [pair]
    if value.replaces and not (isinstance(key, tuple) and len(key) == 2 and isinstance(key[1], Window)):
        raise TypeError("a Revision of a session needs its key and Window as the key. Call to_table first, and then key_by")
    return [*(((key[0], window), None) for window in value.replaces), (key, value.value)]


class EventStream[T](Calling):
    """A stream whose records have a time: see `DStream.event_time`. It can have several readers.

    Operators drop and count late records, unless an output reads them from `split_late`.
    """

    def _of(self, node: Node) -> EventStream[Any]:
        return EventStream(self._plan, node)

    def _then(self, operator: str, other: EventStream[Any] | None = None, **arguments: Any) -> EventStream[Any]:
        if other is not None and not isinstance(other, EventStream):
            raise TypeError(f"{operator} needs a second stream with event time. Call event_time on it first")
        has_state = "name" in arguments and operator not in ("shuffle", "gather", "named", "map_async", "map_recorded")
        node = Node(operator, arguments, self._node, other._node if other else None, has_event_time=True, has_state=has_state)
        return self._of(self._plan.add(node))

    def map[U](self, function: Callable[[T], U]) -> EventStream[U]:
        """Replaces each record by the result of a function, which keeps its time."""
        return self._of(self._step("map", function))

    def flat_map[U](self, function: Callable[[T], Iterable[U]]) -> EventStream[U]:
        """Replaces each record by the records that a function returns, which all have its time."""
        return self._of(self._step("flat_map", function))

    def filter(self, function: Callable[[T], object]) -> EventStream[T]:
        """Keeps the records for which a function returns something true."""
        return self._of(self._step("filter", function))

    def key_by[K](self, function: Callable[[T], K]) -> EventStream[tuple[K, T]]:
        """Makes each record the value of the key that a function returns for it."""
        checked(function, "key_by")
        return self.map(wrapping(function, lambda record: (function(record), record)))

    def map_values[K, V, U](self: EventStream[tuple[K, V]], function: Callable[[V], U]) -> EventStream[tuple[K, U]]:
        """Replaces the value of each pair."""
        return self._of(self._step("map_values", function))

    def with_time(self) -> EventStream[tuple[int, T]]:
        """Returns each record after its time, in milliseconds since 1970."""
        return self._then("with_time")

    def union[U](self, other: EventStream[U]) -> EventStream[T | U]:
        """Returns the records of both streams. The watermark is the older of the two."""
        return self._then("union", other)

    def tumbling[K, V](self: EventStream[tuple[K, V]], size: Duration) -> Windowed[K, V]:
        """Puts each pair into one window of this size. Windows begin at multiples of it."""
        return self.sliding(size, size)

    def sliding[K, V](self: EventStream[tuple[K, V]], size: Duration, slide: Duration) -> Windowed[K, V]:
        """Puts each pair into all windows of this size that begin at a multiple of `slide`."""
        return Windowed(self, {"size": milliseconds(size, "size"), "slide": milliseconds(slide, "slide")})

    def calendar[K, V](
        self: EventStream[tuple[K, V]], period: Literal["day", "week", "week_from_sunday", "month"], zone: str | ZoneInfo
    ) -> Windowed[K, V]:
        """Puts each pair into its day, week or month in a time zone, such as "Europe/Berlin". A "week" begins on Monday."""
        if period not in ("day", "week", "week_from_sunday", "month"):
            raise ValueError(f"period must be 'day', 'week', 'week_from_sunday' or 'month', but it is {period!r}")
        return Windowed(self, {"period": period, "zone": str(zone)})

    def session[K, V](self: EventStream[tuple[K, V]], gap: Duration) -> Windowed[K, V]:
        """Puts the pairs of a key into one window until there is none for `gap`."""
        return Windowed(self, {"gap": milliseconds(gap, "gap")})

    def join_between[K, V, W](
        self: EventStream[tuple[K, V]], name: str, other: EventStream[tuple[K, W]], *, before: Duration, after: Duration
    ) -> EventStream[tuple[K, tuple[V, W]]]:
        """Pairs each value with those of its key in the other stream that are at most `before` earlier and `after` later."""
        return self._then(
            "join_between", other, name=name, before=milliseconds(before, "before"), after=milliseconds(after, "after")
        )

    def left_join_between[K, V, W](
        self: EventStream[tuple[K, V]], name: str, other: EventStream[tuple[K, W]], *, before: Duration, after: Duration
    ) -> EventStream[tuple[K, tuple[V, W | None]]]:
        """Like `join_between`, and pairs a value with None once the watermark shows that it has no partner."""
        return self._then(
            "join_between",
            other,
            name=name,
            before=milliseconds(before, "before"),
            after=milliseconds(after, "after"),
            keeps_left=True,
        )

    def join_table[K, V, W](
        self: EventStream[tuple[K, V]], table: Table[K, W] | LatestRows[K, W]
    ) -> EventStream[tuple[K, tuple[V, W]]]:
        """Like `left_join_table`, but drops the values without a row."""
        return self._join_table(table, keeps_left=False)

    def left_join_table[K, V, W](
        self: EventStream[tuple[K, V]], table: Table[K, W] | LatestRows[K, W]
    ) -> EventStream[tuple[K, tuple[V, W | None]]]:
        """Pairs each value with the row that a `versioned` table had at its time, or with None. In a cluster, `shuffle` first.

        The join stores the versions and the records that wait, as `STREAM.TABLE` after the last name in this stream.
        With `table.latest()`, each value gets the newest row instead, and the join stores nothing.
        """
        return self._join_table(table, keeps_left=True)

    def _join_table(self, rows: Table[Any, Any] | LatestRows[Any, Any], **arguments: Any) -> EventStream[Any]:
        table, has_state = (rows._table, False) if isinstance(rows, LatestRows) else (rows, True)
        if not isinstance(table, Table):
            raise TypeError(f"join_table needs a Table, but it got {table!r}. Make one with to_table")
        if has_state and "delay" not in table._node.arguments:
            raise TypeError(
                f"a stream with event time cannot join the plain table {table._node.last_name()!r}. "
                "Pass table.versioned(delay) for the row at each record's time, or table.latest() for the newest row"
            )
        arguments |= {"place": table._node.last_name(), "latest": not has_state}
        if has_state:
            arguments |= {"joined": table._node.arguments["name"], "migrations": table._node.arguments.get("migrations", [])}
        return self._of(self._plan.add(Node("join_by_time", arguments, self._node, table._node, None, True, has_state)))

    def named(self, name: str) -> EventStream[T]:
        """Gives the stream a name, under which a `join_table` is stored."""
        return self._then("named", name=name)

    def to_table[K](self: EventStream[tuple[K, Any]], name: str) -> Table[K, Any]:
        """Like `DStream.to_table`. Of a `Revision` it keeps the value, and removes the sessions that it replaces."""
        edits = self.into_stream().flat_map(edits_of)
        # It leaves no result out, as another `flat_map` could.
        edits._node.arguments["counts_as"] = "map"
        return edits.to_table(name)

    def map_async[U, W](
        self, name: str, request: Callable[[T], U], call: Callable[[U], Awaitable[W]], calls: Calls | None = None
    ) -> EventStream[tuple[T, W | CallFailed]]:
        """Like `DStream.map_async`. The records keep their times."""
        return cast("EventStream[Any]", self._look_up("map_async", name, request, **self._calling(call, calls, lambda one: one)))

    def map_recorded[U, W](self, name: str, request: Callable[[T], U], answer: Callable[[U], W]) -> EventStream[tuple[T, W]]:
        """Like `DStream.map_recorded`. The records keep their times."""
        return cast("EventStream[Any]", self._look_up("map_recorded", name, request, function=checked(answer, "map_recorded")))

    def map_with_collection[K, V](
        self: EventStream[tuple[K, V]], name: str, kind: type[Collection], function: Callable[[K, V, Any], Any]
    ) -> EventStream[Any]:
        """Like `DStream.map_with_collection`, in the order of the times. `time_ms` and the expiry of entries are event times."""
        return self._then("collection", name=name, **lending(kind, function))

    def in_time_order[K, V](self: EventStream[tuple[K, V]], name: str) -> EventStream[tuple[K, V]]:
        """Holds pairs back until the watermark has passed them, and returns those of each key in the order of their times."""
        return self._then("in_time_order", name=name)

    def drop_duplicates_within(self, name: str, identify: Callable[[T], object], length: Duration) -> EventStream[T]:
        """Drops a record if one with the same result of `identify` has passed within `length`, however late the duplicate is."""
        pairs: EventStream[tuple[Any, Any]] = self.key_by(identify)
        pairs = pairs.shuffle(f"{name}-keys") if self._plan.is_shared else pairs
        return pairs._then("drop_duplicates_within", name=name, length=milliseconds(length, "length"))

    def map_with_state[K, V, S, U](
        self: EventStream[tuple[K, V]], name: str, function: Callable[[K, V | None, State[S]], U | None]
    ) -> EventStream[U]:
        """Calls `function(key, value, state)` for each record and each timer, and returns the results that are not None."""
        return self._then("map_with_state", name=name, **_functions.with_state(function))

    def schema(
        self, version: int, migrate: Callable[[Any], Any], *, records: Callable[[Any], Any] | None = None
    ) -> EventStream[T]:
        """Like `DStream.schema`. `migrate` gets a state, the total of a window, or a value that waits in a join or for its turn.

        `map_with_state` and `join_table` also store the values that wait. If their class has changed too, `records` converts them.
        """
        if not self._node.has_state or self._node.operator in ("drop_duplicates_within", "count_distinct"):
            raise TypeError("schema() must directly follow a window, a join, in_time_order or map_with_state")
        if records is not None:
            if self._node.operator not in ("map_with_state", "join_by_time"):
                raise TypeError("only map_with_state and join_table store records next to other values. Leave out records=")
            self._schema(version, records, "record_migrations")
        self._schema(version, migrate)
        return self

    def hidden(self) -> EventStream[T]:
        """Like `DStream.hidden`."""
        if not self._node.has_state:
            raise TypeError("hidden() must directly follow a window, a join or another operator with state")
        self._node.arguments["hidden"] = True
        return self

    def split_late(self) -> tuple[EventStream[T], DStream[Late]]:
        """Returns this stream, and the records that came too late for the operator that has made it."""
        if not self._node.has_state or self._node.arguments.get("splits_late"):
            raise TypeError("split_late() must directly follow a window, a join or another operator with state, once")
        if self._node.operator == "count_distinct":
            raise TypeError("count_distinct does not keep the values of late records. Use group, and count a set() of them")
        self._node.arguments["splits_late"] = True
        late = Node("late")
        # The native module expects it directly after its operator.
        self._plan.nodes.insert(self._plan.nodes.index(self._node) + 1, late)
        return self, DStream(self._plan, late)

    def shuffle[K, V](self: EventStream[tuple[K, V]], name: str) -> EventStream[tuple[K, V]]:
        """Like `DStream.shuffle`, but `filter` may follow too. Times and watermarks travel along."""
        return self._then("shuffle", name=name)

    def gather(self, name: str) -> EventStream[T]:
        """Like `DStream.gather`. Times and watermarks travel with the records."""
        return self._then("gather", name=name)

    def as_events(self) -> EventStream[T]:
        """Like `DStream.as_events`."""
        return self._of(self._plan.add(as_events(self._node)))

    def into_stream(self) -> DStream[T]:
        """Returns the records without their times."""
        return DStream(self._plan, self._plan.add(Node("into_stream", {}, self._node)))

    def print(self, first: int = 10) -> None:
        """Like `DStream.print`."""
        self.into_stream().print(first)

    def sink(
        self, name: str, sink: Sink, *, key: Callable[[T], object] | None = None, value: Callable[[T], object] | None = None
    ) -> None:
        """Like `DStream.sink`. In Kafka, each record has its event time as its timestamp."""
        self._sink(name, sink, key, value)


class Windowed[K, V]:
    """Pairs in windows of event time."""

    def __init__(self, pairs: EventStream[tuple[K, V]], arguments: dict[str, Any]) -> None:
        self._pairs, self._arguments = pairs, arguments

    @overload
    def reduce(self, name: str, function: Count) -> EventStream[tuple[tuple[K, Window], int]]: ...
    @overload
    def reduce(self, name: str, function: Reduce[V]) -> EventStream[tuple[tuple[K, Window], V]]: ...
    def reduce(self, name: str, function: Any) -> EventStream[Any]:
        """Combines the values of each key and window, and returns the result when the watermark passes the window's end.

        A result is `((key, Window), value)`. The function must be associative and commutative.
        """
        return self._pairs._then("windows", name=name, function=reducer(function, "reduce"), **self._arguments)

    def count(self, name: str) -> EventStream[tuple[tuple[K, Window], int]]:
        """Like `reduce` with `millpond.count`."""
        return self.reduce(name, count)

    def top(self, name: str, n: int, by: Callable[[V], Any] | None = None) -> EventStream[tuple[tuple[K, Window], list[V]]]:
        """Returns the `n` greatest values of each key and window, or those with the greatest results of `by`."""
        return self._pairs._then("windows", name=name, function=best(n, by), top=n, **self._arguments)

    def group(self, name: str) -> EventStream[tuple[tuple[K, Window], list[V]]]:
        """Returns all values of each key and window, in the order of their times."""
        return self._pairs._then("groups", name=name, **self._arguments)

    def count_distinct(self, name: str) -> EventStream[tuple[tuple[K, Window], int]]:
        """Counts the different values of each key and window exactly. In a cluster, it shuffles the pairs itself."""
        pairs = self._pairs._then("branch")
        watch(DStream(pairs._plan, pairs._plan.add(Node("late"))), name)
        pairs = pairs.map_values(distinct)
        pairs = pairs.shuffle(f"{name}-keys") if "gap" in self._arguments and pairs._plan.is_shared else pairs
        return pairs._then("count_distinct", name=name, **self._arguments)

    def early_results(self) -> Revised[K, V]:
        """Also returns each open window after every batch that changes it."""
        return self.allowed_lateness(0).early_results()

    def allowed_lateness(self, lateness: Duration) -> Revised[K, V]:
        """Keeps each window for this much event time after its end, and returns it again after every batch that changes it."""
        return Revised(self._pairs, self._arguments).allowed_lateness(lateness)


class Revised[K, V]:
    """Windows that can have several results. Each is a `Revision` that replaces the one before."""

    def __init__(self, pairs: EventStream[tuple[K, V]], arguments: dict[str, Any]) -> None:
        self._pairs, self._arguments = pairs, arguments

    def early_results(self) -> Revised[K, V]:
        """See `Windowed.early_results`."""
        return Revised(self._pairs, self._arguments | {"early": True})

    def allowed_lateness(self, lateness: Duration) -> Revised[K, V]:
        """See `Windowed.allowed_lateness`."""
        return Revised(self._pairs, self._arguments | {"lateness": milliseconds(lateness, "lateness") or 0})

    def reduce(self, name: str, function: Reduce[V]) -> EventStream[tuple[tuple[K, Window], Revision]]:
        """Like `Windowed.reduce`."""
        return self._pairs._then("windows", name=name, function=reducer(function, "reduce"), **self._arguments)

    def count(self, name: str) -> EventStream[tuple[tuple[K, Window], Revision]]:
        """Like `reduce` with `millpond.count`."""
        return self.reduce(name, count)

    def top(self, name: str, n: int, by: Callable[[V], Any] | None = None) -> EventStream[tuple[tuple[K, Window], Revision]]:
        """Like `Windowed.top`."""
        return cast("EventStream[Any]", Windowed(self._pairs, self._arguments).top(name, n, by))

    def group(self, name: str) -> EventStream[tuple[tuple[K, Window], Revision]]:
        """Like `Windowed.group`."""
        return cast("EventStream[Any]", Windowed(self._pairs, self._arguments).group(name))

    def count_distinct(self, name: str) -> EventStream[tuple[tuple[K, Window], Revision]]:
        """Like `Windowed.count_distinct`."""
        return cast("EventStream[Any]", Windowed(self._pairs, self._arguments).count_distinct(name))
