"""Plans how the texts that Postgres sends become rows. The type of a column decides, or else the annotation of its field."""

import dataclasses
import functools
import importlib
import json
import math
import re
import typing
from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, NoReturn
from uuid import UUID

from millpond import _codec, _libraries, _millpond, _parse, _rows, _typed, _types
from millpond._millpond import Plan
from millpond._parse import Parse
from millpond.errors import ConfigurationError, _Document
from millpond.legacy.releases import NEW, Flags

Cell = tuple[str, int, str | None]
"""The name of a column, the id of its type, and its text."""

# The ids of types, each with that of its arrays.
_IDS: dict[type, dict[int, int]] = {
    bool: {16: 1000},
    bytes: {17: 1001},
    int: {20: 1016, 21: 1005, 23: 1007, 26: 1028},
    float: {700: 1021, 701: 1022},
    Decimal: {1700: 1231},
    str: {19: 1003, 25: 1009, 650: 651, 869: 1041, 1042: 1014, 1043: 1015},
    date: {1082: 1182},
    time: {1083: 1183, 1266: 1270},
    datetime: {1114: 1115, 1184: 1185},
    timedelta: {1186: 1187},
    UUID: {2950: 2951},
    _Document: {114: 199, 3802: 3807},
}
_KINDS = {one: (cls, one == pair[1]) for cls, ids in _IDS.items() for pair in ids.items() for one in pair}
_BITS = range(1560, 1564)
_MONEY = 790, 791
_JSONB = 3802
_DOCUMENTS = {one for one, (cls, _) in _KINDS.items() if cls is _Document}
_INEXACT = re.compile(r'^["n]|\d\.\d')


def _interval(text: str) -> timedelta:
    if (parts := _millpond.postgres_interval(text)) is None:
        raise ValueError("months and years have no fixed length")
    return timedelta(seconds=parts[0], microseconds=parts[1] // 1000)


_OF_TEXT: dict[type, Parse] = {
    bool: {"t": True, "f": False}.__getitem__,
    bytes: lambda text: bytes.fromhex(text.split("\\x")[1]),
    date: date.fromisoformat,
    time: time.fromisoformat,
    datetime: datetime.fromisoformat,
    timedelta: _interval,
}


def _array(type_id: int, element: Parse, text: str) -> list[Any]:
    if (parts := _millpond.postgres_elements(type_id, text)) is None:
        raise ValueError("it is not an array")
    parse = functools.partial(_array, type_id, element) if text.endswith("}}") else element
    return [None if part is None else parse(part) for part in parts]


class _Column:
    def __init__(self, annotation: Any, library: str | None, flags: Flags) -> None:
        self._values, self._library, self._is_replay = _typed.Values(annotation, flags), library, flags.is_replay
        self.warnings = [] if library else self._values.warnings
        leaf, self._is_list = _only(annotation), False
        while (typing.get_origin(leaf) or leaf) in _parse.LISTS:
            leaf, self._is_list = _only(next(iter(typing.get_args(leaf)), Any)), True
        cls = typing.get_origin(leaf) or leaf
        self._wanted: Any = _Document if cls in _parse.MAPS or _types.is_record(cls) or _types.is_typed_dict(cls) else cls
        classes = _libraries.reachable(annotation, [])
        self._number: Any = _finite if Decimal not in classes else Decimal if library else _libraries.Number
        self._annotation, self._has_aliases = annotation, any(map(_libraries.aliases_of, classes))

    def plan(self, name: str, type_id: int, is_key: bool) -> Parse:
        """Returns the parser of a column's texts, and of None."""
        # A library checks the whole row, after the validators of the class.
        then = self._values.plan if is_key or not self._library else self._with_aliases if self._has_aliases else None
        if is_key and self._number is _finite and self._wanted is Any and type_id in _IDS[_Document]:
            return Plan.text(functools.partial(json.loads, parse_float=_exact), then)
        if self._wanted is str and not self._is_list:
            return Plan.text(str, then)
        cls, is_array = _KINDS.get(type_id, (self._wanted if self._wanted in _IDS else str, False))
        convert = self._conversion(name, type_id, str if is_array and self._wanted is str else cls)
        if not (is_array or (self._is_list and type_id not in _KINDS)):
            return Plan.text(convert, then)
        one, document = Plan.text(convert), Plan.text(self._conversion(name, type_id, _Document))

        def of_list(text: str | None) -> Any:
            """The ids of users' types do not say whether they are arrays."""
            if text is not None and (is_array or text.endswith("}")):
                value = _array(type_id, one, text)
            else:
                value = (document if text and text.endswith("]") else one)(text)
            return then(value) if then else value

        return of_list

    def _with_aliases(self, value: Any) -> Any:
        return _libraries.with_changes(value, [self._annotation], _libraries.with_aliases)

    def _conversion(self, column: str, type_id: int, cls: type) -> Parse:
        wants_number = self._wanted in (int, float, Decimal)
        if type_id in _MONEY and wants_number and not self._library:
            return _refuse_money
        if type_id in _BITS and wants_number:
            return lambda bits: self._wanted(int(bits, 2))
        if cls is _Document:
            return functools.partial(json.loads, parse_float=self._number)
        if cls is timedelta and self._wanted is timedelta and self._library == "pydantic":
            return functools.partial(self._fixed_duration, column)
        if cls is int and self._wanted is timedelta and not self._library:
            return functools.partial(self._microseconds, column)
        return _within_floats if cls is Decimal and self._wanted is float else _OF_TEXT.get(cls, cls)

    def _fixed_duration(self, column: str, text: str) -> timedelta:
        try:
            return _interval(text)
        except ArithmeticError, ValueError:
            if text.startswith("P"):
                self._refuse_duration(column, "months or years have no fixed length. Annotate the field as str")
            raise

    def _microseconds(self, column: str, text: str) -> timedelta:
        self._refuse_duration(column, "an integer has no unit. Annotate the field as int")
        return timedelta(microseconds=int(text))

    def _refuse_duration(self, column: str, why: str) -> None:
        if not self._is_replay():
            raise ConfigurationError(f"column {column} is no timedelta: {why}, and convert it in a map")


def _refuse_money(_: str) -> NoReturn:
    raise TypeError("money is a text in the locale of the server. Annotate it as str, or make the column a numeric")


def _within_floats(text: str) -> Decimal:
    if (number := Decimal(text)).is_finite():
        _finite(text)
    return number


def _finite(text: str) -> float:
    if math.isinf(number := float(text)):
        raise TypeError("a number is too large for a float. Annotate it as Decimal")
    return number


def _exact(text: str) -> float | Decimal:
    """Two keys must not be rounded to one."""
    return float(text) if Decimal(text) == Decimal(repr(float(text))) else Decimal(text)


def _only(annotation: Any) -> Any:
    options = [one for one in _rows.options_of(annotation) if one is not type(None)]
    return options[0] if len(options) == 1 else Any


class WithDocuments(dict[str, Any]):
    """A row with JSON that its value does not tell exactly, such as `null`, a string or a long fraction. A mirror writes the text."""

    documents: dict[str, tuple[str, str]]
    """By column: the text, and the `repr` of the value that it has given."""

    def with_texts(self) -> dict[str, Any]:
        return self | {name: text for name, (text, made) in self.documents.items() if name in self and repr(self[name]) == made}


def _with_documents(row: dict[str, Any], documents: dict[str, tuple[str, str]]) -> dict[str, Any]:
    if not documents:
        return row
    row = WithDocuments(row)
    row.documents = documents
    return row


class Rows:
    """Converts the columns of a table for one type of rows."""

    def __init__(self, annotation: Any, flags: Flags = NEW) -> None:
        self._class = cls = typing.get_origin(annotation) or annotation
        if not (cls is dict or _types.is_record(cls) or _types.is_typed_dict(cls)):
            raise TypeError(f"a row of a table can be a class with annotations or a dict, but not {annotation!r}")
        _types.describe(cls)  # This registers its classes.
        library, hints = _libraries.library_of(cls), _types.field_hints(annotation)
        self._columns = {column: _Column(hints.get(name, Any), library, flags) for column, name in _fields(cls).items()}
        self._other = _Column([Any, *typing.get_args(annotation)][-1] if cls is dict else Any, None, flags)
        self._keeps_documents = cls is dict and self._other._wanted in (Any, object)
        self._takes_all = cls is dict or getattr(cls, "model_config", {}).get("extra") == "allow"
        self.warnings = [f"column {name}: {warning}" for name, column in self._columns.items() for warning in column.warnings]
        self._plan = functools.cache(self._planned)

    def _planned(self, name: str, type_id: int, is_key: bool) -> Parse | None:
        return self._columns.get(name, self._other).plan(name, type_id, is_key) if is_key or self.takes(name) else None

    def _read(self, cells: list[Cell], is_key: bool) -> dict[str, Any]:
        values = {}
        for name, type_id, text in cells:
            try:
                if plan := self._plan(name, type_id, is_key):
                    values[name] = plan(text)
            except (TypeError, ValueError) as error:
                raise ValueError(f"column {name}: {str(error).replace('the record', 'the value', 1)}") from error
        return values

    def takes(self, column: str) -> bool:
        return self._takes_all or column in self._columns

    def key(self, cells: list[Cell]) -> Any:
        parts = tuple(map(_hashable, self._read(cells, True).values()))
        return parts[0] if len(parts) == 1 else parts or None

    def columns(self, cells: list[Cell]) -> dict[str, Any]:
        values = self._read(cells, False)
        if not self._keeps_documents:
            return values
        inexact = (cell for cell in cells if cell[1] in _DOCUMENTS and (cell[1] != _JSONB or _INEXACT.search(cell[2] or "")))
        return _with_documents(values, {name: (text, repr(values[name])) for name, _, text in inexact if text})

    def fields(self) -> list[str] | None:
        """Returns the columns that it reads, or None for all."""
        return None if self._takes_all else list(self._columns)

    def row(self, cells: list[Cell]) -> Any:
        return _maker(self._class)(self.columns(cells))


def _hashable(value: Any) -> Any:
    return tuple(map(_hashable, value)) if type(value) is list else value


@functools.lru_cache(maxsize=256)
def _fields(cls: Any) -> dict[str, str]:
    """Returns the name of the field for each column."""
    if issubclass(cls, dict):
        return {name: name for name in _types.hints(cls)}
    derived = [field.name for field in dataclasses.fields(cls) if not field.init] if dataclasses.is_dataclass(cls) else []
    columns = {column: name for name, column in _rows.columns_of(cls).items() if name not in derived}
    # An alias is often meant for JSON only.
    return {name: name for name in columns.values()} | columns


@functools.lru_cache(maxsize=256)
def _maker(cls: Any) -> Parse:
    if issubclass(cls, dict):
        return functools.partial(_with_keys, _types.required_keys(cls) if _types.is_typed_dict(cls) else set())
    if (name := _libraries.library_of(cls)) is None:
        return lambda columns: cls(**columns)
    library, aliases = importlib.import_module(name), _rows.columns_of(cls)
    aliases = {name: alias for name, alias in aliases.items() if name not in aliases.values()}
    convert = library.TypeAdapter(cls).validate_python if name == "pydantic" else functools.partial(library.convert, type=cls)

    def make(columns: dict[str, Any]) -> Any:
        with _libraries.hiding_input(cls):
            return convert({aliases.get(name, name): one for name, one in columns.items()}, strict=False)

    return make


def _with_keys(required: set[str], columns: dict[str, Any]) -> dict[str, Any]:
    if missing := required - columns.keys():
        raise TypeError(f"the table has no column {min(missing)}")
    return columns


def patched(old: Any, columns: Mapping[str, Any], omitted: list[str]) -> Any:
    """Returns a row with new columns, and with its old values for the omitted ones. The native module calls it."""
    cls: Any = dict if isinstance(old, dict) else type(old)
    names = {column: _fields(cls).get(column, column) for column in omitted}
    try:
        if isinstance(old, dict):
            values = {**columns, **{column: old[column] for column in omitted}}
            documents = {name: one for name, one in getattr(old, "documents", {}).items() if name in omitted}
            documents |= getattr(columns, "documents", {})
            return _with_documents({column: None for column in old if column in values} | values, documents)
        kept = {column: getattr(old, name) for column, name in names.items()}
    except (AttributeError, KeyError) as error:
        advice = "Set REPLICA IDENTITY FULL, and copy the table again"
        raise ValueError(f"Postgres has omitted {', '.join(omitted)}, but the stored row lacks a value. {advice}") from error
    row = _maker(cls)({**columns, **_as_input(cls, kept)})
    # A validator must not change a value twice.
    twice = {column: getattr(row, name) for column, name in names.items()}
    if any(map(_may_differ, twice.values(), kept.values(), strict=False)):
        again, from_columns = _maker(cls)({**columns, **_as_input(cls, twice)}), set(map(_fields(cls).get, columns))
        for name in _codec.fields_of(cls) or ():
            other = again if name in from_columns else old
            if name not in names.values() and _may_differ(getattr(row, name, None), getattr(other, name, None)):
                raise ValueError(
                    f"{cls.__name__}.{name} may depend on a value that Postgres has omitted, and that its class has changed. "
                    "Make it a property, or set REPLICA IDENTITY FULL and copy the table again"
                )
    is_struct = _libraries.library_of(cls) == "msgspec"
    force = importlib.import_module("msgspec.structs").force_setattr if is_struct else object.__setattr__
    for column, name in names.items():
        if name in (_codec.fields_of(cls) or ()) and getattr(row, name) is not kept[column]:
            force(row, name, kept[column])
    return row


def parses_json(cls: Any, column: str) -> bool:
    field = _codec.pydantic_fields(cls).get(_fields(cls).get(column, column))
    return field is not None and re.search(r"\bJson\b", repr(field.rebuild_annotation())) is not None


def _as_input(cls: Any, values: dict[str, Any]) -> dict[str, Any]:
    """A field of pydantic's type `Json` takes only text."""
    return {
        column: importlib.import_module("pydantic_core").to_json(one) if parses_json(cls, column) else one
        for column, one in values.items()
    }


def _may_differ(one: Any, other: Any) -> bool:
    """Comparisons fail for NaN and for numpy's arrays."""
    return one is not other and (one == other) is not True and repr(one) != repr(other)
