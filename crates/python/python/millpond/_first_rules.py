"""The parser of the first releases. It reads the batches that they have planned, whose output must stay what was committed.

Do not correct anything here, not even a message. The later batches of their directories get the corrections in `_first_forms`.
"""

import enum
import types
import typing
from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

from millpond import _codec
from millpond._types import describe, hints, is_record, without_none

_FROM_TEXT: dict[Any, Callable[[str], Any]] = {
    # Python 3.10 does not know the Z.
    datetime: lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),
    date: date.fromisoformat,
    time: time.fromisoformat,
    UUID: UUID,
}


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
