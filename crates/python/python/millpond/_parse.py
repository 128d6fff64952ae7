"""Checks the JSON of a source against its annotation, and converts it. It reads every form that sinks write.

Directories depend on the values that it returns, and replays also on its errors. `_releases` says where a change belongs.
"""

import dataclasses
import enum
import itertools
import json
import pickle
import sys
import typing
from collections import Counter, OrderedDict, abc, defaultdict, deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal
from uuid import UUID

from millpond import _codec, _doubts, _libraries, _loss, _times, _types
from millpond._libraries import Number
from millpond.errors import _Document, _Malformed, _says_later

Parse = Callable[[Any], Any]


def _with_offset(text: str) -> str:
    """Python 3.10 does not know the Z."""
    return f"{text[:-1]}+00:00" if text.endswith("Z") else text


# The types of JSON that each one is made of, and how.
_SCALARS: dict[Any, tuple[tuple[type, ...], Parse]] = {
    type(None): ((type(None),), lambda _: None),
    str: ((str,), str),
    int: ((int,), int),
    bool: ((bool,), bool),
    float: ((float, int, Number), float),
    Decimal: ((str, int, float, Number), lambda value: Decimal(value.text if type(value) is Number else str(value))),
    bytes: ((list,), bytes),
    bytearray: ((list,), bytearray),
    datetime: ((str,), lambda text: _codec.datetime_of(_with_offset(text))),
    date: ((str,), date.fromisoformat),
    time: ((str,), lambda text: time.fromisoformat(_with_offset(text))),
    timedelta: ((int,), lambda micros: timedelta(microseconds=micros)),
    UUID: ((str,), UUID),
}
LISTS: dict[Any, type] = {
    **{cls: cls for cls in (list, tuple, set, frozenset, deque)},
    **dict.fromkeys([abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable, abc.Reversible, abc.Container], list),
    **dict.fromkeys([abc.Set, abc.MutableSet], set),
}
MAPS = (dict, abc.Mapping, abc.MutableMapping, Counter, OrderedDict, defaultdict)


def _plain(value: Any) -> Any:
    if type(value) is list:
        return [_plain(one) for one in value]
    if type(value) is dict:
        return {name: _plain(one) for name, one in value.items()}
    return float(value) if type(value) is Number else value


def _mismatch(annotation: Any, where: str, value: Any) -> TypeError:
    return TypeError(f"{where} must be {_types.describe(annotation)}, but it is {value!r:.100}")


def field_of(where: str) -> str | None:
    """Returns the part of a source at which a program can allow a doubt."""
    return None if where.endswith("the record") else where.rpartition(" ")[2]


def kept(made: Any, doubts: list[_doubts.Deferred]) -> Any:
    """Accepts the result of an attempt. Only now do its doubts count."""
    for doubt in doubts:
        _doubts.raise_(*doubt)
    return made


def attempt(parse: Parse, value: Any) -> tuple[Any, list[_doubts.Deferred]] | Exception:
    """Returns the arguments for `kept`, or why the value does not fit."""
    try:
        return _doubts.deferred(parse, value)
    except Exception as error:
        # These say nothing about the value, and a replay would not raise them.
        if isinstance(error, MemoryError) or _says_later(error):
            raise
        return error


def either(*parsers: Parse, error_of: int = 0) -> Parse:
    """Returns a parser that takes the first result. Without any, it raises the error of the parser at `error_of`."""

    def parse(value: Any) -> Any:
        errors = []
        for one in parsers:
            if not isinstance(result := attempt(one, value), Exception):
                return kept(*result)
            errors.append(result)
        raise errors[error_of]

    return parse


def maker(cls: Any) -> Parse:
    """Returns a function that makes a record of its parsed fields."""
    derived = [field.name for field in dataclasses.fields(cls) if not field.init] if dataclasses.is_dataclass(cls) else []

    def make(values: dict[str, Any]) -> Any:
        if not derived:
            return cls(**values)
        made = cls(**{name: one for name, one in values.items() if name not in derived})
        for name in values.keys() & derived:
            object.__setattr__(made, name, values[name])
        return made

    return make


class Parser:
    """The function that makes the records of a source."""

    _hints = staticmethod(_types.field_hints)
    _ranking = _loss.Ranking

    def __init__(self, annotation: Any, where: str = "the record") -> None:
        self.needs_text = False
        """Whether the native module must pass on every document as text."""
        self.warnings: list[str] = []
        self._annotation = annotation
        self._classes: list[tuple[Any, dict[str, Parse]]] = []
        self._aliases: list[tuple[Any, list[Parse]]] = []
        self._inside: list[Any] = []
        self._of_text: Parse | None = None
        self._of_value = self._parser(annotation, where)
        self._loads: Parse = _libraries.loads if self.needs_text else json.loads

    def arguments(self) -> dict[str, Any]:
        """Returns what the native module must know about the type."""
        return {"as_text": self.needs_text, "shape": _shape(self._annotation), "is_optional": _is_optional(self._annotation)}

    def parse(self, value: Any) -> Any:
        if type(value) is _Document:
            return self._of_text(value.text) if self._of_text else self._of_value(self._loads(value.text))
        if type(value) is _Malformed:
            raise ValueError(f"the record is no JSON: {value.reason}")
        return self._of_value(value)

    def _any(self, value: Any) -> Any:
        return _plain(value) if self.needs_text else value

    def _parser(self, annotation: Any, where: str) -> Parse:
        if (inner := self._resolved(annotation)) is not annotation:
            return self._alias(annotation, inner, where)
        origin, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        if origin in (Any, object):
            return self._any
        if _libraries.library_of(annotation) and (parse := self._of_library(annotation, where)):
            return parse
        if origin is Annotated:
            return self._parser(arguments[0], where)
        if origin in _types.UNIONS:
            return self._union(annotation, where)
        if origin is Literal:
            return _literal(annotation, where)
        if origin in _SCALARS or _codec.is_text_class(origin):
            self.needs_text |= origin is Decimal
            if origin in (datetime, time):
                return _time(origin, where)
            return _duration(where) if origin is timedelta else _scalar(origin, where)
        if isinstance(origin, enum.EnumMeta):
            return _member(origin, where)
        if origin in LISTS:
            return self._list(annotation, where)
        if origin in MAPS:
            return self._map(annotation, where)
        if _types.is_typed_dict(origin):
            return self._typed_dict(annotation, where)
        if _types.is_record(origin):
            return self._record(annotation, where)
        decode = _codec.registered_decoder(origin) if isinstance(origin, type) else None
        if decode is not None and decode is not pickle.loads:
            return lambda value: decode(self._any(value))
        self.warnings.append(
            f"{where} is annotated as {_types.describe(annotation)}, which Millpond cannot check or convert, so it gets any JSON "
            "value as it is. Annotate it as Any, or pass the class to millpond.register with encode and decode"
        )
        return self._any

    def _of_library(self, annotation: Any, where: str) -> Parse | None:
        _types.describe(annotation)  # This registers its classes.
        try:
            of_text = _libraries.parser_of_text(annotation)
        except (ImportError, NameError, RuntimeError, TypeError) as error:
            self.warnings.append(
                f"{_libraries.library_of(annotation)} cannot parse {where}, so only its types are checked: {error}"
            )
            return None
        self.needs_text = True
        if annotation is self._annotation:
            self._of_text = of_text
        return lambda value: of_text(_libraries.dumps(value))

    def _resolved(self, annotation: Any) -> Any:
        """`Self`, and the name by which an alias refers to itself, depend on the class that they are in."""
        if self._inside and _types.special_form(annotation) == "Self":
            return self._inside[-1]
        if self._inside and isinstance(name := getattr(annotation, "__forward_arg__", annotation), str):
            return getattr(sys.modules.get(self._inside[-1].__module__), name, annotation)
        return _types.unwrapped(annotation)

    def _alias(self, alias: Any, inner: Any, where: str) -> Parse:
        """An alias can contain itself."""
        if (outer := next((found for known, found in self._aliases if known == alias), None)) is not None:
            return lambda value: outer[0](value)
        self._aliases.append((alias, []))
        parse = self._parser(inner, where)
        self._aliases.pop()[1].append(parse)
        return parse

    def _list(self, annotation: Any, where: str) -> Parse:
        cls, arguments = LISTS[typing.get_origin(annotation) or annotation], typing.get_args(annotation)
        is_fixed = cls is tuple and hasattr(annotation, "__args__") and ... not in arguments
        parts = [self._parser(one, f"a part of {where}") for one in arguments if one not in (..., ())]
        part = parts[0] if parts else self._any

        def parse(value: Any) -> Any:
            if type(value) is not list or (is_fixed and len(value) != len(parts)):
                raise _mismatch(annotation, where, value)
            return cls([parse(one) for parse, one in zip(parts, value, strict=True)] if is_fixed else map(part, value))

        return parse

    def _map(self, annotation: Any, where: str) -> Parse:
        cls, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        keys, values = (*(arguments or [Any]), int if cls is Counter else Any)[:2]
        key, part = self._parser(keys, f"a key of {where}"), self._parser(values, f"a value of {where}")
        has_names, factory = keys in (str, Any, object), typing.get_origin(values) or values

        def of_name(name: str) -> Any:
            try:
                return key(name)
            except (TypeError, ValueError) as error:
                try:
                    return int(name) if keys is int else key(json.loads(name))
                except (TypeError, ValueError):
                    raise error from None

        def parse(value: Any) -> Any:
            if type(value) is dict:
                entries = {name if has_names else of_name(name): part(one) for name, one in value.items()}
            elif not has_names and type(value) is list and all(type(one) is list and len(one) == 2 for one in value):
                entries = {key(name): part(one) for name, one in value}
            else:
                raise _mismatch(annotation, where, value)
            if cls is defaultdict:
                return defaultdict(factory if factory in (int, float, Decimal, str, list, set, dict, Counter) else None, entries)
            return cls(entries) if cls in (Counter, OrderedDict) else entries

        return parse

    def _fields(self, annotation: Any) -> dict[str, Parse]:
        """A class can contain itself, so the result may be filled only later."""
        if (parsers := next((found for known, found in self._classes if known == annotation), None)) is not None:
            return parsers
        cls, parsers = typing.get_origin(annotation) or annotation, {}
        self._classes.append((annotation, parsers))
        hints = self._hints(annotation)
        for name in (name for base in cls.__mro__ for name in getattr(base, "__annotations__", {}) if name not in hints):
            problem = f"the annotation of {cls.__name__}.{name} names something that its module lacks. Define it there"
            if name in cls.__annotations__ and not _types.is_typed_dict(cls):
                raise TypeError(problem)
            self.warnings.append(problem)
        arguments = [name for name, one in hints.items() if isinstance(one, dataclasses.InitVar) or _types.is_typed_dict(cls)]
        self._inside.append(annotation)
        for name in [*(_codec.fields_of(cls) or ()), *arguments]:
            parsers[name] = self._parser(hints.get(name, Any), f"{cls.__name__}.{name}")
        self._inside.pop()
        return parsers

    def _typed_dict(self, annotation: Any, where: str) -> Parse:
        """Keys that the class lacks are kept."""
        parsers, required = self._fields(annotation), _types.required_keys(typing.get_origin(annotation) or annotation)

        def parse(value: Any) -> Any:
            if type(value) is not dict:
                raise _mismatch(annotation, where, value)
            if missing := required - value.keys():
                raise TypeError(f"{where} lacks the key {min(missing)!r} of {_types.describe(annotation)}")
            return {name: parsers.get(name, self._any)(one) for name, one in value.items()}

        return parse

    def _record(self, annotation: Any, where: str) -> Parse:
        """Fields that the class lacks are ignored."""
        cls, parsers = typing.get_origin(annotation) or annotation, self._fields(annotation)
        _codec.names_of(cls)
        make = maker(cls)

        def parse(value: Any) -> Any:
            if value is None and not parsers:
                return make({})
            if type(value) is not dict:
                raise _mismatch(annotation, where, value)
            return make({name: parsers[name](one) for name, one in value.items() if name in parsers})

        return parse

    def _union(self, annotation: Any, where: str) -> Parse:
        options, is_optional = _types.without_none(annotation), type(None) in typing.get_args(annotation)
        choices = [self._parser(one, where) for one in options]
        if len(choices) == 1:
            return lambda value: None if value is None else choices[0](value)
        ranking = self._ranking(options)
        ours = [one for one in options if _types.is_record(one) and not _libraries.library_of(one)]
        for one, other in itertools.combinations(ours, 2):
            if _types.hints(one) == _types.hints(other) and not hasattr(one, "__post_init__"):
                self.warnings.append(
                    f"{where} is read as {one.__name__} and never as {other.__name__}, because their fields are the same. "
                    "Give each a field with a Literal of its own"
                )

        def parse(value: Any) -> Any:
            if value is None and is_optional:
                return None
            errors = []
            for position in ranking.positions(value):
                try:
                    made, doubts = _doubts.deferred(choices[position], value)
                    if not isinstance(made, dict) and ranking.drops_for_dict(position, value):
                        detail = f"{where} is read as {type(made).__name__}, which lacks some of its fields or digits"
                        doubts.append(("class_before_dict", detail, field_of(where), 1))
                    return kept(made, doubts)
                except (TypeError, ValueError, getattr(sys.modules.get("msgspec"), "DecodeError", ValueError)) as error:
                    errors.append(f"{error!s:.300}")
            raise TypeError(f"{where} fits none of its types: {'; '.join(errors)}")

        return parse


def _is_optional(annotation: Any) -> bool:
    annotation = _types.unwrapped(annotation)
    return typing.get_origin(annotation) in _types.UNIONS and type(None) in typing.get_args(annotation)


def _shape(annotation: Any) -> str:
    """Decides whether an array in a file is one record or many."""
    annotation = _types.unwrapped(annotation)
    cls = typing.get_origin(annotation) or annotation
    if cls is Annotated:
        return _shape(typing.get_args(annotation)[0])
    if cls in _types.UNIONS:
        shapes = {_shape(one) for one in _types.without_none(annotation)}
        return shapes.pop() if len(shapes) == 1 else "any"
    if cls in LISTS or cls in (bytes, bytearray):
        return "list"
    if getattr(cls, "__pydantic_root_model__", False) or getattr(getattr(cls, "__struct_config__", None), "array_like", False):
        return "any"
    if cls in MAPS or _types.is_record(cls) or _types.is_typed_dict(cls):
        return "object"
    return "scalar" if cls in _SCALARS else "any"


def _scalar(cls: Any, where: str) -> Parse:
    kinds, convert = _SCALARS.get(cls, ((str,), cls))

    def parse(value: Any) -> Any:
        if type(value) is cls:
            return value
        if type(value) not in kinds:
            raise _mismatch(cls, where, value)
        try:
            return convert(value)
        except (ArithmeticError, LookupError, TypeError, ValueError) as error:
            raise ValueError(f"{where} must be a {cls.__name__}, but it is {value!r:.100}") from error

    return parse


def _time(cls: type, where: str) -> Parse:
    convert, is_finer = _scalar(cls, where), _times.FINER.search

    def parse(value: Any) -> Any:
        made = convert(value)
        if made is not value and is_finer(value):
            _times.doubt()
        return made

    return parse


def _duration(where: str) -> Parse:
    convert, detail = _scalar(timedelta, where), f"a number in {where} counts as microseconds of a timedelta"

    def parse(value: Any) -> Any:
        made = convert(value)
        if type(value) is int and value != 0:
            _doubts.raise_("number_as_duration", detail, field_of(where))
        return made

    return parse


def _member(cls: Any, where: str) -> Parse:
    members: dict[str, Any] = dict(cls.__members__)
    contested = {one.value for one in cls if type(one.value) is str and members.get(one.value, one) is not one}
    hides_numbers = not issubclass(cls, int | enum.Flag)

    def parse(value: Any) -> Any:
        made = members[value] if type(value) is str and value in members else cls(value)
        if value in contested if type(value) is str else hides_numbers and type(value) is int:
            _doubts.raise_("enum_in_other_form", f"a sink would not write {where} as it was read", field_of(where))
        return made

    return parse


def _literal(annotation: Any, where: str) -> Parse:
    options = typing.get_args(annotation)
    forms = [(one.name if isinstance(one, enum.Enum) else list(one) if type(one) is bytes else one, one) for one in options]
    forms += [(one.value, one) for one in options if isinstance(one, enum.Enum)]

    def parse(value: Any) -> Any:
        for form, one in forms:
            if type(value) is type(form) and value == form:
                return one
        raise _mismatch(annotation, where, value)

    return parse
