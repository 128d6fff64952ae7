"""What streams on batch time and on event time share: adding nodes, and sinks."""

import base64
import re
from collections.abc import Callable, Mapping
from typing import Any, NoReturn

from millpond import _functions, _millpond
from millpond._names import wrapping
from millpond._plan import Node, Plan, RowType
from millpond.connectors import Sink
from millpond.errors import Failed

_KAFKA_LIMIT_BYTES = 1_000_000
_FROM_PYSPARK = {"foreach_r_d_d": "for_each_batch", "pprint": "print", "save_as_text_files": "sink"}


def refuse_attribute(stream: object, name: str) -> NoReturn:
    """The error has our name for a method of PySpark."""
    ours = re.sub("[A-Z]", lambda letter: f"_{letter[0].lower()}", name)
    ours = _FROM_PYSPARK.get(ours, ours)
    hint = f". Its name is {ours!r}" if hasattr(type(stream), ours) else ""
    raise AttributeError(f"{type(stream).__name__!r} object has no attribute {name!r}{hint}")


def _for_kafka(failed: Failed) -> Failed:
    """JSON has bytes as a list of numbers, which can make a dead letter larger than a broker accepts."""
    if not isinstance(failed.record, bytes) or len(_millpond.json(failed)) <= _KAFKA_LIMIT_BYTES:
        return failed
    return failed._replace(record={"base64": base64.b64encode(failed.record).decode()})


class Stream:
    def __init__(self, plan: Plan, node: Node) -> None:
        self._plan, self._node = plan, node

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {self._node.arguments.get('name', self._node.operator)}>"

    def with_columns[S: Stream](
        self: S, row_type: object, *, key_type: object = None, column_types: Mapping[str, str] | None = None
    ) -> S:
        """Declares the columns that SQL sees: a class with annotations, a dict such as `{"id": int}`, or another annotation.

        It is not needed after a source with a type, or after a `map` whose result is annotated. `key_type` gives a `Table` columns for
        its key. `column_types` are those of a `ParquetSink`, such as `{"sold": "local_timestamp"}`.
        """
        node, declared = self._node, RowType(row_type, key_type, dict(column_types or {}))
        if key_type is not None and node.operator != "to_table":
            raise TypeError("only a Table has a key_type. For pairs, declare a type such as tuple[str, Order]")
        if node.has_declared_columns and node.row_type != declared:
            raise TypeError(f"{self!r} has other columns already. Declare them once, for all of its queries")
        node.row_type, node.has_declared_columns = declared, True
        return self

    def _step(self, kind: str, function: Callable[[Any], Any], *, can_be_split: bool = True) -> Node:
        """Adds a function of one record. A function of values leaves the keys in the engine."""
        before = self._node
        step = _functions.Step(kind, _functions.checked(function, kind), can_be_split and not before.has_event_time)
        key_type = before.key_type if kind in ("map_values", "parse_values") else None
        arguments = {"by_key": key_type is not None}
        return self._plan.add(Node("functions", arguments, before, None, key_type, before.has_event_time, step=step))

    def _schema(self, version: int, migrate: Callable[[Any], Any], argument: str = "migrations") -> None:
        _functions.add_migration(self._node.arguments, version, migrate, argument)

    def _sink(self, name: str, sink: Sink, key: Callable[[Any], Any] | None, value: Callable[[Any], Any] | None) -> None:
        if not isinstance(sink, Sink):
            raise TypeError(f"sink needs a name, and then a sink such as FileSink, but its second argument is {sink!r}")
        if key is not None and sink._arguments["kind"] == "postgres":
            raise TypeError("the rows of a table have no key function. Use PostgresSink(..., upsert=[column])")
        if key is not None and sink._arguments["format"] == "columns":
            raise TypeError("rows with columns have no key function. Return the whole row from value=")
        if sink._arguments.get("fields", ()) is None:
            raise TypeError(f"sink `{name}` needs a row_type, which gives the columns of its table")
        node, is_text = self._node, sink._arguments["format"] == "text"
        if key is not None or (value is not None and is_text):
            key_of = (lambda _: None) if key is None else _functions.checked(key, "sink")
            value_of = (lambda record: record) if value is None else _functions.checked(value, "sink")
            pair = wrapping(value or key_of, lambda record: (key_of(record), value_of(record)))
            node = self._step("map", pair, can_be_split=False)
        elif value is not None:
            node = self._step("map", value, can_be_split=False)
        elif node.arguments.get("errors") and sink._arguments["kind"] == "kafka":
            is_limited = "message.max.bytes" not in (sink._arguments.get("settings") or {})
            node = self._step("map", _for_kafka, can_be_split=False) if is_limited else node
        if check := sink._arguments.get("check"):
            node = Stream(self._plan, node)._step("map", check, can_be_split=False)
        arguments = sink._arguments
        if arguments["kind"] == "postgres" and node.operator == "table_updates" and not node.arguments.get("with_before"):
            arguments = arguments | {"deletes": True}
        options = {"name": name, "sink": arguments, "has_key": key is not None}
        self._plan.add(Node("sink", options, node))
