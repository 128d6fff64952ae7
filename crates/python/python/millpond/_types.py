"""What annotations are used for: to parse JSON into classes, and to notice that the class of a state has changed."""

import contextlib
import enum
import inspect
import sys
import types
import typing
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from millpond import _codec
from millpond.errors import _Malformed

Duration = float | timedelta
"""Seconds, or a `timedelta`."""

_FROM_TEXT: dict[Any, Callable[[str], Any]] = {
    # Python 3.10 does not know the Z.
    datetime: lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),
    date: date.fromisoformat,
    time: time.fromisoformat,
    UUID: UUID,
}


def milliseconds(duration: Duration | None) -> int | None:
    if duration is None:
        return None
    exact = 1000 * (duration.total_seconds() if isinstance(duration, timedelta) else duration)
    if exact < 0 or abs(exact - round(exact)) > 1e-3:
        raise ValueError(f"a duration must be whole milliseconds and not negative, but it is {duration!r} (numbers are seconds)")
    return round(exact)


def epoch_ms(moment: datetime | int) -> int:
    """Returns milliseconds since 1970."""
    if isinstance(moment, datetime):
        if moment.tzinfo is None:
            raise ValueError(f"{moment} has no time zone, so it would be another time on another machine")
        moment = (moment - datetime.fromisoformat("1970-01-01T00:00+00:00")) // timedelta(milliseconds=1)
    if not isinstance(moment, int) or not 0 <= moment < 2**63:
        raise ValueError(f"a time must be a datetime, or an int of milliseconds since 1970, but it is {moment!r}")
    return moment


def hints(annotated: Any) -> dict[str, Any]:
    """Returns the annotations of a function or a class, without those that cannot be resolved."""
    try:
        return typing.get_type_hints(annotated)
    except TypeError:
        return {}
    except NameError:
        found: dict[str, Any] = {}
        scope = getattr(sys.modules.get(annotated.__module__), "__dict__", {})
        for name, annotation in getattr(annotated, "__annotations__", {}).items():
            with contextlib.suppress(NameError):
                found |= typing.get_type_hints(types.SimpleNamespace(__annotations__={name: annotation}), scope)
        return found


def parameter(function: Callable[..., Any], position: int) -> Any:
    """Returns the annotation of a parameter, or None."""
    found = hints(function)
    names = list(inspect.signature(function).parameters) if found else []
    return found.get(names[position]) if position < len(names) else None


def without_none(annotation: Any) -> list[Any]:
    """Returns the alternatives of an annotation but None."""
    is_union = typing.get_origin(annotation) in (typing.Union, types.UnionType)
    return [one for one in (typing.get_args(annotation) if is_union else [annotation]) if one is not type(None)]


def is_record(annotation: Any) -> bool:
    return typing.get_origin(annotation) is None and isinstance(annotation, type) and _codec.fields_of(annotation) is not None


def describe(annotation: Any, outer: tuple[type, ...] = ()) -> str:
    """Returns a text with the names and types of all fields. It is the same in all versions of Python."""
    origin, arguments = typing.get_origin(annotation), typing.get_args(annotation)
    if origin in (typing.Union, types.UnionType):
        return " | ".join(sorted(describe(one, outer) for one in arguments))
    if origin is not None:
        return f"{describe(origin)}[{', '.join(describe(one, outer) for one in arguments)}]"
    if is_record(annotation) and annotation not in outer:
        _codec.names_of(annotation)
        found, inner = hints(annotation), (*outer, annotation)
        fields = (f"{name}: {describe(found.get(name, Any), inner)}" for name in _codec.fields_of(annotation) or ())
        return f"{annotation.__name__}({', '.join(fields)})"
    if isinstance(annotation, enum.EnumMeta):
        _codec.names_of(annotation)
    return "None" if annotation is type(None) else getattr(annotation, "__name__", str(annotation).removeprefix("typing."))


def state_type(annotation: Any) -> str | None:
    """Returns what a checkpoint records about states with this annotation. Without a class in it, there is nothing to record."""
    text = " | ".join(sorted(describe(one) for one in without_none(annotation)))
    return text if "(" in text else None


def parser_of_records(annotation: Any) -> Callable[[Any], Any]:
    parse = parser(annotation, "the record")

    def parse_record(value: Any) -> Any:
        if isinstance(value, _Malformed):
            raise ValueError(f"the record is no JSON: {value.reason}")
        return parse(value)

    return parse_record


def parser(annotation: Any, where: str) -> Callable[[Any], Any]:
    """Returns a function that checks a JSON value against an annotation, and converts it."""
    origin, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)

    def checked(value: Any, *kinds: type) -> Any:
        if type(value) not in kinds:
            raise TypeError(f"{where} must be {describe(annotation)}, but it is {value!r:.100}")
        return value

    if origin in (typing.Union, types.UnionType):
        return _first_that_fits([parser(one, where) for one in without_none(annotation)], type(None) in arguments)
    if origin in (str, int, bool):
        return lambda value: checked(value, origin)
    if origin is float:
        return lambda value: float(checked(value, int, float))
    if origin is Decimal:
        return lambda value: _decimal(checked(value, str, int, float), where)
    if origin in _FROM_TEXT:
        return lambda value: _from_text(origin, checked(value, str), where)
    if isinstance(origin, enum.EnumMeta):
        members: dict[str, Any] = dict(origin.__members__)
        return lambda value: members[value] if isinstance(value, str) and value in members else origin(value)
    if origin is tuple and arguments and arguments[-1] is not Ellipsis:
        parts = [parser(one, f"a part of {where}") for one in arguments]
        return lambda value: tuple(parse(one) for parse, one in zip(parts, checked(value, list), strict=True))
    if origin in (list, tuple, set, frozenset):
        part = parser(arguments[0] if arguments else Any, f"a part of {where}")
        return lambda value: origin([part(one) for one in checked(value, list)])
    if origin is dict:
        key, part = int if arguments[:1] == (int,) else str, parser(arguments[1] if arguments else Any, f"a value of {where}")
        return lambda value: {key(name): part(one) for name, one in checked(value, dict).items()}
    if hasattr(origin, "model_validate"):
        return lambda value: origin.model_validate(value)
    if is_record(origin):
        return _record_parser(origin, checked)
    return lambda value: value


def _from_text(cls: type, text: str, where: str) -> Any:
    try:
        return _FROM_TEXT[cls](text)
    except ValueError as error:
        raise ValueError(f"{where} must be a {cls.__name__}, but it is {text!r:.100}") from error


def _decimal(value: str | int | float, where: str) -> Decimal:
    if isinstance(value, float) and float(f"{value:.15g}") != value:
        raise ValueError(f"{where} is a number with more than 15 digits, of which JSON has lost some. Send it as a text")
    return Decimal(str(value))


def _record_parser(cls: type, checked: Callable[..., Any]) -> Callable[[Any], Any]:
    """Fields that the class lacks are ignored."""
    _codec.names_of(cls)
    found = hints(cls)
    if unknown := [name for name in getattr(cls, "__annotations__", {}) if name not in found]:
        raise TypeError(f"the annotation of {cls.__name__}.{unknown[0]} names something that its module lacks. Define it there")
    parsers: dict[str, Callable[[Any], Any]] = {}

    def parse(value: Any) -> Any:
        # Not earlier, because a class can contain itself.
        if not parsers:
            parsers.update({name: parser(found.get(name), f"{cls.__name__}.{name}") for name in _codec.fields_of(cls) or ()})
        return cls(**{name: parsers[name](one) for name, one in checked(value, dict).items() if name in parsers})

    return parse


def _first_that_fits(parsers: list[Callable[[Any], Any]], is_optional: bool) -> Callable[[Any], Any]:
    def parse(value: Any) -> Any:
        if value is None and is_optional:
            return None
        for one in parsers[:-1]:
            try:
                return one(value)
            except (TypeError, ValueError):
                continue
        return parsers[-1](value)

    return parse
