"""Makes records of the rows of CSV. The native module reads numbers and dates, and `_parse` checks the rest as it does for JSON."""

import contextlib
import dataclasses
import enum
import functools
import json
import operator
import re
import sys
import typing
from datetime import date, datetime, time
from decimal import Decimal
from typing import Annotated, Any, NamedTuple

from millpond import _codec, _libraries, _parse, _types
from millpond.errors import _Cells, _Malformed
from millpond.legacy.releases import Flags

_KINDS: dict[Any, str] = {
    **dict.fromkeys([str, Any, object], "text"),
    **dict.fromkeys([date, datetime], "date"),
    **{int: "int", float: "float", bool: "bool", Decimal: "number"},
}
_PLAIN = (str, int, float, bool, Decimal, date, datetime, time, type(None))
_TRUTHS = dict.fromkeys(["true", "t", "yes", "y"], "true") | dict.fromkeys(["false", "f", "no", "n"], "false")
_CLOCK = r"\d\d(:?\d\d(:?\d\d([.,]\d+)?)?)? ?([Zz]|[+-]\d\d(:?\d\d){0,2})?(\[.+\])?"
_ISO_TIME = re.compile(f"T?{_CLOCK}")
_ISO_DATE = re.compile(rf"\d{{4}}-?(\d\d-?\d\d|W\d\d(-?\d)?)([Tt _]{_CLOCK})?")
# pydantic reads seconds and milliseconds since 1970. Other lengths are more likely digits of a date.
_EPOCH = re.compile(r"(\d{9,10}|\d{13})(\.\d+)?")
# For the readings of a cell as a number and as a date: what they become, and texts that such a field takes.
_READINGS: list[tuple[Any, list[str]]] = [((int, float, Decimal), ["1"]), (date, ["2000-01-01", "2000-01-01T00:00:00"])]


class Field(NamedTuple):
    """How the native module reads a column."""

    name: str
    kind: str
    takes_none: bool
    has_default: bool
    check: _parse.Parse | None
    """Set if a cell may hold JSON, such as a list or the number of an enum. Raises an exception for a text that does not fit."""
    owner: int = 0
    """The same for all names of one field."""
    has_hook: bool = False
    """Whether a validator gets the cell before its type does."""
    plain_options: tuple[Any, ...] = ()
    """Its types, if none of them has parts or code of the program."""
    choices: tuple[str, ...] = ()
    """The texts of its members and literals, which need no `check`."""


def options_of(annotation: Any) -> list[Any]:
    annotation = _types.unwrapped(annotation)
    origin, arguments = typing.get_origin(annotation), typing.get_args(annotation)
    if origin is Annotated:
        return options_of(arguments[0])
    return [option for one in arguments for option in options_of(one)] if origin is typing.Union else [annotation]


def _field(name: str, annotation: Any, has_default: bool = False) -> Field:
    options = options_of(annotation)
    kinds = {_KINDS.get(typing.get_origin(one) or one, "other") for one in options if one is not type(None)}
    kind = min(kinds) if len(kinds) == 1 else "number" if kinds <= {"int", "float", "number"} else "other"
    check = _parse.Parser(annotation).parse if kind == "other" or len(kinds) > 1 else None
    kind = "day" if kind == "date" and datetime not in options else kind
    is_plain = all(one in _PLAIN or typing.get_origin(one) is typing.Literal for one in options)
    field = Field(name, kind, type(None) in options, has_default, check, plain_options=tuple(options) if is_plain else ())
    return field._replace(choices=_choices(options))


def _choices(options: list[Any]) -> tuple[str, ...]:
    only, *others = [one for one in options if one is not type(None)] or [None]
    if isinstance(only, enum.EnumMeta):
        texts = [member.value for member in typing.cast(type[enum.Enum], only)]
    else:
        texts = list(typing.get_args(only)) if typing.get_origin(only) is typing.Literal else []
    return () if others else tuple(text for text in texts if type(text) is str)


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
        required = _types.required_keys(cls)
        return [_field(name, hints[name], name not in required)._replace(owner=owner) for owner, name in enumerate(hints)]
    derived = [field.name for field in dataclasses.fields(cls) if not field.init] if dataclasses.is_dataclass(cls) else []
    optional = {*_codec.defaults_of(cls), *derived}
    fields = []
    for owner, (name, column) in enumerate(columns_of(cls).items()):
        names = _accepted_names(cls, name) or [column]
        field = _field(column, hints.get(name, Any), name in optional or len(names) > 1)
        fields += [field._replace(name=one, owner=owner, has_hook=_has_hook(cls, name)) for one in names]
    return fields


def _accepted_names(cls: Any, name: str) -> list[str]:
    """Returns all names under which pydantic takes a field that has aliases."""
    if (alias := getattr(_codec.pydantic_fields(cls).get(name), "validation_alias", None)) is None:
        return []
    paths = [getattr(one, "path", [one]) for one in getattr(alias, "choices", [alias])]
    own = [name] if _libraries.reads_names(cls) else []
    return list(dict.fromkeys([path[0] for path in paths if len(path) == 1] + own))


def _has_hook(cls: Any, name: str) -> bool:
    if (decorators := getattr(cls, "__pydantic_decorators__", None)) is None:
        return False
    hooks = [one.info for one in (*decorators.field_validators.values(), *decorators.model_validators.values())]
    marks = {type(one).__name__ for one in getattr(_codec.pydantic_fields(cls).get(name), "metadata", ())}
    is_decorated = any(one.mode != "after" and {name, "*"} & {*getattr(one, "fields", "*")} for one in hooks)
    return is_decorated or bool(marks & {"BeforeValidator", "WrapValidator", "PlainValidator"})


class Parser(_parse.Parser):
    def __init__(self, annotation: Any, flags: Flags) -> None:
        annotation = dict if annotation in (str, object, Any) else _types.unwrapped(annotation)
        super().__init__(annotation, flags=flags)
        cls, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        self._named: dict[str, Field] = {}
        self._parts: list[Field] = []
        self._is_list = cls in (list, tuple)
        self._is_pydantic = _libraries.library_of(cls) == "pydantic"
        if _types.is_record(cls) or _types.is_typed_dict(cls):
            self._named = {field.name: field for field in _fields(annotation)}
        elif self._is_list or cls in _parse.MAPS:
            self._parts = [_field("", one) for one in (arguments if self._is_list else arguments[1:]) or [str] if one is not ...]
        else:
            raise TypeError(f"a row of CSV can be a class with annotations, a dict, a tuple or a list, but not {annotation!r}")
        self._converters: dict[str, _parse.Parse] = {
            name: sys.modules["pydantic"].TypeAdapter(functools.reduce(operator.or_, field.plain_options)).validate_json
            for name, field in self._named.items()
            if self._is_pydantic and field.check and field.plain_options
        }

    def arguments(self) -> dict[str, Any]:
        return {"fields": list(self._named.values()), "parts": self._parts, "is_list": self._is_list}

    def parse(self, value: Any) -> Any:
        """Gets only the rows that the plan cannot read as they are."""
        if type(value) is _Malformed:
            raise ValueError(value.reason)
        value = value.row if type(value) is _Cells else value
        if self._is_list:
            last = len(self._parts) - 1
            return self._of_value([self._cell(self._parts[min(place, last)], cell) for place, cell in enumerate(value)])
        return self._of_value({name: self._cell(self._named.get(name) or self._parts[0], cell) for name, cell in value.items()})

    def _cell(self, field: Field, cell: Any) -> Any:
        if type(cell) is tuple and len(cell) == 1:
            return self._tried(field, cell[0])[0] if field.check else cell[0]
        if type(cell) is tuple:
            cell = self._reading(field, *cell)
        if type(cell) is not str or field.kind == "text":
            return cell
        if field.check is not None:
            return self._checked(field, cell)
        if field.kind in ("date", "day"):
            return self._strict(field, cell, False)
        return int(cell) if field.kind == "int" and cell.lstrip("+-").isdecimal() else cell

    def _checked(self, field: Field, text: str) -> Any:
        value, made = self._tried(field, text)
        is_judged = not field.has_hook
        # pydantic converts what no other parser would: digits to a time, and `true` to a number.
        if is_judged and field.name in self._converters and made in (None, text):
            with contextlib.suppress(ValueError):
                made = self._converters[field.name](json.dumps(value, default=str))
            value = text if type(value) is bool else value
        if isinstance(made, date | time):
            return self._strict(field, value, isinstance(made, time))
        if is_judged and "_" in text and type(made) in (int, float, Decimal) and field.kind == "other":
            raise ValueError(f"column `{field.name}`: a number has no underscores")
        return value

    def _tried(self, field: Field, text: str) -> tuple[Any, Any]:
        """Returns a text, or else its JSON, with what the field makes of that. This is None if it fits neither."""
        value: Any = text
        if isinstance(result := _parse.attempt(field.check or str, text), Exception):
            with contextlib.suppress(ValueError):
                result = _parse.attempt(field.check or str, value := self._loads(_TRUTHS.get(text.lower(), text)))
        made = None if isinstance(result, Exception) else result[0]
        # An `Enum` of numbers would take True for 1.
        return (text, None) if type(value) is bool and made is not value and text not in ("true", "false") else (value, made)

    def _reading(self, field: Field, text: str, *readings: tuple[str | None, str | None]) -> str:
        """Returns a cell as the settings read it, if its field makes a number or a date of it."""
        for (read, error), (classes, samples) in zip(readings, _READINGS, strict=True):
            tries = samples if read is None else [] if read == text else [read]
            if any(isinstance(self._tried(field, one)[1], classes) for one in tries):
                if error is not None and self._tried(field, text)[1] == text:
                    return text
                if read is None:
                    raise ValueError(error)
                return read
        return text

    def _strict(self, field: Field, text: Any, is_time: bool) -> Any:
        """`fromisoformat` takes any character for the T, and a fraction of any unit for one of seconds."""
        is_iso = type(text) is str and (_ISO_TIME if is_time else _ISO_DATE).fullmatch(text)
        if (is_iso and (is_time or not text.isdecimal())) or field.has_hook:
            return text
        if is_iso:
            return f"{text[:4]}-{text[4:6]}-{text[6:]}"
        if self._is_pydantic and not is_time and _EPOCH.fullmatch(str(text)):
            return text
        advice = "Read it as str" if is_time else "Set `date_format`"
        raise ValueError(f"column `{field.name}`: it is no date or time of a known form. {advice}")
