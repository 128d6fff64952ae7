"""Parses the records of a Kafka source that has a registry, typed keys or Debezium's envelopes.

Unlike JSON, their values can already be a `Decimal`, a `datetime` or `bytes`, and records have names.
"""

import functools
import importlib
import threading
import typing
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from millpond import _libraries, _omitted, _parse, _rows, _types
from millpond._millpond import Plan
from millpond._parse import Parse
from millpond.errors import ConfigurationError, _Document, _Malformed, _Partial, _Twofold
from millpond.legacy.releases import NEW, Flags
from millpond.records import KafkaInput

# The key under which the native module adds the name of a record.
_NAME = "\0"
_WITHOUT_NAME = " without the name of a record is read as "
_FOR_TOMBSTONES = "It is a tombstone, which needs an optional type, or records() on the source"
_FOR_KEYS = "This is its key, whose type you pass to records() or debezium() on the source"


def _with_unit(value: Any, wanted: list[Any]) -> Any:
    if type(value) is int and value != 0 and timedelta in wanted and int not in wanted:
        raise _parse.without_unit("the record")
    return value


# By an annotation and the type of a value.
_CONVERSIONS: dict[Any, dict[type, Parse]] = {
    str: {Decimal: str, UUID: str, datetime: datetime.isoformat, date: date.isoformat, time: time.isoformat, bytes: bytes.decode},
    float: {Decimal: float},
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
        return plain if timedelta not in wanted or type(plain) in wanted else meant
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
    def __init__(self, annotation: Any, flags: Flags = NEW) -> None:
        self.needs_names = False
        self._current = threading.local()
        self._members: dict[Any, Parse] = {}
        super().__init__(annotation, flags=flags)
        plain = _types.without_none(annotation) if typing.get_origin(annotation) is typing.Union else [annotation]
        self.format = "text" if list(plain) == [str] else "bytes" if list(plain) == [bytes] else "json"

    @property
    def plan(self) -> Parse:
        """Like `parse`, for a value that is neither a document nor twofold."""
        return self.parse if self.needs_names else self._of_value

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
        if name is None or len(classes) < 2:
            return options
        if not (others := [one for one in options if _takes_any_name(one, value)]):
            if self._flags.is_replay():
                return options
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
                return result[0]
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

    def _take_names(self, value: Any) -> None:
        if type(value) is dict:
            self._current.names[id(value)] = value.pop(_NAME, None)
        for part in value.values() if type(value) is dict else value if type(value) is list else ():
            self._take_names(part)

    def _parser(self, annotation: Any, where: str) -> Parse:
        parse = super()._parser(annotation, where)
        if not isinstance(annotation, type) or (conversions := _CONVERSIONS.get(annotation)) is None:
            return parse
        return Plan.scalar(
            annotation, {}, "", lambda value: parse(conversions[type(value)](value) if type(value) in conversions else value)
        )

    def _union(self, annotation: Any, where: str) -> Parse:
        known = len(self.warnings)
        parse, options = super()._union(annotation, where), _types.without_none(annotation)
        if len(options) == 1:
            return parse
        named = list(_libraries._alternatives(options))
        by_class = {id(one): self._parser(one, where) for one in named} if any(map(_types.is_record, named)) else {}
        self.needs_names |= bool(by_class)
        self.warnings[known:] = [one.replace(" is read as ", _WITHOUT_NAME) for one in dict.fromkeys(self.warnings[known:])]

        unclear = [one for one in self.warnings[known:] if _WITHOUT_NAME in one and one.startswith(where)]

        def choose(value: Any) -> Any:
            if unclear and type(value) is dict and self._current.names.get(id(value)) is None and not self._flags.is_replay():
                raise ConfigurationError(unclear[0])
            if type(value) is dict and by_class and len(chosen := self._named(value, named)) < len(named):
                return _parse.either(*(by_class[id(one)] for one in chosen))(value)
            return value if type(value) in options and type(value) in _CONVERSIONS[str] else parse(value)

        return choose

    def _of_library(self, annotation: Any, where: str) -> Parse | None:
        name = _libraries.library_of(annotation)
        # The library would not see the name of a record.
        if typing.get_origin(annotation) is typing.Union:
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
        needs_units, has_aliases = (
            timedelta in classes and not self._flags.reads_microseconds,
            any(map(_libraries.aliases_of, classes)),
        )

        def by_name(value: Any, wanted: list[Any]) -> Any:
            """The library would choose by the fields, but it keeps an object of a class."""
            if type(value) is not dict or sum(map(_types.is_record, wanted)) < 2 or len(chosen := self._named(value, wanted)) > 1:
                return value
            if chosen[0] not in self._members:
                self._members[chosen[0]] = self._parser(chosen[0], where)
            return self._members[chosen[0]](value)

        def parse(value: Any) -> Any:
            if has_unions:
                value = _libraries.with_changes(value, [annotation], by_name)
            if has_aliases:
                value = _libraries.with_changes(value, [annotation], _libraries.with_aliases)
            if needs_units:
                _libraries.with_changes(value, [annotation], _with_unit)
            if not isinstance(_parse.attempt(_libraries.dumps, value), TypeError):
                return of_json(value)
            with _libraries.hiding_input(annotation):
                return convert(_libraries.with_changes(value, [annotation], _libraries._enum_value))

        return parse


def _advised(parser: Values, value: Any, advice: str) -> Any:
    try:
        return parser.parse(value)
    except TypeError as error:
        raise TypeError(f"{error}. {advice}") from None


class Parser:
    """The function that makes the records of such a source."""

    def __init__(self, source: dict[str, Any], annotation: Any, flags: Flags = NEW, route: _omitted.Route | None = None) -> None:
        self._route, self._is_replay = route, flags.is_replay
        self._values = Values(annotation, flags)
        self._keys = Values(source["key_type"], flags) if "key_type" in source else None
        both = [one for one in (self._values, self._keys) if one is not None]
        self.warnings = [warning for one in both for warning in one.warnings]
        if source.get("registry"):
            self.warnings = [warning for warning in self.warnings if _WITHOUT_NAME not in warning]
        for one in both:
            one.needs_names = any(other.needs_names for other in both)

    def arguments(self) -> dict[str, Any]:
        keys, values = self._keys, self._values
        return {
            "has_named_key": keys is not None and _types.is_record(keys._annotation),
            "key_format": keys and keys.format,
            "value_format": values.format,
            "with_names": values.needs_names,
        }

    def parse(self, record: Any) -> Any:
        if type(record) is _Malformed:
            raise ValueError(f"the record is malformed: {record.reason}")
        if self._keys is None:
            return self._values.parse(record) if record is not None else _advised(self._values, None, _FOR_TOMBSTONES)
        key, value, *details = record
        key = None if key is None else _advised(self._keys, key, _FOR_KEYS)
        omitted = list(filter(self._values.takes, details.pop())) if self._route and details else []
        if omitted and self._route and self._route.is_direct:
            value = self._values.partial(value, omitted)
        elif value is not None:
            if omitted and not self._is_replay():
                raise ConfigurationError(
                    f"column `{omitted[0]}` has Debezium's placeholder for a large value that an update has left out. "
                    "Read the topic with table() and use its updates(), or leave the column out of the class"
                )
            value = self._values.parse(value)
        return KafkaInput(key, value, *details) if details else (tuple(key) if type(key) is list else key, value)
