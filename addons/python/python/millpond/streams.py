"""`DStream`: a stream of batches, and its operators."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, overload

from millpond import _batches, _codec, _functions, _held, _millpond, _sql, _states, _table_keys, _types, tables
from millpond._collecting import Collecting
from millpond._functions import State, checked
from millpond._names import wrapping
from millpond._outside import Outside
from millpond._plan import Node, key_type_name, reducer
from millpond._stream import refuse_attribute
from millpond._types import Duration, milliseconds
from millpond.aggregations import Aggregation, Count, count
from millpond.connectors import FileTable, Sink, positive
from millpond.errors import Failed
from millpond.models import Deploy, Versioned
from millpond.postgres import Change

if TYPE_CHECKING:
    from millpond.events import EventStream

type Reduce[V] = Callable[[V, V], V] | Aggregation
type Update[V, S] = Callable[[list[V], S | None], S | None]


def as_events(before: Node) -> Node:
    """Returns a node that passes on the records of another, in the same form."""
    return Node("as_events", {}, before, key_type=before.key_type, has_event_time=before.has_event_time, merge=before.merge)


class DStream[T](Outside[T], Collecting[T]):
    """A stream of batches of records. `StreamingContext.source` makes the first one, and each operator returns another.

    A stream can have several readers. Operators with "key" in their name need records that are tuples of a key and a value.

    Operators with state take a `name`, under which checkpoints store it, so keep it when you edit the code. Their `key_type` can be
    `str`, `int` or `bytes`. Other keys are then refused, and the keys are stored like Rust's `String`, `i64` or `Vec<u8>`. By default
    it is that of the operator before, or any type. It cannot change later.
    """

    if not TYPE_CHECKING:
        __getattr__ = refuse_attribute

    def _of(self, node: Node) -> DStream[Any]:
        return DStream(self._plan, node)

    def _then(self, operator: str, other: DStream[Any] | None = None, **arguments: Any) -> DStream[Any]:
        return self._of(self._plan.add(Node(operator, arguments, self._node, other._node if other else None)))

    def _keyed(self, key_type: str | None) -> Node:
        if self._node.key_type is not None and key_type in (None, self._node.key_type):
            return self._node
        return self._plan.add(Node("key", {"key_type": key_type or "any"}, self._node, key_type=key_type or "any"))

    def _by_key(
        self, operator: str, key_type: type | None = None, other: DStream[Any] | None = None, **arguments: Any
    ) -> DStream[Any]:
        pairs = self._keyed(None if key_type is None else key_type_name(key_type))
        if other and pairs.key_type == "any":
            arguments["place"] = pairs.last_name()
        node = Node(
            operator, arguments | {"by_key": True}, pairs, other._keyed(pairs.key_type) if other else None, pairs.key_type
        )
        node.has_state = "name" in arguments and operator != "shuffle"
        return self._of(self._plan.add(node))

    def _merged_by(self, merge: Any) -> DStream[Any]:
        self._node.merge = merge
        return self

    def _as_keys(self, key_type: type | None, operator: str | None = None) -> DStream[Any]:
        """The user has no pairs to shuffle, so in a cluster this does it for the named operator."""
        name = key_type_name(key_type)
        pairs = self._of(self._plan.add(Node("key", {"key_type": name, "whole": True}, self._node, key_type=name)))
        return pairs.shuffle(f"{operator}-keys") if operator and self._plan.is_shared else pairs

    # Single records.

    @overload
    def map[U](self, function: Callable[[T], U]) -> DStream[U]: ...
    @overload
    def map[V, U](self, function: Callable[[Versioned[V], T], U], *, model: Deploy[V]) -> DStream[U]: ...
    def map[U](self, function: Callable[..., U], *, model: Deploy[Any] | None = None) -> DStream[U]:
        """Replaces each record by the result of a function. With a `model`, that is `function(model, record)`."""
        if model is None:
            return self._of(self._step("map", function))
        checked(function, "map")

        def bind(one: Versioned[Any]) -> _functions.InPieces:
            return _functions.fuse_in_pieces([_functions.Step("map", lambda record: function(one, record), False)], has_keys=True)

        return self._with_model(model, bind)

    def _with_model(self, model: Deploy[Any], bind: Callable[[Versioned[Any]], object], **more: Any) -> DStream[Any]:
        if not isinstance(model, Deploy):
            raise TypeError(f"model must be a millpond.Deploy, but it is {model!r}")
        arguments, known = model._arguments(bind), (node.arguments for node in self._plan.nodes)
        if any(one.get("model") == arguments["model"] and one["deploy"] is not arguments["deploy"] for one in known):
            raise ValueError(f"the pipeline has another model named {arguments['model']!r} already. Each needs its own name")
        return self._then("with_model", **arguments, **more)

    def flat_map[U](self, function: Callable[[T], Iterable[U]]) -> DStream[U]:
        """Replaces each record by the records that a function returns or yields."""
        return self._of(self._step("flat_map", function))

    def filter(self, function: Callable[[T], object]) -> DStream[T]:
        """Keeps the records for which a function returns something true."""
        return self._of(self._step("filter", function))

    def key_by[K](self, function: Callable[[T], K]) -> DStream[tuple[K, T]]:
        """Makes each record the value of the key that a function returns for it."""
        checked(function, "key_by")
        pairs = self.map(wrapping(function, lambda record: (function(record), record)))
        pairs._node.keyed_by = function
        return pairs

    def map_values[K, V, U](self: DStream[tuple[K, V]], function: Callable[[V], U]) -> DStream[tuple[K, U]]:
        """Replaces the value of each pair. Unlike `map`, it can stand between `shuffle` and an operator with state."""
        return self._of(self._step("map_values", function))

    def flat_map_values[K, V, U](self: DStream[tuple[K, V]], function: Callable[[V], Iterable[U]]) -> DStream[tuple[K, U]]:
        """Replaces each pair by one pair for each value that a function returns."""
        checked(function, "flat_map_values")
        return self.flat_map(
            wrapping(function, lambda pair: [(pair[0], value) for value in _functions.in_order(function(pair[1]))])
        )

    def split_errors(self) -> tuple[DStream[T], DStream[Failed]]:
        """Returns this stream, and a second one with the records whose function has raised an exception.

        It covers the unbroken run of `map`, `flat_map`, `filter`, `key_by` and `map_values` that ends here, back to where a stream has
        two readers, the parsing of JSON or CSV by the source, and the function of an `event_time` directly after it.
        """
        if self._node.step is None or self._node.step.kind == "result":
            raise TypeError(
                "split_errors() must follow map, flat_map, filter, key_by, map_values, or a source of JSON or CSV. "
                "The function of another operator has to catch its exceptions itself, or use dead_letters()"
            )
        both = self._then("functions", rescue=_functions.not_encodable)
        return both._then("split_errors", errors=False), both._then("split_errors", errors=True)

    def map_batches[U](
        self, function: Callable[..., Any], schema: type[U], *, max_rows: int = 65_536, model: Deploy[Any] | None = None
    ) -> DStream[U]:
        """Calls a vectorised function on up to `max_rows` consecutive records of a partition. Needs `pyarrow`.

        The annotation of its parameter chooses what it gets: a `polars.DataFrame`, a `pandas.DataFrame`, a `dict` of NumPy arrays, or
        by default a `pyarrow.RecordBatch`. It returns any of these. Fields of classes and keys of dicts are the columns. Those of
        tuples are `column_0`, `column_1`, and a plain value is the column `value`. Values can be `bool`, `int`, `float`, `str`,
        `bytes`, `datetime` and None; an `Enum` becomes its name. Only a class gives a column of None its type.

        `schema` is the type of the results: a dataclass or NamedTuple, `dict`, `tuple`, or the type of a single column. Columns that
        do not fit it fail the batch. With a `model`, the call is `function(model, rows)`.
        """
        if max_rows < 1:
            raise ValueError("max_rows must be at least 1")
        call = _batches.of_arrow(checked(function, "map_batches"), schema)
        if model is not None:
            return self._with_model(
                model, lambda one: _batches.of_arrow(function, schema, one), shape=_batches.shape_of(schema), max_rows=max_rows
            )
        return self._then("map_batches", function=wrapping(function, call), shape=_batches.shape_of(schema), max_rows=max_rows)

    # Whole batches.

    def transform[U](self, function: Callable[[list[T]], Iterable[U]], *, every_batch: bool = False) -> DStream[U]:
        """Calls a function with all records of each batch, on one thread.

        It gets empty batches only with `every_batch=True`, and then all of them, also those that were missed during downtime.
        """
        checked(function, "transform")

        def of_batch(records: list[T]) -> list[U]:
            return list(_functions.in_order(function(records))) if records or every_batch else []

        return self._then("transform", function=wrapping(function, of_batch), every_batch=every_batch)

    @overload
    def sql[U](
        self,
        query: str,
        row_type: type[U],
        *,
        memory_limit_bytes: int | None = None,
        **tables: DStream[Any] | FileTable | list[Any],
    ) -> DStream[U]: ...
    @overload
    def sql(
        self,
        query: str,
        row_type: object = dict,
        *,
        memory_limit_bytes: int | None = None,
        **tables: DStream[Any] | FileTable | list[Any],
    ) -> DStream[Any]: ...
    def sql(
        self, query: str, row_type: object = dict, *, memory_limit_bytes: int | None = None, **tables: object
    ) -> DStream[Any]:
        """Runs a query on each batch, whose records are the table `batch`. For a result over all batches, see `StreamingContext.sql`.

        `tables` are further streams, files, or lists of records. Columns fill the fields of `row_type` by name, and a tuple in order.
        `memory_limit_bytes` is for the groups, joins, sorts and result of one batch. Default: 512 MiB.
        """
        limit = positive("memory_limit_bytes", memory_limit_bytes)
        return self._of(_sql.on_each_batch(self, query, row_type, tables, memory_limit_bytes=limit))

    def union[U](self, other: DStream[U]) -> DStream[T | U]:
        """Returns the records of both streams."""
        return self._then("union", other)

    def repartition(self, partitions: int) -> DStream[T]:
        """Spreads each batch evenly over this many partitions."""
        return self._then("repartition", partitions=partitions)

    def count(self) -> DStream[int]:
        """Returns the number of records in each batch."""
        return self._then("count")

    def reduce[V](self: DStream[V], function: Reduce[V]) -> DStream[V]:
        """Combines the records of each batch that has any. The function must be associative."""
        return self._then("reduce", function=reducer(function, "reduce"))

    def count_by_value(self) -> DStream[tuple[T, int]]:
        """Returns each record with the number of times that it is in the batch."""
        return self._as_keys(None).reduce_by_key(count)

    @overload
    def reduce_by_key[K, V](self: DStream[tuple[K, V]], function: Count) -> DStream[tuple[K, int]]: ...
    @overload
    def reduce_by_key[K, V](self: DStream[tuple[K, V]], function: Reduce[V]) -> DStream[tuple[K, V]]: ...
    def reduce_by_key(self: DStream[Any], function: Any) -> DStream[Any]:
        """Combines the values of each key within each batch."""
        combine = reducer(function, "reduce_by_key")
        if isinstance(combine, str):
            return self._by_key("reduce_by_key", function=combine)._merged_by(combine)
        # One call from the engine for many keys, instead of one for each value.
        return self.group_by_key().map_values(_functions.Reduction(functools.reduce, combine))._merged_by(combine)

    def group_by_key[K, V](self: DStream[tuple[K, V]]) -> DStream[tuple[K, list[V]]]:
        """Returns each key of a batch with its values, in the order of the records."""
        return self._by_key("group_by_key")._merged_by(list.__add__)

    def cogroup[K, V, W](self: DStream[tuple[K, V]], other: DStream[tuple[K, W]]) -> DStream[tuple[K, tuple[list[V], list[W]]]]:
        """Returns each key of a batch with its values in both streams."""
        return self._by_key("cogroup", other=other)

    def join[K, V, W](
        self: DStream[tuple[K, V]], other: DStream[tuple[K, W]], *, match_none: bool = True
    ) -> DStream[tuple[K, tuple[V, W]]]:
        """Returns all pairs of values that have the same key in the same batch, and counts the other values as unmatched.

        Records of two sources seldom meet in one batch. Join those with `EventStream.join_between`.

        None is a key like any other. With `match_none=False`, it has no partner, like NULL in SQL.
        """
        return self._join(other, match_none)

    def left_outer_join[K, V, W](
        self: DStream[tuple[K, V]], other: DStream[tuple[K, W]], *, match_none: bool = True
    ) -> DStream[tuple[K, tuple[V, W | None]]]:
        """Like `join`, and pairs values of this stream that have no partner with None."""
        return self._join(other, match_none, keeps_left=True)

    def right_outer_join[K, V, W](
        self: DStream[tuple[K, V]], other: DStream[tuple[K, W]], *, match_none: bool = True
    ) -> DStream[tuple[K, tuple[V | None, W]]]:
        """Like `join`, and pairs values of the other stream that have no partner with None."""
        return self._join(other, match_none, keeps_right=True)

    def full_outer_join[K, V, W](
        self: DStream[tuple[K, V]], other: DStream[tuple[K, W]], *, match_none: bool = True
    ) -> DStream[tuple[K, tuple[V | None, W | None]]]:
        """Like `join`, and pairs all values that have no partner with None."""
        return self._join(other, match_none, keeps_left=True, keeps_right=True)

    @overload
    def to_table[K, V](self: DStream[tuple[K, V | None]], name: str) -> tables.Table[K, V]: ...
    @overload
    def to_table[K, V](self: DStream[tuple[K, V]], name: str) -> tables.Table[K, V]: ...
    def to_table(self: DStream[Any], name: str) -> tables.Table[Any, Any]:
        """Keeps the newest value of each key as state. None removes its key."""
        table: tables.Table[Any, Any] = tables.Table(self, name)
        table._node.pairs = self._node
        return table

    def as_events(self) -> DStream[T]:
        """Says that each record is a fact of its own, like `toStream` in Kafka Streams. It changes neither records nor stored state.

        Running totals and the updates of a table replace each other, and overlapping windows repeat their records. Without this call,
        the start fails if an operator accumulates such results, or if a table of them would keep stale rows.
        """
        return self._of(self._plan.add(as_events(self._node)))

    def as_table[V](self: DStream[Change[V]], name: str, table: str | None = None) -> tables.Table[Any, V]:
        """Keeps the rows of a `PostgresSource` as state, by their primary key. `table` chooses one of several, and defaults to `name`."""
        rows = tables.of_changes(self, name, table)
        _table_keys.watch(self._of(rows._node.input or self._node), name)
        return rows

    def join_table[K, V, W](self: DStream[tuple[K, V]], table: tables.Table[K, W]) -> DStream[tuple[K, tuple[V, W]]]:
        """Pairs each value with the row of its key, and drops those without one. In a cluster, `shuffle` the stream first."""
        return tables.join(self, table, keeps_left=False)

    def left_join_table[K, V, W](self: DStream[tuple[K, V]], table: tables.Table[K, W]) -> DStream[tuple[K, tuple[V, W | None]]]:
        """Like `join_table`, but pairs a value without a row with None."""
        return tables.join(self, table, keeps_left=True)

    def _join(self: DStream[Any], other: DStream[Any], match_none: bool, **keeps: bool) -> DStream[Any]:
        if match_none or self._node.key_type not in (None, "any"):
            return self._by_key("join", None, other, **keeps)

        def joined(group: Any) -> list[Any]:
            key, (left, right) = group
            if left and right and key is not None:
                return [(key, (one, partner)) for one in left for partner in right]
            if not keeps:
                _millpond.note_unmatched(len(left + right))
            alone = [(key, (one, None)) for one in left if "keeps_left" in keeps]
            return alone + [(key, (None, one)) for one in right if "keeps_right" in keeps]

        return self.cogroup(other).flat_map(joined)

    # Windows by arrival.

    def window(self, name: str, length: Duration, slide: Duration) -> DStream[T]:
        """Returns the records of the last `length` once per `slide`. Both are multiples of the batch interval."""
        return self._then("window", name=name, length=milliseconds(length, "length"), slide=milliseconds(slide, "slide"))

    def count_by_window(self, name: str, length: Duration, slide: Duration) -> DStream[int]:
        """Returns the number of records in each window."""
        return self._then("count_by_window", name=name, length=milliseconds(length, "length"), slide=milliseconds(slide, "slide"))

    def count_by_value_and_window(self, name: str, length: Duration, slide: Duration) -> DStream[tuple[T, int]]:
        """Returns each record with the number of times that it is in the window."""
        return self._as_keys(None, name).reduce_by_key_and_window(name, count, length, slide)

    @overload
    def reduce_by_key_and_window[K, V](
        self: DStream[tuple[K, V]], name: str, function: Count, length: Duration, slide: Duration, *, key_type: type | None = None
    ) -> DStream[tuple[K, int]]: ...
    @overload
    def reduce_by_key_and_window[K, V](
        self: DStream[tuple[K, V]],
        name: str,
        function: Reduce[V],
        length: Duration,
        slide: Duration,
        *,
        inverse: Callable[[V, V], V] | None = None,
        key_type: type | None = None,
    ) -> DStream[tuple[K, V]]: ...
    def reduce_by_key_and_window(
        self: DStream[Any],
        name: str,
        function: Any,
        length: Duration,
        slide: Duration,
        *,
        inverse: Any = None,
        key_type: type | None = None,
    ) -> DStream[Any]:
        """Combines the values of each key in each window. The function must be associative.

        A long window costs about as much as a short one, also without an `inverse`. With one, a key stays in the output after its
        last value has left, as in Spark.
        """
        return self._by_key(
            "reduce_by_key_and_window",
            key_type,
            name=name,
            function=reducer(function, "reduce_by_key_and_window"),
            inverse=inverse and checked(inverse, "inverse"),
            length=milliseconds(length, "length"),
            slide=milliseconds(slide, "slide"),
        )

    def event_time(
        self,
        name: str,
        time: Callable[[T], datetime | int],
        *,
        out_of_orderness: Duration,
        idle_after: Duration | None = 60,
        at_most_ahead: Duration = 300,
        in_silence: Literal["stand_still", "keep_pace"] | None = None,
    ) -> EventStream[T]:
        """Gives each record the time that a function returns: a `datetime` with a zone, or milliseconds since 1970.

        The watermark is `out_of_orderness` behind the newest time of the slowest partition. A partition without records for
        `idle_after` does not hold it back; None waits for ever. Records that are more than `at_most_ahead` ahead of their batch do not
        advance it, nor do those that are far ahead of their neighbours; `timedelta.max` trusts all times.

        `in_silence` applies while all partitions are idle. With "stand_still", the default, a pause makes no record late, and the last
        windows wait for newer records. With "keep_pace", they close, but records after a pause can be late.
        """
        from millpond.events import EventStream

        checked(time, "event_time")
        if in_silence not in (None, "stand_still", "keep_pace"):
            raise ValueError(f"in_silence must be 'stand_still' or 'keep_pace', but it is {in_silence!r}")
        node = self._node.origin()
        if node.operator != "source" or "queue" in node.arguments["source"]:
            raise TypeError(
                "event_time follows the partitions of a source other than a Queue, so only functions of single records "
                "and split_errors may stand between them. Joins with tables can follow it"
            )
        self._node.split_unless(lambda record: _types.epoch_ms(time(record)) is not None)
        pairs = self._step("map", wrapping(time, lambda record: (_types.epoch_ms(time(record)), record)), can_be_split=False)
        timed = self._of(pairs)._then(
            "event_time",
            name=name,
            out_of_orderness=milliseconds(out_of_orderness, "out_of_orderness"),
            idle_after=milliseconds(idle_after, "idle_after"),
            wait_for_idle=idle_after is None,
            at_most_ahead=milliseconds(at_most_ahead, "at_most_ahead"),
            stand_still=in_silence == "stand_still",
            keep_pace=in_silence == "keep_pace",
        )
        timed._node.has_event_time = True
        return EventStream(self._plan, timed._node)

    # State.

    def running_count(self, name: str, *, key_type: type | None = None) -> DStream[tuple[T, int]]:
        """Counts how often each record has occurred. Returns the records of each batch with their new counts.

        In a `Cluster` it needs no `shuffle`: it has its own, `NAME-keys`.
        """
        return self._as_keys(key_type, name).reduce_state(name, count)

    @overload
    def reduce_state[K, V](
        self: DStream[tuple[K, V]], name: str, function: Count, *, key_type: type | None = None
    ) -> DStream[tuple[K, int]]: ...
    @overload
    def reduce_state[K, V](
        self: DStream[tuple[K, V]], name: str, function: Reduce[V], *, key_type: type | None = None
    ) -> DStream[tuple[K, V]]: ...
    def reduce_state(self: DStream[Any], name: str, function: Any, *, key_type: type | None = None) -> DStream[Any]:
        """Combines all values that a key has ever had. Returns the keys of each batch with their new states."""
        combine = reducer(function, "reduce_state")
        if isinstance(combine, str):
            return self._by_key("reduce_state", key_type, name=name, function=combine, accumulates=True)
        update = _functions.fold(combine, lambda value: value)
        return self._update("update_active_by_key", name, update, function, key_type, accumulates=True)

    def fold_state[K, V, S](
        self: DStream[tuple[K, V]], name: str, initial: S, function: Callable[[S, V], S], *, key_type: type | None = None
    ) -> DStream[tuple[K, S]]:
        """Folds the values of each key into a state that starts as a copy of `initial`. Returns the keys of each batch."""
        checked(function, "fold_state")
        fresh = _functions.copies_of(initial)
        update = _functions.fold(function, lambda value: function(fresh(), value))
        return self._update("update_active_by_key", name, update, function, key_type, type(initial))._option(
            "fold_state", accumulates=True
        )

    @overload
    def update_active_by_key[K, V, S](
        self: DStream[tuple[K, V]], name: str, function: Update[V, S], *, key_type: type | None = None
    ) -> DStream[tuple[K, S]]: ...
    @overload
    def update_active_by_key[K, V, S](
        self: DStream[tuple[K, V]], name: str, function: Update[V, S], *, key_type: type | None = None, with_removals: bool
    ) -> DStream[tuple[K, S | None]]: ...
    def update_active_by_key(self, name: str, function: Any, *, key_type: type | None = None, with_removals: bool = False) -> Any:
        """Calls `function(new values, old state)` for each key of a batch, and returns these keys with their new states.

        A new key has the state None, and returning None removes a key. If the annotation of the result names a class, a start with
        other fields in that class is refused until `schema` migrates the states. A new field with a default needs no migration.
        `with_removals` also returns each removed key, with None. A compacted topic needs these tombstones.
        """
        return self._update("update_active_by_key", name, function, function, key_type, with_removals=with_removals)

    def update_state_by_key[K, V, S](
        self: DStream[tuple[K, V]], name: str, function: Update[V, S], *, key_type: type | None = None
    ) -> DStream[tuple[K, S]]:
        """Like `update_active_by_key`, but calls the function for all keys in every batch, as Spark does, and returns them all."""
        return self._update("update_state_by_key", name, function, function, key_type)

    def _update(
        self, operator: str, name: str, function: Any, annotated: Any, key_type: type | None, initial: Any = None, **more: Any
    ) -> DStream[Any]:
        result = _types.hints(annotated).get("return")
        old = _types.parameter(annotated, 1 if annotated is function else 0)
        update = _states.restoring(checked(function, operator), 1, result, old, initial)
        return self._by_key(operator, key_type, name=name, function=update, state_type=_states.declared_type(result), **more)

    def map_with_state[K, V, S, U](
        self: DStream[tuple[K, V]],
        name: str,
        function: Callable[[K, V | None, State[S]], U | None],
        *,
        timeout: Duration | None = None,
        timers: bool = False,
        key_type: type | None = None,
    ) -> DStream[U]:
        """Calls `function(key, value, state)` for each record, and returns the results that are not None.

        A key without records for `timeout` gets a last call without a value, and is removed. `State.set_timer` asks for
        further such calls. With `timers`, each of those gets the batch of its own time, also after downtime.
        """
        call = _functions.with_state(function)
        if _codec.PICKLED:
            call |= {"function": _held.holding(function), "may_hold": True}
        state_type = _states.declared_type(_functions.state_annotation(function))
        results = self._by_key(
            "map_with_state",
            key_type,
            name=name,
            timeout=milliseconds(timeout, "timeout"),
            timers=timers,
            state_type=state_type,
            **call,
        )
        results._node.key_type = None
        return results

    def schema(self, version: int, migrate: Callable[[Any], Any]) -> DStream[T]:
        """Sets the version of this operator's states, which starts at 1, and a function from a state of the version before.

        All states are migrated at the first start. An object whose class has changed arrives with the attributes that were stored.
        Call this once for each version to chain migrations. It also follows a window, and `call_after_commit` for its requests.
        """
        if self._node.input is not None and self._node.input.operator == "call_after_commit":
            self._of(self._node.input)._schema(version, migrate)
            return self
        if self._node.operator == "count_distinct_by_key":
            raise TypeError("count_distinct_by_key does not keep its values, so it cannot migrate them. Give it a new name")
        if self._node.operator != "window":
            self._option("schema")
        self._schema(version, migrate)
        return self

    def initial_state(self, states: Mapping[Any, Any]) -> DStream[T]:
        """Gives keys their states in the first batch of this operator. Later starts ignore it."""
        if self._node.operator == "reduce_by_key_and_window" or "kind" in self._node.arguments:
            raise TypeError("a window has no initial state, and neither has a collection")
        return self._option("initial_state", initial_state=list(states.items()))

    def served(self) -> DStream[T]:
        """Keeps a view of this operator's state, so that reads from `Running.state` never wait for a batch."""
        return self._option("served", served=True)

    def hidden(self) -> DStream[T]:
        """Keeps the keys and values of this operator out of the console and the command line."""
        return self._option("hidden", hidden=True)

    def _option(self, method: str, **arguments: Any) -> DStream[T]:
        if not self._node.has_state:
            raise TypeError(f"{method}() must directly follow an operator with state for each key, such as update_active_by_key")
        self._node.arguments |= arguments
        return self

    # Several processes.

    def shuffle[K, V](self: DStream[tuple[K, V]], name: str, *, key_type: type | None = None) -> DStream[tuple[K, V]]:
        """In a `Cluster`, sends each pair to the task that has its key, through a Kafka topic. Otherwise it does nothing.

        Only `map_values` may stand between it and the operator with state, which takes its `key_type` from here.
        """
        return self._by_key("shuffle", key_type, name=name, merge=self._node.merge)

    def gather(self, name: str) -> DStream[T]:
        """In a `Cluster`, sends all records to the first task, through a Kafka topic. Otherwise it does nothing."""
        return self._then("gather", name=name)

    def per_task(self) -> DStream[T]:
        """In a `Cluster`, accepts that the next operator or output sees only the records of its task."""
        return self._then("per_task")

    def revision(self, number: int) -> DStream[T]:
        """Numbers the function before it. In a `Cluster`, another number counts like another step before or after a shuffle.

        Raise it when the function gives its records another meaning.
        """
        if self._node.step is None:
            raise TypeError("revision() must follow a function of records, such as map or filter")
        self._node.arguments["revision"] = number
        return self

    # Output.

    def sink(
        self, name: str, sink: Sink, *, key: Callable[[T], object] | None = None, value: Callable[[T], object] | None = None
    ) -> None:
        """Writes each batch to a sink, exactly once.

        In the format `text`, a tuple of two is a key and a value. `str` and `bytes` are written as they are, and other values as JSON.
        The functions `key` and `value` choose both from any record.
        """
        # A sink asks its input whether None is a removal.
        (self._of(self._node.input) if self._node.input and self._node.operator == "as_events" else self)._sink(
            name, sink, key, value
        )

    def for_each_batch(self, function: Callable[[list[T], int], object]) -> None:
        """Calls `function(records, batch time in ms)` for each batch. After a crash, it can be called again for a batch."""
        self._then("for_each_batch", function=checked(function, "for_each_batch"))

    def print(self, first: int = 10) -> None:
        """Prints the first records of each batch that has any."""

        def show(records: list[Any], time_ms: int) -> None:
            if records:
                more = [f"... {len(records) - first} more"] if len(records) > first else []
                print(f"-- {datetime.fromtimestamp(time_ms / 1000)} --", *map(repr, records[:first]), *more, sep="\n", flush=True)

        self.for_each_batch(wrapping(print, show))
