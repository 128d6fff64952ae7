"""Adds the node of a query to a pipeline."""

import functools
from collections.abc import Mapping
from typing import Any

from millpond import _millpond, _sql_input, _sql_output
from millpond._plan import Node, Plan, RowType
from millpond._stream import Stream
from millpond.connectors import FileTable
from millpond.errors import ConfigurationError


def require() -> None:
    if not hasattr(_millpond, "StateTables"):
        raise ConfigurationError(
            "this wheel of Millpond was built without SQL. Run `make wheel FEATURES=sql` in a clone and install that wheel, "
            "or run `pip install --force-reinstall --no-cache-dir --config-settings features=sql git+URL`"
        )


def label(query: str) -> str:
    if not isinstance(query, str):
        raise TypeError(f"a query must be a str, but it is {query!r}")
    return f"query `{' '.join(query.split()):.200}`"


def node_of(plan: Plan, query: str, row_type: Any, streams: Mapping[str, Stream], view: str | None = None) -> Node:
    require()
    of_query = label(query)
    bind = functools.partial(_sql_output.bind, of_query if view is None else f"view `{view}`", row_type)
    node = Node("sql", {"query": query, "view": view, "bind": bind, "streams": []}, row_type=RowType(row_type))
    for name, stream in streams.items():
        if stream._plan is not plan:
            raise ConfigurationError(f"`{name}` is a stream of another application")
        read = stream._node
        declared = _sql_input.row_type_of(read)
        table = _sql_input.table(name, declared, has_keys=read.operator == "to_table")
        bind_key = functools.partial(_sql_output.bind, f"the key of `{name}`", declared and declared.key)
        node.arguments["streams"].append(table | {"bind_key": bind_key})
        for route in read.routes:
            read = Stream(plan, read)._step("filter", route.check_output, can_be_split=False)
        node.more.append(read)
    return node


def on_each_batch(batch: Stream, query: str, row_type: Any, others: Mapping[str, object], **options: object) -> Node:
    if "batch" in others:
        raise ValueError("`batch` is the name of this stream. Give the other table another one")
    streams = {name: one for name, one in others.items() if isinstance(one, Stream) and one._node.operator != "to_table"}
    node = node_of(batch._plan, query, row_type, {"batch": batch, **streams})
    node.arguments |= options | {"data_sets": [_data_set(name, one) for name, one in others.items() if name not in streams]}
    return batch._plan.add(node)


def _data_set(name: str, given: object) -> dict[str, Any]:
    if isinstance(given, FileTable):
        return given._arguments | {"table": name}
    if not isinstance(given, list) or len(classes := set(map(type, given))) != 1 or classes & {dict, tuple}:
        raise TypeError(
            f"`{name}` must be a stream, a FileTable, or a list of one or more objects of one annotated class, but it is "
            f"{given!r:.100}. To read a Table, make a view with StreamingContext.sql"
        )
    return _sql_input.table(name, RowType(classes.pop())) | {"records": _millpond.encode(given)}
