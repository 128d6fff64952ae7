"""Turns the changes of a table into the records of a sink that keeps a copy of it."""

from __future__ import annotations

import copy
from collections import Counter
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from millpond import _codec
from millpond._plan import Node
from millpond._postgres import WithDocuments
from millpond.connectors import Sink

if TYPE_CHECKING:
    from millpond.streams import DStream


def add(changes: DStream[tuple[Any, tuple[Any, bool]]], name: str, sink: Sink, shared: bool) -> None:
    """Each change has a row, and whether that was removed."""
    arguments: dict[str, Any] = getattr(sink, "_arguments", {}) | {"shared": shared}
    if arguments.get("kind") == "kafka":
        sink = copy.copy(sink)
        sink._arguments = arguments | {"is_copy": True}
        return changes.sink(name, sink, key=lambda one: one[0], value=lambda one: None if one[1][1] else one[1][0])
    if arguments.get("kind") not in ("postgres", "delta", "iceberg"):
        raise TypeError(
            f"mirror needs a name and a PostgresSink, KafkaSink, DeltaSink or IcebergSink. For {sink!r}, write updates()"
        )
    if arguments.get("fields", ()) is None:
        raise TypeError(f"mirror `{name}` needs a sink with a row_type, which gives the columns of its table")
    if arguments["kind"] != "postgres" and not arguments["upsert"]:
        raise ValueError(f"mirror `{name}` needs the columns for the key of a row. Name them in upsert=")
    check = arguments.get("check") or (lambda row: row)

    def record(change: tuple[Any, tuple[Any, bool]]) -> tuple[Any, bool | None]:
        key, (row, is_removed) = change
        if type(row) is WithDocuments and arguments["kind"] == "postgres" and not arguments["json_values"]:
            row = row.with_texts()
        written = (key, row) if arguments["kind"] == "postgres" else check(_with_key(key, row, arguments))
        return written, None if is_removed else True

    records = changes._step("map", record, can_be_split=False)
    options = {"name": name, "sink": arguments | {"mirror": True}}
    changes._plan.add(Node("sink", options, records))


def shown(record: tuple[Any, bool | None], sink: dict[str, Any]) -> tuple[Any, Any]:
    """Returns the key and the row or None, for a test."""
    written, exists = record
    if sink["kind"] != "postgres":
        key = tuple((_fields(written) or {})[column] for column in sink["upsert"])
        written = key if len(key) > 1 else key[0], written
    return written[0], exists and written[1]


def _fields(row: Any) -> Mapping[str, Any] | None:
    return row if isinstance(row, Mapping) else {name: getattr(row, name) for name in _codec.fields_of(type(row)) or ()} or None


def _with_key(key: Any, row: Any, sink: dict[str, Any]) -> Any:
    fields = _fields(row)
    if fields is not None and all(column in fields for column in sink["upsert"]):
        whole = fields
    else:
        others = [name for name, *_ in sink["fields"] if name not in sink["upsert"]]
        row = whole = {**_in_columns("key", key, sink["upsert"]), **(fields or _in_columns("row", row, others))}
    ours, theirs = _plain(key), _plain(tuple(whole[column] for column in sink["upsert"]))
    if Counter(ours) != Counter(theirs) and Counter(map(str, ours)) != Counter(map(str, theirs)):
        raise ValueError(f"a key differs from the fields {sink['upsert']} of its row. Give the table that key with key_by")
    return row


def _plain(value: Any) -> list[Any]:
    parts = fields.values() if (fields := _fields(value)) else value if isinstance(value, tuple | list) else None
    return [value] if parts is None else [one for part in parts for one in _plain(part)]


def _in_columns(what: str, value: Any, columns: list[str]) -> dict[str, Any]:
    """Fields have their own names, and the other parts of tuples fill the remaining columns from the left."""
    named: dict[str, Any] = {}
    plain, waiting = [], [value]
    while waiting:
        part = waiting.pop()
        if (fields := _fields(part)) and fields.keys() <= set(columns):
            if twice := sorted(name for name, one in fields.items() if named.get(name, one) != one):
                raise ValueError(f"a {what} has two values for the columns {twice}. Shape it with map of the table")
            named |= fields
        elif isinstance(part, tuple) and len(columns) > 1:
            waiting += reversed(part)
        else:
            plain.append(part)
    if len(free := [name for name in columns if name not in named]) != len(plain):
        raise ValueError(f"a {what} has {len(plain)} values for the columns {free}. Shape it with map or key_by of the table")
    return named | dict(zip(free, plain, strict=True))
