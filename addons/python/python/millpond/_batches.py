"""Hands Arrow batches to vectorised functions in the form that they ask for, and checks what they return."""

import contextlib
import enum
import io
import sys
import typing
from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Any

from millpond import _codec, _types

_SCALARS = (bool, int, float, str, bytes, datetime)
_EXACT_BELOW = 2**53


def pyarrow() -> Any:
    try:
        import pyarrow
    except ImportError as error:
        raise ImportError("vectorised functions need pyarrow: pip install pyarrow") from error
    return pyarrow


def shape_of(schema: Any) -> str:
    """Returns what the native module makes of a row."""
    origin = typing.get_origin(schema) or schema
    if _types.is_record(schema):
        return _codec.names_of(schema)
    if origin in (dict, tuple):
        return str(origin.__name__)
    if all(one in _SCALARS for one in _types.without_none(schema)):
        return "value"
    raise TypeError(f"rows can be a dataclass, a NamedTuple, dict, tuple or a type such as int, but not {schema!r}")


def of_arrow(function: Callable[..., Any], schema: Any, *before: Any) -> Callable[[bytes, str | None], bytes]:
    arrow, wanted = pyarrow(), _types.parameter(function, len(before))
    wanted = typing.get_origin(wanted) or wanted
    library = getattr(wanted, "__module__", "").partition(".")[0]

    def convert(rows: Any) -> Any:
        if library == "polars":
            return wanted(arrow.table(rows))
        if library == "pandas":
            return _to_pandas(rows)
        if library == "numpy":
            if rows.num_columns != 1:
                raise TypeError(f"one NumPy array cannot hold the columns {rows.schema.names}. Annotate the parameter as a dict")
            return _to_numpy(rows.column(0))
        if wanted is dict:
            return {name: _to_numpy(column) for name, column in zip(rows.schema.names, rows.columns, strict=True)}
        return arrow.table(rows) if wanted is arrow.Table else rows

    def call(stream: bytes, cls: str | None) -> bytes:
        rows = _as_annotated(arrow.ipc.open_stream(stream).read_next_batch(), cls)
        return fitted(function(*before, convert(rows)), schema, _integers_with_none(rows) if library == "pandas" else ())

    return call


def _integers_with_none(rows: Any) -> list[str]:
    return [name for name in rows.schema.names if rows[name].null_count and _python_type(rows[name].type) is int]


def _to_pandas(rows: Any) -> Any:
    """pandas makes floats of integers with None. Functions rely on NaN, so they get `Int64` only where floats would lose digits."""
    frame = rows.to_pandas()
    for name in _integers_with_none(rows):
        if frame[name].abs().max() >= _EXACT_BELOW:
            frame[name] = sys.modules["pandas"].array(rows[name].to_pylist(), "Int64")
    return frame


def _as_integers(column: Any) -> Any:
    """Returns a column of floats as integers, unless one has a fraction or may have been rounded."""
    with contextlib.suppress(pyarrow().ArrowInvalid):
        if not (abs(column.to_numpy()) >= _EXACT_BELOW).any():
            return column.cast("int64")
    return column


def _with_index(rows: Any, schema: Any) -> Any:
    """Makes columns of the named levels of a pandas index, such as the keys of `groupby`, unless the schema has no room for them."""
    fields = (_codec.fields_of(schema) or ()) if _types.is_record(schema) else ()
    frame = rows.to_frame(rows.name if rows.name in fields and "value" not in fields else "value") if rows.ndim == 1 else rows
    levels = [name for name in rows.index.names if name is not None and name not in frame.columns]
    shape, arguments = shape_of(schema), typing.get_args(schema)
    is_full = shape == "value" or (shape == "tuple" and ... not in arguments and 0 < len(arguments) == len(frame.columns))
    return rows if is_full or not levels else frame.reset_index(levels)


def _as_annotated(rows: Any, class_name: str | None) -> Any:
    """The values of a call do not show the type of a column that has only None, or of floats that are all `int`."""
    arrow, hints = pyarrow(), _types.hints(_codec.find_class(class_name)) if class_name else {}
    of_arrow = {
        bool: "bool",
        int: "int64",
        float: "float64",
        str: "large_string",
        bytes: "large_binary",
        datetime: arrow.timestamp("us", "UTC"),
    }
    for position, column in enumerate(rows.schema):
        allowed, found = _types.without_none(hints.get(column.name)), _python_type(column.type)
        wanted = next((str if isinstance(one, enum.EnumMeta) else one for one in allowed), None)
        if len(allowed) == 1 and wanted in of_arrow and (found is None or (found, wanted) == (int, float)):
            rows = rows.set_column(position, column.name, rows.column(position).cast(of_arrow[wanted]))
    return rows


def _to_numpy(column: Any) -> Any:
    """A missing number would become NaN, which is another value."""
    if column.null_count and _python_type(column.type) in (int, float):
        raise ValueError("a column of numbers has None, which NumPy lacks. Replace it first, or take a Polars or Arrow batch")
    return column.to_numpy(zero_copy_only=False)


def _python_type(of: Any) -> type | None:
    """Returns None for a column of nulls, and `object` for a type that records cannot have."""
    kinds = pyarrow().types
    if kinds.is_dictionary(of):
        return _python_type(of.value_type)
    tests = {
        None: [kinds.is_null],
        bool: [kinds.is_boolean],
        int: [kinds.is_integer],
        float: [kinds.is_floating],
        str: [kinds.is_string, kinds.is_large_string, kinds.is_string_view],
        bytes: [kinds.is_binary, kinds.is_large_binary, kinds.is_binary_view],
        datetime: [kinds.is_timestamp],
    }
    return next((python for python, any_of in tests.items() if any(test(of) for test in any_of)), object)


def _table(rows: Any, schema: Any) -> Any:
    arrow, pandas = pyarrow(), sys.modules.get("pandas")
    if type(rows).__module__.startswith("pandas") and pandas and isinstance(rows, pandas.DataFrame | pandas.Series):
        rows = _with_index(rows, schema)
    library, name = type(rows).__module__.partition(".")[0], type(rows).__name__
    if library == "pandas" and name == "DataFrame":
        return arrow.Table.from_pandas(rows, preserve_index=False)
    if library == "numpy" or name == "Series" or isinstance(rows, arrow.Array | arrow.ChunkedArray):
        return arrow.table({"value": rows.to_arrow() if library == "polars" else rows})
    if isinstance(rows, dict) or hasattr(rows, "__arrow_c_stream__") or hasattr(rows, "__arrow_c_array__"):
        return arrow.table(rows)
    raise TypeError(f"rows must be a table of pyarrow, Polars or pandas, a dict of columns or one column, but they are a {name}")


def fitted(rows: Any, schema: Any, widened: Sequence[str] = ()) -> bytes:
    """Returns the rows as a stream of Arrow IPC with the columns of the schema. Raises TypeError if they do not fit.

    `widened` names the columns of integers that the function may have got as floats.
    """
    table, shape = _table(rows, schema), shape_of(schema)
    found = ", ".join(f"{column.name}: {column.type}" for column in table.schema)
    refusal = f"the columns ({found}) do not fit the schema {_types.describe(schema)}"
    if _types.is_record(schema):
        names, hints = list(_codec.fields_of(schema) or ()), _types.hints(schema)
        if missing := [name for name in names if name not in table.schema.names]:
            raise TypeError(f"{refusal}: `{missing[0]}` is missing")
        table, wanted = table.select(names), [hints.get(name) for name in names]
    else:
        arguments = typing.get_args(schema) if shape == "tuple" else ()
        wanted = (
            [schema] if shape == "value" else [*arguments] if arguments and ... not in arguments else [None] * table.num_columns
        )
    if len(wanted) != table.num_columns:
        raise TypeError(refusal)
    for position, (annotation, column, name) in enumerate(zip(wanted, table.columns, table.schema.names, strict=True)):
        allowed, python = _types.without_none(annotation), _python_type(column.type)
        is_integer = name in widened if annotation in (None, Any) else allowed == [int]
        if widened and is_integer and python is float:
            table = table.set_column(position, name, _as_integers(column))
            python = _python_type(table.column(position).type)
        if annotation in (None, Any):
            continue
        if python is int and allowed == [float]:
            table = table.set_column(position, name, column.cast("float64"))
        elif python is not None and python not in allowed:
            raise TypeError(f"{refusal}: `{name}` has another type")
        if column.null_count and type(None) not in typing.get_args(annotation):
            raise TypeError(f"{refusal}: `{name}` has missing values")
    stream = io.BytesIO()
    with pyarrow().ipc.new_stream(stream, table.schema) as writer:
        writer.write_table(table)
    return stream.getvalue()
