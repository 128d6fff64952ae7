"""Parses the records of a Kafka source that has a registry, typed keys or Debezium's envelopes.

Unlike JSON, their values can already be a `Decimal`, a `datetime` or `bytes`, and records have names.
"""

import functools
import importlib
import re
import threading
import typing
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from millpond import _codec, _doubts, _libraries, _loss, _millpond, _omitted, _parse, _releases, _rows, _times, _types
from millpond._parse import Parse
from millpond.errors import _Document, _Malformed, _Partial, _Twofold
from millpond.records import KafkaInput

# The key under which the native module adds the name of a record.
_NAME = "\0"
WITHOUT_NAME = " without the name of a record is read as "
_LONG = re.compile(r"\d{16}")
_FOR_TOMBSTONES = "It is a tombstone, which needs an optional type, or records() on the source"
_FOR_KEYS = "This is its key, whose type you pass to records() or debezium() on the source"


def _unrounded(value: Any, wanted: list[Any]) -> Any:
    if type(value) in (int, Decimal) and float in wanted and type(value) not in wanted:
        _loss.as_float(value)
    return value


def _without_unit(value: Any, wanted: list[Any]) -> Any:
    if type(value) is int and value != 0 and timedelta in wanted and int not in wanted:
        _doubts.raise_("number_as_duration", "a class reads a number as seconds, but sinks write microseconds")
    return value


# By an annotation and the type of a value.
_CONVERSIONS: dict[Any, dict[type, Parse]] = {
    str: {Decimal: str, UUID: str, datetime: datetime.isoformat, date: date.isoformat, time: time.isoformat, bytes: bytes.decode},
    float: {Decimal: _loss.as_float, int: _loss.as_float},
    int: {Decimal: lambda number: int(number) if number == int(number) else number},
}


def _chosen(plain: Any, meant: Any, annotations: list[Any], parses: bool) -> Any:
    """Takes what a part stands for where a duration is wanted. With `parses`, also where a collection or a record is."""
    wanted = list(_libraries._alternatives(annotations))

    def part(place: Any) -> Any:
        return _chosen(plain[place], meant[place], [found for one in wanted for found in _libraries._parts(one, place)], parses)

    if type(plain) is type(meant) is dict and plain.keys() == meant.keys():
        return {name: part(name) for name in plain}
    if type(plain) is type(meant) is list:
        return list(map(part, range(len(plain))))
    if type(meant) is timedelta:
        if timedelta not in wanted or type(plain) in wanted:
            return plain
        if type(plain) is dict and plain.get("nanos", 0) % 1000:
            _times.doubt()
        return meant
    return meant if parses and wanted and not any(one in (type(plain), Any, object) for one in wanted) else plain


def _takes_any_name(option: Any, value: dict[str, Any]) -> bool:
    """A class with a `Literal` or a tag is chosen by that field."""
    cls = typing.get_origin(option) or option
    if getattr(getattr(cls, "__struct_config__", None), "tag_field", None) in value:
        return True
    if _types.is_record(cls):
        return any(
            typing.get_origin(hint) is typing.Literal and len(typing.get_args(hint)) == 1 for hint in _types.hints(cls).values()
        )
    return cls in (*_parse.MAPS, Any, object) or _types.is_typed_dict(cls)


class Values(_parse.Parser):
    def __init__(self, annotation: Any) -> None:
        self.needs_names = False
        self._current = threading.local()
        self._members: dict[Any, Parse] = {}
        super().__init__(annotation)
        plain = _types.without_none(annotation) if typing.get_origin(annotation) in _types.UNIONS else [annotation]
        self.format = "text" if list(plain) == [str] else "bytes" if list(plain) == [bytes] else "json"

    def parse(self, value: Any) -> Any:
        if type(value) is _Twofold:
            return _parse.either(*(functools.partial(self._of_forms, parses) for parses in (False, True)), error_of=1)(value)
        if self.needs_names:
            self._current.names = {}
            self._take_names(value)
        return super().parse(value) if type(value) is _Document else self._of_value(value)

    def _of_forms(self, parses: bool, value: _Twofold) -> Any:
        return self.parse(_chosen(*value, [self._annotation], parses))

    def _named(self, value: dict[str, Any], options: list[Any]) -> Any:
        """Returns the class of a union that has the name of a record, or else those that may take any name."""
        name, classes = self._current.names.get(id(value)), [one for one in options if _types.is_record(one)]
        if found := [one for one in classes if one.__name__ == name]:
            return found[-1:]
        if name is None or len(classes) < 2 or _millpond.rules_of_batch() < _releases.THIRD:
            return options
        if not (others := [one for one in options if _takes_any_name(one, value)]):
            raise TypeError(
                f"the record is a {name}, and no class of {' | '.join(one.__name__ for one in classes)} has this name"
            )
        return others

    def partial(self, value: Any, omitted: list[str]) -> Any:
        """Returns a row whose placeholders a table can replace. A class that would look at them gets its columns only there."""
        cls = typing.get_origin(self._annotation) or self._annotation
        decorators = getattr(cls, "__pydantic_decorators__", None)
        has_hooks = (
            hasattr(cls, "__post_init__")
            or getattr(cls, "__pydantic_post_init__", None)
            or (decorators and decorators.model_validators)
        )
        plain = value.plain if type(value) is _Twofold else value
        if not has_hooks and not isinstance(result := _parse.attempt(self.parse, value), Exception):
            fields = {column: name for name, column in _rows.columns_of(cls).items()} if _types.is_record(cls) else {}
            if all(getattr(result[0], fields[column]) == plain[column] for column in omitted if column in fields):
                return _parse.kept(*result)
        if not (_types.is_record(cls) or _types.is_typed_dict(cls)):
            return self.parse(value)
        row = _chosen(*value, [self._annotation], True) if type(value) is _Twofold else value
        columns = {name: one for name, one in row.items() if name not in omitted}
        if _libraries.library_of(cls):
            return _Partial(columns, omitted)
        parsers, self._current.names = self._fields(self._annotation), {}
        return _Partial({name: parsers[name](one) for name, one in columns.items() if name in parsers}, omitted)

    def takes(self, column: str) -> bool:
        cls = typing.get_origin(self._annotation) or self._annotation
        return not _types.is_record(cls) or bool(_libraries._parts(self._annotation, column))

    def fields(self) -> list[str] | None:
        """Returns the fields of a record that its classes have, or None if it is read whole."""
        classes = [typing.get_origin(one) or one for one in _libraries._alternatives([self._annotation]) if one is not type(None)]
        if not all(map(_types.is_record, classes)):
            return None
        paths = [path for cls in classes for path, _ in _libraries._fields(cls)]
        return [*(str(path[0]) for path in paths), *(name for cls in classes for name in _codec.fields_of(cls) or ())]

    def _take_names(self, value: Any) -> None:
        if type(value) is dict:
            self._current.names[id(value)] = value.pop(_NAME, None)
        for part in value.values() if type(value) is dict else value if type(value) is list else ():
            self._take_names(part)

    def _parser(self, annotation: Any, where: str) -> Parse:
        parse = super()._parser(annotation, where)
        if not isinstance(annotation, type) or (conversions := _CONVERSIONS.get(annotation)) is None:
            return parse
        return lambda value: parse(conversions[type(value)](value) if type(value) in conversions else value)

    def _union(self, annotation: Any, where: str) -> Parse:
        known = len(self.warnings)
        parse, options = super()._union(annotation, where), _types.without_none(annotation)
        if len(options) == 1:
            return parse
        named = list(_libraries._alternatives(options))
        by_class = {id(one): self._parser(one, where) for one in named} if any(map(_types.is_record, named)) else {}
        self.needs_names |= bool(by_class)
        self.warnings[known:] = [one.replace(" is read as ", WITHOUT_NAME) for one in dict.fromkeys(self.warnings[known:])]

        unclear = [one for one in self.warnings[known:] if WITHOUT_NAME in one and one.startswith(where)]

        def choose(value: Any) -> Any:
            if unclear and type(value) is dict and self._current.names.get(id(value)) is None:
                _doubts.raise_("unchecked_annotation", unclear[0])
            if type(value) is dict and by_class and len(chosen := self._named(value, named)) < len(named):
                return _parse.either(*(by_class[id(one)] for one in chosen))(value)
            return value if type(value) in options and type(value) in _CONVERSIONS[str] else parse(value)

        return choose

    def _of_library(self, annotation: Any, where: str) -> Parse | None:
        name = _libraries.library_of(annotation)
        # The library would not see the name of a record.
        if typing.get_origin(annotation) in _types.UNIONS:
            return None
        if (of_json := super()._of_library(annotation, where)) is None:
            return None
        library = importlib.import_module(str(name))
        convert: Parse = (
            library.TypeAdapter(annotation).validate_python
            if name == "pydantic"
            else functools.partial(library.convert, type=annotation, str_keys=True)
        )

        classes = _libraries.reachable(annotation, [])
        parts = (part for one in classes for part in _libraries._parts(one, None))
        has_unions = any(sum(map(_types.is_record, _libraries._alternatives([part]))) > 1 for part in (annotation, *parts))
        self.needs_names |= has_unions
        has_durations = timedelta in classes
        has_members, has_aliases = (any(map(test, classes)) for test in (_libraries.hides_numbers, _libraries.aliases_of))

        def by_name(value: Any, wanted: list[Any]) -> Any:
            """The library would choose by the fields, but it keeps an object of a class."""
            if type(value) is not dict or sum(map(_types.is_record, wanted)) < 2 or len(chosen := self._named(value, wanted)) > 1:
                return value
            if chosen[0] not in self._members:
                self._members[chosen[0]] = self._parser(chosen[0], where)
            return self._members[chosen[0]](value)

        def parse(value: Any) -> Any:
            if has_unions and _millpond.rules_of_batch() >= _releases.THIRD:
                value = _libraries.with_changes(value, [annotation], by_name)
            if has_aliases and _millpond.rules_of_batch() >= _releases.THIRD:
                value = _libraries.with_changes(value, [annotation], _libraries.with_aliases)
            if has_durations:
                _libraries.with_changes(value, [annotation], _without_unit)
            try:
                is_long = _LONG.search(_libraries.dumps(value))
            except TypeError:
                _libraries.with_changes(value, [annotation], _unrounded)
                made = convert(_libraries.with_changes(value, [annotation], _libraries._enum_value))
                if has_members or _times.FINER.search(repr(value)):
                    _libraries.check(value, annotation)
                return made
            return of_json(_libraries.with_changes(value, [annotation], _unrounded) if is_long else value)

        return parse


def _advised(parser: Values, value: Any, advice: str) -> Any:
    try:
        return parser.parse(value)
    except TypeError as error:
        raise TypeError(f"{error}. {advice}") from None


class Parser:
    """The function that makes the records of such a source."""

    def __init__(self, source: dict[str, Any], annotation: Any) -> None:
        self.route: _omitted.Route | None = None
        self._values = Values(annotation)
        self._keys = Values(source["key_type"]) if "key_type" in source else None
        both = [one for one in (self._values, self._keys) if one is not None]
        self.warnings = [warning for one in both for warning in one.warnings]
        for one in both:
            one.needs_names = any(other.needs_names for other in both)

    def arguments(self) -> dict[str, Any]:
        keys, values = self._keys, self._values
        return {
            "has_named_key": keys is not None and _types.is_record(keys._annotation),
            "key_format": keys and keys.format,
            "value_format": values.format,
            "value_fields": values.fields(),
            "with_names": values.needs_names,
        }

    def parse(self, record: Any) -> Any:
        if type(record) is _Malformed:
            raise ValueError(f"the record is malformed: {record.reason}")
        if self._keys is None:
            return self._values.parse(record) if record is not None else _advised(self._values, None, _FOR_TOMBSTONES)
        key, value, *details = record
        key = None if key is None else _advised(self._keys, key, _FOR_KEYS)
        omitted = list(filter(self._values.takes, details.pop())) if self.route and details else []
        if omitted and self.route and self.route.is_direct:
            value = self._values.partial(value, omitted)
        elif value is not None:
            for column in omitted:
                _doubts.raise_("omitted_value", f"column `{column}` has Debezium's placeholder")
                typing.cast(_omitted.Route, self.route).has_leaked = True
            value = self._values.parse(value)
        return KafkaInput(key, value, *details) if details else (tuple(key) if type(key) is list else key, value)
