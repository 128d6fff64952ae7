"""Finds the columns that SQL sees in the records of a stream or a table."""

import enum
import functools
import typing
from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from millpond import _codec, _columns, _millpond, _rows, _types
from millpond._columns import Field
from millpond._plan import Node, RowType

_KEEP_RECORDS = ("window", "repartition", "gather", "per_task", "into_stream", "shuffle", "named", "union", "as_events")


def elements_of(annotation: Any) -> tuple[Any, ...]:
    """Returns the annotations in a tuple of a fixed length."""
    arguments = typing.get_args(annotation)
    return arguments if typing.get_origin(annotation) is tuple and ... not in arguments else ()


def hints_of(annotation: Any) -> Mapping[str, Any]:
    return annotation if isinstance(annotation, Mapping) else _columns._public_hints(annotation)


class Columns(_columns.Columns):
    """Those of a Parquet file, but with decimals of any scale, durations, tuples, and the values of enums."""

    def __init__(self, declared: Mapping[str, str]) -> None:
        self.converted, self.decimals, self.numbered = [], {}, []
        self._declared, self._outer = dict(declared), []
        self.columns: list[tuple[str, list[int]]] = []
        """The name of each column, and the way to it through the structs of a record."""

    def record(self, annotation: Any, way: list[int], name: str, prefix: str | None) -> Field:
        """Adds the columns of a record. `name` is for a plain value, and `prefix` for the numbered elements of a tuple."""
        annotation = _types.unwrapped(annotation)
        if prefix is not None and (elements := elements_of(annotation)):
            return "", "struct", [self.record(one, [*way, at], f"{prefix}_{at + 1}", None) for at, one in enumerate(elements)]
        if hints := hints_of(annotation):
            self.columns += [(field, [*way, at]) for at, field in enumerate(hints)]
            return "", "struct", [self._field(field, hint, (field,)) for field, hint in hints.items()]
        self.columns.append((name, way))
        return self._field(name, annotation, (name,))

    def _type(self, one: Any, annotation: Any, path: tuple[str | None, ...]) -> tuple[str, list[Field]]:
        declared = self._declared.get(".".join(filter(None, path)))
        if declared is None and (elements := elements_of(one)):
            return "struct", [self._field(f"_{at}", part, (*path, f"_{at}")) for at, part in enumerate(elements, 1)]
        if declared is None and isinstance(one, type) and not typing.get_origin(one) and issubclass(one, Decimal | timedelta):
            return "decimal" if issubclass(one, Decimal) else "duration", []
        known = len(self.converted)
        kind, parts = super()._type(one, annotation, path)
        if parts:
            return kind, parts
        for _, kind, precision, scale in self.converted[known:]:
            if kind == "decimal" and not max(scale, 1) <= precision <= 38:
                raise ValueError(f"column_types has {declared!r}, but a decimal has 1 to 38 digits, including its places")
            return f"decimal({precision}, {scale})" if kind == "decimal" else kind, []
        if declared is None and isinstance(one, enum.EnumMeta) and issubclass(one, int | enum.Flag):
            kind = "int64"
        return kind, _members(annotation, int if kind.startswith("int") else str)


class _InputColumns(Columns):
    """A row that was stored before its class got a field has the default of that field."""

    def record(self, annotation: Any, way: list[int], name: str, prefix: str | None) -> Field:
        own, kind, fields = super().record(annotation, way, name, prefix)
        return own, kind, _with_defaults(_types.unwrapped(annotation), fields) if kind == "struct" else fields

    def _type(self, one: Any, annotation: Any, path: tuple[str | None, ...]) -> tuple[str, list[Field]]:
        kind, fields = super()._type(one, annotation, path)
        return kind, _with_defaults(one, fields) if kind == "struct" else fields


def _with_defaults(cls: Any, fields: list[Field]) -> list[Field]:
    """Only constants count, because a factory could give a row another value when it leaves a view."""
    if not isinstance(cls, type) or typing.get_origin(cls) or not _codec.fields_of(cls):
        return fields
    constants = (str, int, float, bytes, Decimal, enum.Enum, date, time, timedelta, UUID)
    defaults: dict[str, Field] = {
        name: (_millpond.encode(one.default).decode("latin-1"), "", [])
        for name, one in _types.parameters(cls).items()
        if isinstance(one.default, constants) and not _codec.is_unset(type(one.default))
    }
    return [(one[0], "default", [one, defaults[one[0]]]) if one[0] in defaults else one for one in fields]


def _members(annotation: Any, cls: type) -> list[Field]:
    """Returns the name and the value of each member of an enum, if the value has this class."""
    options = [one for option in _rows.options_of(annotation) for one in _columns._literals(option)]
    enums: list[Any] = [one for one in options if isinstance(one, enum.EnumMeta)]
    members = [pair for one in enums for pair in one.__members__.items()]
    texts = {(name, str(one.value) if isinstance(one.value, cls) else name) for name, one in members}
    if len(dict(texts)) < len(texts):
        raise TypeError(f"the enums of {_types.describe(annotation)} have members of the same name. Convert them to str")
    return [(name, text, []) for name, text in sorted(texts)]


def row_type_of(node: Node) -> RowType | None:
    """Follows a stream back to a declaration, through the operators that keep its records."""
    if node.row_type is not None or node.input is None:
        return node.row_type
    if node.pairs is not None:
        return _table_of(node.pairs)
    if node.step is not None and node.step.kind == "map":
        function = node.step.function
        result = function if isinstance(function, type) else _types.hints(function).get("return")
        return None if result is None else RowType(result)
    if node.operator == "event_time":
        return row_type_of(node.input.input or node.input)
    is_filter = node.operator == "functions" and (node.step is None or node.step.kind == "filter")
    if not (is_filter or node.operator in _KEEP_RECORDS or node.arguments.get("errors") is False):
        return None
    found = row_type_of(node.input)
    return found if node.other is None or row_type_of(node.other) == found else None


def _table_of(pairs: Node) -> RowType | None:
    """Returns the annotations of the rows and the keys that `to_table` gets."""
    if pairs.keyed_by is not None and pairs.input is not None:
        rows = row_type_of(pairs.input)
        return rows and rows._replace(key=_types.hints(pairs.keyed_by).get("return"))
    found = row_type_of(pairs)
    if found is None or len(parts := elements_of(found.row)) != 2:
        return None
    options = [option for option in _rows.options_of(parts[1]) if option is not type(None)]
    return RowType(options[0] if len(options) == 1 else parts[1], parts[0])


def table(name: str, row_type: RowType | None, *, has_keys: bool = False) -> dict[str, Any]:
    """Returns what the native module must know about an input. With `has_keys`, a record is a pair of a key and a row."""
    if row_type is None or (typing.get_origin(row_type.row) or row_type.row) in (dict, object, Any) or row_type.row is tuple:
        raise TypeError(
            f"SQL needs the columns of `{name}`. Declare them with .with_columns(YourClass) or .with_columns({{'id': int}})"
        )
    found, key, found_by = _InputColumns(row_type.column_types), None, None
    record = found.record(row_type.row, [1] if has_keys else [], "value", "")
    columns, found.columns = found.columns, []
    names = [column for column, _ in columns]
    if twice := [column for column in names if names.count(column) > 1]:
        raise TypeError(f"`{name}` has two columns named {twice[0]!r}. Map its records to a class with a field for each")
    if has_keys:
        of_key: Field = ("", "unread", []) if row_type.key is None else found.record(row_type.key, [0], "key", "key")
        shown = [column for column in found.columns if column[0] not in names]
        record, columns = ("", "struct", [of_key, record]), shown + columns
        key = list(range(len(shown))) if shown and shown == found.columns and _stays_unique(row_type) else None
        found_by = [[name for name, _ in columns].index(name) for name, _ in found.columns] or None
    if found._declared:
        raise ValueError(f"column_types names {min(found._declared)!r}, but `{name}` has no such column")
    # Only the rows of a table are read twice.
    readings = [
        (at, what, value)
        for at, (column, way) in enumerate(columns if has_keys else [])
        for what, value in _readings(functools.reduce(lambda outer, at: outer[2][at], way, record), f"{name}.{column}").items()
    ]
    return {"table": name, "record": record, "columns": columns, "key": key, "found_by": found_by, "readings": readings}


def _readings(field: Field, path: str) -> dict[str, str]:
    """Returns what the classes add to a stored value: defaults, and the values of the members of enums."""
    _, kind, inner = field
    if kind in ("optional", "default"):
        return _readings(inner[0], path) | {f"the default of `{path}`": inner[1][0] if kind == "default" else ""}
    if kind in ("struct", "list", "map"):
        return dict(pair for part in inner for pair in _readings(part, f"{path}.{part[0]}".rstrip(".")).items())
    return {f"the value of {member} in `{path}`": value for member, value, _ in inner}


def _stays_unique(row_type: RowType) -> bool:
    """Keys of other types can differ although their columns are equal, such as one moment in two zones."""
    hints = hints_of(row_type.key)
    is_converted = any(name in hints or name.startswith("key") for name in row_type.column_types)
    parts = hints.values() or elements_of(row_type.key) or [row_type.key]
    return (
        not is_converted and not isinstance(row_type.key, Mapping) and all(one in (str, int, bytes, UUID, date) for one in parts)
    )


def parameter(number: int, value: object) -> dict[str, Any]:
    if isinstance(value, enum.Enum) and not isinstance(value, enum.Flag):
        if isinstance(value, str) and value != value.name:
            raise TypeError(
                f"parameter ${number} is both a member and a text, and state has the names of members. Pass its .name for a column "
                "of that Enum, or its .value for a column of text"
            )
        value = value.name
    is_local = isinstance(value, datetime) and value.tzinfo is None
    field = Columns({"": "local_timestamp"} if is_local else {})._field("", type(value), ())
    if field[1] in ("json", "struct"):
        raise TypeError(f"parameter ${number} must be a number, a text, a time or another plain value, but it is {value!r:.100}")
    record = ("", "unread", []) if value is None else field
    return {"table": f"${number}", "record": record, "columns": [("value", [])], "value": _millpond.encode(value)}
