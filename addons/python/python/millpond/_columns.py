"""Finds the columns of a Parquet file or a table from the annotations of its rows."""

import copy
import enum
import re
import typing
from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Literal
from uuid import UUID

from millpond import _codec, _parse, _rows, _types
from millpond._functions import in_order

Field = tuple[str, str, list[Any]]
"""A name, the kind of its type, and the fields in that."""

_PLAIN: dict[Any, str] = {bool: "bool", int: "int64", float: "float64", bytes: "bytes", bytearray: "bytes", timedelta: "int64"}
_PLAIN |= {str: "text", time: "time", datetime: "timestamp", date: "date", UUID: "uuid"}
_OF_PYDANTIC = {"NaiveDatetime": "local_timestamp", "PastDate": "date", "FutureDate": "date", "EmailStr": "text"}
_OF_PYDANTIC |= dict.fromkeys(["AwareDatetime", "PastDatetime", "FutureDatetime"], "timestamp")
_WITH_TEXT = (str, UUID, Decimal, date, time, datetime)
_STORED = ("bool", "int32", "int64", "float32", "float64", "text", "bytes", "json")
_CONVERTED = re.compile(r"(timestamp|local_timestamp|date|time|uuid)|decimal\((\d\d?), ?(\d\d?)\)")
_DEFAULT_SCALE = 18


class Columns:
    def __init__(self, row_type: Any, declared: Mapping[str, str]) -> None:
        self.converted: list[tuple[str, str, int, int]] = []
        """The path of each column that the sink converts, with its type, precision and scale."""
        self.decimals: dict[tuple[str | None, ...], None] = {}
        """The paths of the decimals. None in a path stands for all values of a list or a dict."""
        self.numbered: list[tuple[str | None, ...]] = []
        """The enums whose columns are integers."""
        self._declared, self._outer = dict(declared), [row_type]
        if not (hints := row_type if isinstance(row_type, Mapping) else _public_hints(row_type)):
            raise TypeError(f"row_type must be a class with annotations, or a dict such as {{'id': int}}, but it is {row_type!r}")
        self.fields = [self._field(name, hint, (name,)) for name, hint in hints.items()]
        if self._declared:
            raise ValueError(f"column_types names {min(self._declared)!r}, but there is no such column")

    def _field(self, name: str, annotation: Any, path: tuple[str | None, ...]) -> Field:
        options = [one for option in _rows.options_of(annotation) for one in _literals(option)]
        present = list(dict.fromkeys(one for one in options if one is not type(None) and not _codec.is_unset(one)))
        only = present[0] if len(present) == 1 else _common(present)
        field = (name, *self._type(only, annotation, path))
        return (name, "optional", [field]) if set(present) != set(options) or only in (Any, object) else field

    def _type(self, one: Any, annotation: Any, path: tuple[str | None, ...]) -> tuple[str, list[Field]]:
        cls, arguments, column = typing.get_origin(one) or one, typing.get_args(one), ".".join(filter(None, path))
        if self._declared.get(column) != "json":
            if cls in _parse.LISTS and len(set(arguments) - {...}) == 1:
                return "list", [self._field("", arguments[0], (*path, None))]
            if cls in _parse.MAPS and len(arguments) == 2 and arguments[0] in (str, int):
                return "map", [("", _PLAIN[arguments[0]], []), self._field("", arguments[1], (*path, None))]
            if one not in self._outer and (hints := _public_hints(one)):
                self._outer.append(one)
                fields = [self._field(name, hint, (*path, name)) for name, hint in hints.items()]
                self._outer.pop()
                return "struct", fields
        kind = self._declared.pop(column, None) or self._leaf(cls, annotation, path)
        if isinstance(cls, enum.EnumMeta) and kind in ("int32", "int64"):
            self.numbered.append(path)
        if kind in _STORED:
            return kind, []
        if not (found := _CONVERTED.fullmatch(kind)):
            known = ", ".join([*_STORED, "timestamp", "local_timestamp", "date", "time", "uuid", "decimal(12, 2)"])
            raise ValueError(f"column_types has {kind!r} for {column}, but the types are: {known}")
        if cls is Decimal:
            self.decimals.setdefault(path)
        self.converted.append((column, found[1] or "decimal", int(found[2] or 0), int(found[3] or 0)))
        return "int64" if cls is int else "text", []

    def _leaf(self, cls: Any, annotation: Any, path: tuple[str | None, ...]) -> str:
        if cls is Decimal:
            limits = getattr(annotation, "__metadata__", ())
            scale = next((one.decimal_places for one in limits if getattr(one, "decimal_places", None) is not None), None)
            digits = next((one.max_digits for one in limits if scale is not None and getattr(one, "max_digits", None)), 38)
            return f"decimal({digits}, {_DEFAULT_SCALE if scale is None else scale})"
        if isinstance(cls, enum.EnumMeta) or _codec.is_text_class(cls):
            return "text"
        if getattr(cls, "__module__", "").startswith("pydantic.") and cls.__name__ in _OF_PYDANTIC:
            return _OF_PYDANTIC[cls.__name__]
        return next((_PLAIN[base] for base in getattr(cls, "__mro__", ()) if base in _PLAIN), "json")

    def with_decimals(self, row: Any) -> Any:
        """Returns a row with a `Decimal` for each `int` among decimals, and values for numbered enums."""
        names = [name for name, *_ in self.fields]
        is_named, is_list = isinstance(row, Mapping) or _codec.fields_of(type(row)), isinstance(row, tuple | list)
        changed = named = row if is_named else dict(zip(names, row if is_list else [row], strict=False))
        for path in self.decimals:
            changed = _changed(changed, path, lambda value: Decimal(value) if type(value) is int else value)
        for path in self.numbered:
            changed = _changed(changed, path, lambda member: getattr(member, "value", member))
        if changed is named:
            return row
        return changed if is_named else (*changed.values(), *row[len(names) :]) if is_list else changed[names[0]]


class SinkColumns(Columns):
    """Those of a sink, which meets tables that exist already."""

    def __init__(self, row_type: Any, declared: Mapping[str, str]) -> None:
        self.enums: list[tuple[str, list[tuple[int, str]]]] = []
        """The path of each `IntEnum`, with the values and names of its members. A column of text gets the names."""
        super().__init__(row_type, declared)

    def _type(self, one: Any, annotation: Any, path: tuple[str | None, ...]) -> tuple[str, list[Field]]:
        column = ".".join(filter(None, path))
        declared, options = self._declared.get(column), _rows.options_of(annotation)
        if _is_int_enum(one) and declared in (None, "text"):
            self.enums.append((column, [(member.value, member.name) for member in one]))
            if self._declared.pop(column, None):
                self.converted.append((column, "text", 0, 0))
            return "int64", []
        if declared is None and one is float and int in options:
            return "number", []
        if declared is None and one is str and any(map(_is_int_enum, options)):
            return "json", []
        return super()._type(one, annotation, path)


def _is_int_enum(cls: Any) -> bool:
    return isinstance(cls, enum.EnumMeta) and issubclass(cls, int) and not issubclass(cls, enum.Flag)


def _common(types: list[Any]) -> Any:
    """Returns the type of a column for a union."""
    if types and all(one in _WITH_TEXT or isinstance(one, enum.EnumMeta) or _codec.is_text_class(one) for one in types):
        return str
    return next((wide for wide in (float, Decimal) if set(types) == {int, wide}), Any)


def _changed(value: Any, path: tuple[str | None, ...], change: _parse.Parse) -> Any:
    """Applies `change` to the parts at a path. Copies only what contains a changed part."""
    if not path or value is None:
        return change(value)
    name, is_map = path[0], isinstance(value, Mapping)
    if name is None:
        parts: dict[Any, Any] = value if is_map else dict(enumerate(in_order(value)))
    else:
        parts = {name: value.get(name) if is_map else getattr(value, name, None)}
    if not (new := {at: made for at, part in parts.items() if (made := _changed(part, path[1:], change)) is not part}):
        return value
    if is_map or name is None:
        return {**value, **new} if is_map else list((parts | new).values())
    if hasattr(value, "_replace"):
        return value._replace(**new)
    _codec.set_fields(value := copy.copy(value), new)
    return value


def _literals(annotation: Any) -> list[Any]:
    return list(map(type, typing.get_args(annotation))) if typing.get_origin(annotation) is Literal else [annotation]


def _public_hints(annotation: Any) -> dict[str, Any]:
    """Returns the annotations of the fields that a sink writes. Those that may be missing take None."""
    cls = typing.get_origin(annotation) or annotation
    if not (_types.is_record(cls) or _types.is_typed_dict(cls)):
        return {}
    hints, union = _types.field_hints(annotation), typing.cast(Any, typing.Optional)
    if _types.is_typed_dict(cls):
        return {
            name: hint if name in _types.required_keys(cls) else union[_types.unwrapped(hint)] for name, hint in hints.items()
        }
    if fields := _codec.pydantic_fields(cls):
        hints = {name: field.rebuild_annotation() for name, field in fields.items() if not field.exclude}
        return {name: union[hint] if getattr(fields[name], "exclude_if", None) else hint for name, hint in hints.items()}
    if missing := [name for name in _codec.fields_of(cls) or () if name not in hints]:
        raise TypeError(f"{cls.__name__}.{missing[0]} needs an annotation whose names its module defines")
    return {name: hints[name] for name in _codec.fields_of(cls) or ()}
