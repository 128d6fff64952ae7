"""Checks the JSON of a source against its annotation, and converts it. It reads every form that sinks write.

An annotation is read once, and becomes a plan that the native module carries out.
Directories depend on the values that it returns. `legacy.releases` says where a change belongs.
"""

import dataclasses
import enum
import functools
import inspect
import itertools
import json
import pickle
import re
import sys
import typing
from collections import Counter, OrderedDict, abc, defaultdict, deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal, NoReturn, cast
from uuid import UUID

from millpond import _codec, _libraries, _loss, _millpond, _types
from millpond._libraries import Number
from millpond._millpond import Plan
from millpond.errors import ConfigurationError, _Document, _Malformed, _says_later
from millpond.legacy import basic
from millpond.legacy.releases import NEW, Flags

Parse = Callable[[Any], Any]

_DURATION = re.compile(r"([-+]?)P(?=.)(?:(\d+)W)?(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:[.,](\d+))?S)?)?")


def _duration_of(text: str) -> timedelta:
    """Reads ISO 8601 without years and months, which have no fixed length."""
    if not (found := _DURATION.fullmatch(text)):
        raise ValueError("it is no duration")
    sign, *counts, fraction = found.groups("0")
    units = dict(zip(("weeks", "days", "hours", "minutes", "seconds"), map(int, counts), strict=True))
    span = timedelta(**units, microseconds=int(fraction[:6].ljust(6, "0")))
    return -span if sign == "-" else span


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
    datetime: ((str,), _millpond.datetime_of),
    date: ((str,), date.fromisoformat),
    time: ((str,), time.fromisoformat),
    timedelta: ((str,), _duration_of),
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


def _refuse(annotation: Any, where: str, value: Any) -> NoReturn:
    found = "None" if value is None else "a float" if type(value) is Number else f"of the type {type(value).__name__}"
    wanted = str(annotation).removeprefix("typing.") if typing.get_origin(annotation) is Literal else _types.describe(annotation)
    raise TypeError(f"{where} must be {wanted}, but it is {found}")


def without_unit(where: str) -> ConfigurationError:
    return ConfigurationError(
        f"{where} has a number for a timedelta, and its unit is unknown. Annotate it as int or float, and convert it in a map. "
        "If its class converts it, annotate it as Any"
    )


def attempt(parse: Parse, value: Any) -> tuple[Any] | Exception:
    """Returns the result in a tuple, or why the value does not fit."""
    try:
        return (parse(value),)
    except Exception as error:
        # These say nothing about the value, and another attempt may not raise them.
        if isinstance(error, MemoryError) or _says_later(error):
            raise
        return error


def either(*parsers: Parse, error_of: int = 0) -> Parse:
    """Returns a parser that takes the first result. Without any, it raises the error of the parser at `error_of`."""

    def parse(value: Any) -> Any:
        errors = []
        for one in parsers:
            if not isinstance(result := attempt(one, value), Exception):
                return result[0]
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

    def __init__(self, annotation: Any, where: str = "the record", flags: Flags = NEW) -> None:
        self._flags = flags
        self.needs_text = False
        """Whether the native module must pass on every document as text."""
        self.warnings: list[str] = []
        """The annotations that cannot be obeyed. A source refuses them, unless a library checks the whole record."""
        self._annotation = annotation
        self._classes: list[tuple[Any, dict[str, Parse]]] = []
        self._aliases: list[tuple[Any, list[Parse]]] = []
        self._inside: list[Any] = []
        self._of_text: Parse | None = None
        self._any: Parse = Plan.any(lambda value: _plain(value) if self.needs_text or flags.is_basic else value)
        self._of_value = self._parser(annotation, where)
        self._loads: Parse = basic.loads if flags.is_basic else _libraries.loads if self.needs_text else json.loads
        self._read_text: Parse = self._of_text or (lambda text: self._of_value(self._loads(text)))
        self.document = Plan.document(self._of_value, self._read_text, self.parse)

    def arguments(self) -> dict[str, Any]:
        """Returns what the native module must know about the type."""
        return {"as_text": self.needs_text, "shape": _shape(self._annotation), "is_optional": _is_optional(self._annotation)}

    def parse(self, value: Any) -> Any:
        if type(value) is _Document:
            return self._read_text(value.text)
        if type(value) is _Malformed:
            raise ValueError(f"the record is no JSON: {value.reason}")
        return self._of_value(value)

    def _parser(self, annotation: Any, where: str) -> Parse:
        if self._flags.is_basic and (parse := self._basic(annotation, where)):
            return parse
        if (inner := self._resolved(annotation)) is not annotation:
            return self._alias(annotation, inner, where)
        origin, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        if origin in (Any, object):
            return self._any
        if self._flags.calls_model_validate and _has_own_validate(origin):
            self.needs_text = True
            return _validated(origin)
        if _libraries.library_of(annotation) and (parse := self._of_library(annotation, where)):
            return parse
        if origin is Annotated:
            return self._parser(arguments[0], where)
        if origin is typing.Union:
            return self._union(annotation, where)
        if origin is Literal:
            return _literal(annotation, where)
        if origin in _SCALARS or _codec.is_text_class(origin):
            self.needs_text |= origin is Decimal
            return self._duration(where) if origin is timedelta else _scalar(origin, where)
        if isinstance(origin, enum.EnumMeta):
            return _member(origin, where, self._flags.names_first)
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
            f"{where} is annotated as {_types.describe(annotation)}, which Millpond cannot check or convert. "
            "Annotate it as Any, or pass the class to millpond.register with encode and decode"
        )
        return self._any

    def _basic(self, annotation: Any, where: str) -> Parse | None:
        """Returns the parser of an annotation on which the flag `is_basic` has an effect."""
        cls, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        if isinstance(annotation, dataclasses.InitVar):
            return self._parser(annotation.type, where)
        if basic.is_ignored(annotation):
            return _plain
        if cls is Decimal:
            exact = _scalar(cls, where)
            return lambda value: exact(basic.through_float(value))
        if cls is dict:
            parts = (int if arguments[:1] == (int,) else str, arguments[1] if arguments else Any)
            return self._map(dict.__class_getitem__(parts), where)
        if cls is typing.Union:
            return self._union(annotation, where)
        if _has_own_validate(cls) or (library := _libraries.library_of(cls)) is None:
            return self._record(cls, where) if _types.is_record(cls) and not _has_own_validate(cls) else None
        of_library = Parser(cls, where)._of_value
        if hasattr(cls, "model_validate"):
            return either(_validated(cls), of_library)
        parsers, of_fields = self._fields(cls), self._record(cls, where)

        def by_fields(value: Any) -> Any:
            if type(value) is not dict:
                return of_library(value)
            if library == "msgspec":
                return of_fields(value | {name: value[one] for name, one in _libraries._renamed(cls).items() if one in value})
            with _libraries.hiding_input(cls):
                return cls(
                    **{name: parsers.get(name, _plain)(one) for name, one in value.items() if _libraries._parts(cls, name)}
                )

        return by_fields

    def _duration(self, where: str) -> Parse:
        may_be_converted = self._flags.classes_convert and any(map(_has_code, self._inside))
        of_text, has_unit = _scalar(timedelta, where), self._flags.reads_microseconds and not may_be_converted

        def parse(value: Any) -> Any:
            if type(value) is int and (has_unit or value == 0):
                return timedelta(microseconds=value)
            if type(value) in (int, float, Number) and not has_unit:
                raise without_unit(where)
            return of_text(value)

        return parse

    def _of_library(self, annotation: Any, where: str) -> Parse | None:
        _types.describe(annotation)  # This registers its classes.
        if self._flags.calls_model_validate and any(map(_has_own_validate, _types.without_none(annotation))):
            return None
        try:
            of_text = _libraries.parser_of_text(annotation, _in_usual_form if self._flags.is_lenient else None)
        except (ImportError, NameError, RuntimeError, TypeError) as error:
            self.warnings.append(f"{_libraries.library_of(annotation)} cannot parse {where}: {error}")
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
        refuse = functools.partial(_refuse, annotation, where)
        return Plan.sequence(cls, parts if is_fixed else parts[:1] or [self._any], is_fixed, refuse)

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
                except TypeError, ValueError:
                    raise error from None

        finish: Any = cls if cls in (Counter, OrderedDict) else None
        if cls is defaultdict:
            finish = functools.partial(cls, factory if factory in (int, float, Decimal, str, list, set, dict, Counter) else None)

        def of_pairs(value: Any) -> Any:
            if has_names or type(value) is not list or not all(type(one) is list and len(one) == 2 for one in value):
                _refuse(annotation, where, value)
            return (finish or dict)({key(name): part(one) for name, one in value})

        return Plan.entries({}, of_pairs, key=None if has_names else of_name, others=part, finish=finish)

    def _fields(self, annotation: Any) -> dict[str, Parse]:
        """A class can contain itself. The result for the inner one is filled only later."""
        if (parsers := next((found for known, found in self._classes if known == annotation), None)) is not None:
            return parsers
        cls, parsers = typing.get_origin(annotation) or annotation, {}
        self._classes.append((annotation, parsers))
        hints = _types.hints(cls) if self._flags.is_basic else _types.field_hints(annotation)
        for name in (name for base in cls.__mro__ for name in _types.annotations(base) if name not in hints):
            self.warnings.append(
                f"the annotation of {cls.__name__}.{name} names something that its module lacks. Define it there"
            )
        arguments = [name for name, one in hints.items() if isinstance(one, dataclasses.InitVar) or _types.is_typed_dict(cls)]
        self._inside.append(annotation)
        for name in [*(_codec.fields_of(cls) or ()), *arguments]:
            parsers[name] = self._parser(hints.get(name, Any), f"{cls.__name__}.{name}")
        self._inside.pop()
        return parsers

    def _later(self, make: Callable[[Any, str], Parse], annotation: Any, where: str) -> Parse | None:
        """Returns the parser of a class inside itself, which is planned when a value needs it."""
        plan = functools.cache(lambda: make(annotation, where))
        return (lambda value: plan()(value)) if annotation in self._inside else None

    def _typed_dict(self, annotation: Any, where: str) -> Parse:
        """Keys that the class lacks are kept."""
        if later := self._later(self._typed_dict, annotation, where):
            return later
        parsers, required = self._fields(annotation), _types.required_keys(typing.get_origin(annotation) or annotation)

        def complete(entries: dict[str, Any]) -> dict[str, Any]:
            if missing := required - entries.keys():
                raise TypeError(f"{where} lacks the key {min(missing)!r} of {_types.describe(annotation)}")
            return entries

        return Plan.entries(parsers, functools.partial(_refuse, annotation, where), others=self._any, finish=complete)

    def _record(self, annotation: Any, where: str) -> Parse:
        """Fields that the class lacks are ignored."""
        if later := self._later(self._record, annotation, where):
            return later
        cls, parsers = typing.get_origin(annotation) or annotation, self._fields(annotation)
        _codec.names_of(cls)
        make = maker(cls)

        def of_other(value: Any) -> Any:
            return make({}) if value is None and not parsers else _refuse(annotation, where, value)

        constructor = _codec.constructor(cls, tuple(parsers)) if _only_sets(cls, list(parsers)) else None
        return Plan.entries(parsers, of_other, finish=make, constructor=cast(_millpond.Constructor | None, constructor))

    def _union(self, annotation: Any, where: str) -> Parse:
        options, is_optional = _types.without_none(annotation), type(None) in typing.get_args(annotation)
        choices = [self._parser(one, where) for one in options]
        if len(choices) == 1:
            return Plan.optional(choices[0])
        ranking = (basic.Ranking if self._flags.is_basic else _loss.Ranking)(options)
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
            errors: list[Exception] = []
            for position in ranking.positions(value):
                try:
                    return choices[position](value)
                except (TypeError, ValueError, ConfigurationError) as error:
                    errors.append(error)
            misfit = TypeError(f"{where} fits none of its types: {'; '.join(f'{error!s:.300}' for error in errors)}")
            raise next((error for error in errors if isinstance(error, ConfigurationError)), misfit)

        return parse


def _is_optional(annotation: Any) -> bool:
    annotation = _types.unwrapped(annotation)
    return typing.get_origin(annotation) is typing.Union and type(None) in typing.get_args(annotation)


def _shape(annotation: Any) -> str:
    """Decides whether an array in a file is one record or many."""
    annotation = _types.unwrapped(annotation)
    cls = typing.get_origin(annotation) or annotation
    if cls is Annotated:
        return _shape(typing.get_args(annotation)[0])
    if cls is typing.Union:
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
    refuse = functools.partial(_refuse, cls, where)
    return Plan.scalar(cls, dict.fromkeys(kinds, convert), f"{where} must be a {cls.__name__}", refuse)


def _in_usual_form(value: Any, wanted: list[Any]) -> Any:
    """Spells a time or an id as the libraries read it."""
    for cls in wanted if type(value) is str and str not in wanted else ():
        if cls in (datetime, date, time, UUID) and not isinstance(made := attempt(_scalar(cls, ""), value), Exception):
            return str(made[0])
    return value


def _member(cls: Any, where: str, names_first: bool) -> Parse:
    by_name = dict[str, Any](cls.__members__)
    by_value = {one.value: one for one in by_name.values() if type(one.value) is str}
    members = by_value | by_name if names_first else by_name | by_value

    def parse(value: Any) -> Any:
        try:
            return cls(value)
        except ValueError:
            raise ValueError(f"{where} must be a {cls.__name__}, but its {type(value).__name__} names no member") from None

    return Plan.choice(members, parse)


def _has_own_validate(cls: Any) -> bool:
    """Returns whether a class has a `model_validate` that reading it from JSON would bypass."""
    for_values, for_json = (
        hasattr(cls, name) and not getattr(cls, name).__module__.startswith("pydantic.")
        for name in ("model_validate", "model_validate_json")
    )
    return for_values and not for_json


def _validated(cls: Any) -> Parse:
    _types.describe(cls)  # This registers its classes.

    def parse(value: Any) -> Any:
        with _libraries.hiding_input(cls):
            return cls.model_validate(_plain(_libraries.with_changes(value, [cls], _libraries._exact_decimal)))

    return parse


def _has_code(annotation: Any) -> bool:
    """Returns whether making an object runs code of the program. `dataclass` and `NamedTuple` compile their methods from a text."""
    cls = typing.get_origin(annotation) or annotation
    methods: list[Any] = [getattr(cls, name, None) for name in ("__init__", "__new__", "__setattr__")]
    for descriptor in (inspect.getattr_static(cls, name, None) for name in _codec.fields_of(cls) or ()):
        methods += [getattr(descriptor, name, None) for name in ("fset", "__set__")]
    files = (one.__code__.co_filename for one in methods if hasattr(one, "__code__"))
    return hasattr(cls, "__post_init__") or any(file != "<string>" for file in files)


def _only_sets(cls: Any, fields: list[str]) -> bool:
    """Returns whether calling a class with these arguments does nothing but set its fields."""
    is_tuple = issubclass(cls, tuple)
    is_plain = type(cls) is type and (is_tuple or (dataclasses.is_dataclass(cls) and cls.__new__ is object.__new__))
    if not is_plain or _has_code(cls) or tuple(fields) != _codec.fields_of(cls):
        return False
    return is_tuple or sorted(_types.parameters(cls)) == sorted(fields)


def _literal(annotation: Any, where: str) -> Parse:
    options = typing.get_args(annotation)
    forms = [(one.name if isinstance(one, enum.Enum) else list(one) if type(one) is bytes else one, one) for one in options]
    forms += [(one.value, one) for one in options if isinstance(one, enum.Enum)]

    def parse(value: Any) -> Any:
        for form, one in forms:
            if type(value) is type(form) and value == form:
                return one
        _refuse(annotation, where, value)

    return Plan.choice({form: one for form, one in reversed(forms) if type(form) is str}, parse)
