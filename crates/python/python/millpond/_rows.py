"""Makes records of the rows of CSV. The native module reads numbers and dates, and `_parse` checks the rest as it does for JSON."""

import contextlib
import dataclasses
import typing
from datetime import date, datetime
from decimal import Decimal
from typing import Annotated, Any, NamedTuple

from millpond import _codec, _parse, _types
from millpond.errors import _Malformed

_KINDS: dict[Any, str] = {
    **dict.fromkeys([str, Any, object], "text"),
    **dict.fromkeys([date, datetime], "date"),
    **{int: "int", float: "float", bool: "bool", Decimal: "number"},
}


class Field(NamedTuple):
    """How the native module reads a column."""

    name: str
    kind: str
    takes_none: bool
    has_default: bool
    check: _parse.Parse | None
    """Set if a cell may hold JSON, such as a list or the number of an enum. Raises an exception for a text that does not fit."""


def options_of(annotation: Any) -> list[Any]:
    annotation = _types.unwrapped(annotation)
    origin, arguments = typing.get_origin(annotation), typing.get_args(annotation)
    if origin is Annotated:
        return options_of(arguments[0])
    return [option for one in arguments for option in options_of(one)] if origin in _types.UNIONS else [annotation]


def _field(name: str, annotation: Any, has_default: bool = False) -> Field:
    options = options_of(annotation)
    kinds = {_KINDS.get(typing.get_origin(one) or one, "other") for one in options if one is not type(None)}
    kind = min(kinds) if len(kinds) == 1 else "number" if kinds <= {"int", "float", "number"} else "other"
    check = _parse.Parser(annotation).parse if kind == "other" or len(kinds) > 1 else None
    return Field(name, kind, type(None) in options, has_default, check)


def columns_of(cls: Any) -> dict[str, str]:
    """Returns the name of the column for each field of a class."""
    hints = _types.field_hints(cls)
    names = [*(_codec.fields_of(cls) or ()), *(name for name, one in hints.items() if isinstance(one, dataclasses.InitVar))]
    columns = dict(zip(names, getattr(cls, "__struct_encode_fields__", names), strict=True))
    for name, field in _codec.pydantic_fields(cls).items():
        columns[name] = field.validation_alias if isinstance(field.validation_alias, str) else name
    return columns


def _fields(annotation: Any) -> list[Field]:
    cls, hints = typing.get_origin(annotation) or annotation, _types.field_hints(annotation)
    if _types.is_typed_dict(cls):
        return [_field(name, hint, name not in _types.required_keys(cls)) for name, hint in hints.items()]
    derived = [field.name for field in dataclasses.fields(cls) if not field.init] if dataclasses.is_dataclass(cls) else []
    optional = {*_codec.defaults_of(cls), *derived}
    return [_field(column, hints.get(name, Any), name in optional) for name, column in columns_of(cls).items()]


class Parser(_parse.Parser):
    def __init__(self, annotation: Any) -> None:
        annotation = dict if annotation in (str, object, Any) else _types.unwrapped(annotation)
        super().__init__(annotation)
        cls, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        self._named: dict[str, Field] = {}
        self._parts: list[Field] = []
        self._is_list = cls in (list, tuple)
        if _types.is_record(cls) or _types.is_typed_dict(cls):
            self._named = {field.name: field for field in _fields(annotation)}
        elif self._is_list or cls in _parse.MAPS:
            self._parts = [_field("", one) for one in (arguments if self._is_list else arguments[1:]) or [str] if one is not ...]
        else:
            raise TypeError(f"a row of CSV can be a class with annotations, a dict, a tuple or a list, but not {annotation!r}")

    def arguments(self) -> dict[str, Any]:
        return {"fields": list(self._named.values()), "parts": self._parts, "is_list": self._is_list}

    def parse(self, value: Any) -> Any:
        if type(value) is _Malformed:
            raise ValueError(value.reason)
        if self._is_list:
            last = len(self._parts) - 1
            return self._of_value([self._cell(self._parts[min(place, last)], cell) for place, cell in enumerate(value)])
        return self._of_value({name: self._cell(self._named.get(name) or self._parts[0], cell) for name, cell in value.items()})

    def _cell(self, field: Field, cell: Any) -> Any:
        if type(cell) is not str:
            return cell
        if field.check is not None:
            try:
                field.check(cell)
            except Exception:
                with contextlib.suppress(ValueError):
                    return self._loads(cell)
        return int(cell) if field.kind == "int" else cell
