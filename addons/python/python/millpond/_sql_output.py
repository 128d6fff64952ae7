"""Makes the user's records of the rows of a result. The types of the columns are checked before the first row."""

import enum
import operator
import typing
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

from millpond import _codec, _objects, _parse, _rows, _types
from millpond._columns import Field
from millpond._parse import Parse
from millpond._sql_input import Columns, elements_of, hints_of
from millpond.errors import _Document

_NESTED = ("struct", "list", "map")


def _same(value: Any) -> Any:
    return value


# By the kind of a column and that of an annotation.
_CONVERSIONS: dict[tuple[str, str], Parse] = {
    **{(found, "float64"): float for found in ("int64", "decimal", "whole_decimal")},
    **{(found, "decimal"): Decimal for found in ("int64", "whole_decimal")},
    **{(found, "uuid"): UUID for found in ("text", "uuid")},
    ("whole_decimal", "int64"): int,
    ("uuid", "text"): _same,
    ("local_timestamp", "timestamp"): _same,
    ("date", "timestamp"): lambda day: datetime.combine(day, time(), UTC),
}


def _kind_of(annotation: Any) -> str:
    _, kind, parts = Columns({})._field("", annotation, ())
    return str(parts[0][1] if kind == "optional" else kind)


def _plain(column: Field) -> Parse:
    """Returns what makes a value without an annotation."""
    _, kind, parts = column
    if kind != "uuid" and kind not in _NESTED:
        return _same
    make = UUID if kind == "uuid" else _Row(parts, dict).make if kind == "struct" else _collection([_plain(one) for one in parts])
    return lambda value: None if value is None else make(value)


def _collection(parts: list[Parse]) -> Parse:
    if len(parts) == 1:
        return lambda elements: list(map(parts[0], elements))
    return lambda entries: {parts[0](key): parts[1](value) for key, value in entries}


def _filler(column: Field, annotation: Any) -> Parse:
    name, kind, _ = column
    options = _rows.options_of(annotation)
    if Any in options or object in options:
        if kind == "text":
            raise TypeError(f"column `{name}` may be a text or JSON. Annotate it as str, or with the types in the JSON")
        return _plain(column)
    is_optional, present = type(None) in options, [one for one in options if one is not type(None)]
    make = _same if kind == "null" and is_optional else _present(column, present[0] if len(present) == 1 else annotation)

    def fill(value: Any) -> Any:
        if value is None and not is_optional:
            raise ValueError(f"column `{name}` is null. Use coalesce, or add `| None` to its annotation")
        return None if value is None else make(value)

    return fill


def _present(column: Field, annotation: Any) -> Parse:
    (name, kind, parts), wanted = column, _kind_of(annotation)
    cls, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    if kind == wanted == "struct":
        return _Row(parts, annotation, is_flat=False).make
    if wanted == "json" and kind == "text":
        parser = _parse.Parser(annotation)
        return lambda text: parser.parse(_Document(text))
    if wanted == "json":
        convert = _plain(column)
    elif kind == wanted and parts:
        convert = _collection([_filler((name, part[1], part[2]), one) for part, one in zip(parts, arguments, strict=False)])
    elif kind == wanted or (kind, wanted) in _CONVERSIONS:
        convert = _CONVERSIONS.get((kind, wanted), _same)
    else:
        raise TypeError(
            f"column `{name}` is {kind}, but the type needs {_types.describe(annotation)}. Cast the column, or change the type"
        )
    if wanted != "json" and cls in (*_parse._SCALARS, list, dict) and cls is not bytearray:
        return convert
    finish = (
        _member(cls)
        if isinstance(cls, enum.EnumMeta)
        else bytearray
        if cls is bytearray
        else _objects.Parser(annotation)._of_value
    )
    return lambda value: finish(convert(value))


def _member(cls: Any) -> Parse:
    by_text = dict(cls.__members__) | {one.value: one for one in cls if isinstance(one.value, str)}
    return lambda value: by_text[value] if value in by_text else cls(value)


class _Row:
    """Fields take the columns of their names, and the other elements of a tuple take the remaining ones in order."""

    def __init__(self, columns: list[Field], annotation: Any, *, is_flat: bool = True) -> None:
        self._columns, self._names = columns, [name for name, *_ in columns]
        self.parts: list[tuple[str, int]] = []
        """Describes each part of a record, with the position of its column."""
        self.annotations: dict[int, Any] = {}
        annotation = _types.unwrapped(annotation)
        elements = [None] * len(columns) if annotation is tuple else elements_of(annotation)
        if annotation in (dict, dict[str, Any]):
            annotation = dict.fromkeys(self._names)
        hints = [hints_of(one) if is_flat else {} for one in elements] or [hints_of(annotation)]
        free = [at for at, name in enumerate(self._names) if not any(name in fields for fields in hints)]
        if (unnamed := hints.count({})) and unnamed != len(free):
            raise self._unfit(f"it has too {'few' if len(free) < unnamed else 'many'} columns")
        makers = [
            self._record(f"{at}/{len(elements)}", one, fields)
            if fields
            else self._value(f"{at}/{len(elements)}", one, free.pop(0))
            for at, (one, fields) in enumerate(zip(elements or [annotation], hints, strict=True))
        ]
        self.make: Parse = (lambda row: tuple([make(row) for make in makers])) if elements else makers[0]

    def _unfit(self, what: str) -> TypeError:
        return TypeError(f"{what}. Its columns are `{'`, `'.join(self._names)}`")

    def _value(self, place: str, annotation: Any, at: int) -> Parse:
        types = sorted(_types.describe(one) for one in _rows.options_of(annotation) if one is not type(None))
        self.parts.append((f"{place}: {' | '.join(types)}", at))
        self.annotations[at] = annotation
        return _getter(self._columns, at, annotation)

    def _record(self, place: str, annotation: Any, hints: Mapping[str, Any]) -> Parse:
        for name in hints:
            if (count := self._names.count(name)) != 1:
                raise self._unfit(f"it has {'two columns' if count else 'no column'} `{name}`; name one with `as`")
        cls = typing.get_origin(annotation) or annotation
        place += f" {cls.__name__ if _types.is_record(cls) else 'dict'}"
        getters = {name: self._value(f"{place}.{name}", hint, self._names.index(name)) for name, hint in hints.items()}
        if not _types.is_record(cls):
            return lambda row: {name: get(row) for name, get in getters.items()}
        if excluded := set(_codec.fields_of(cls) or ()) - {*hints, *_codec.defaults_of(cls)}:
            raise TypeError(f"{cls.__name__}.{min(excluded)} is excluded, so no column fills it. Give it a default")
        construct = _codec.DECODERS["\0".join([_codec.names_of(cls).partition("\0")[0], *hints])]
        return lambda row: construct(*[get(row) for get in getters.values()])


def _getter(columns: list[Field], at: int, annotation: Any) -> Parse:
    fill = _plain(columns[at]) if annotation is None else _filler(columns[at], annotation)
    return operator.itemgetter(at) if fill is _same else lambda row: fill(row[at])


def _key(columns: list[Field], positions: list[int], annotations: dict[int, Any]) -> Parse:
    """A part of the key has the type of its field, unless two values could then become one."""
    getters = []
    for at in positions:
        if columns[at][1] in _NESTED:
            raise TypeError(f"column `{columns[at][0]}` is a {columns[at][1]}, which cannot be a key. Select its parts")
        annotation = annotations.get(at)
        getters.append(_getter(columns, at, None if _kind_of(annotation) in ("float64", "json") else annotation))
    return getters[0] if len(getters) == 1 else lambda row: tuple([get(row) for get in getters])


def bind(
    label: str, row_type: Any, columns: list[Field], key: list[int] | None
) -> tuple[Callable[[list[Any]], list[Any]], list[tuple[str, int]]]:
    """Returns a function from rows to records, and what the stored records depend on. With a `key`, it makes pairs."""
    try:
        found = _Row(columns, row_type)
        if key is not None and type(None) in _rows.options_of(row_type):
            raise TypeError("None is no row of a table. Use a class or a tuple")
        key_of = _key(columns, key or [], found.annotations)
    except TypeError as error:
        raise TypeError(f"{label}: the result does not fit {getattr(row_type, '__name__', row_type)}: {error}") from None

    def make(rows: list[Any]) -> list[Any]:
        try:
            return list(map(found.make, rows)) if key is None else [(key_of(row), found.make(row)) for row in rows]
        except (TypeError, ValueError) as error:
            raise ValueError(f"{label}: {error}") from None

    return make, found.parts
