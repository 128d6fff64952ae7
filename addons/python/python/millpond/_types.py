"""Reads annotations, durations and times."""

import annotationlib
import contextlib
import dataclasses
import enum
import functools
import inspect
import math
import operator
import sys
import types
import typing
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Any

from millpond import _codec

Duration = float | timedelta
"""Seconds, or a `timedelta`."""

_EPOCH, _MILLISECOND = datetime.fromisoformat("1970-01-01T00:00+00:00"), timedelta(milliseconds=1)
# By name, because `typing_extensions` has its own.
_QUALIFIERS = ("Final", "Required", "NotRequired", "ReadOnly")


def milliseconds(duration: Duration | None, name: str = "a duration") -> int | None:
    """`name` is that of the argument, for errors."""
    if duration is None:
        return None
    if not isinstance(duration, timedelta | typing.SupportsFloat):
        raise TypeError(f"{name} must be a number of seconds or a timedelta, but it is {duration!r}")
    exact = 1000 * (duration.total_seconds() if isinstance(duration, timedelta) else duration)
    if not 0 <= exact < 2**64 or abs(exact - round(exact)) > 1e-3:
        raise ValueError(f"{name} must be whole milliseconds and not negative, but it is {duration!r} (numbers are seconds)")
    return round(exact)


def wait_ms(timeout: Duration | None) -> int | None:
    """Like `milliseconds`, and rounds up, because the time of a wait is often computed from a deadline."""
    seconds = timeout.total_seconds() if isinstance(timeout, timedelta) else timeout
    if isinstance(seconds, float) and 0 < seconds < 1e9:
        return math.ceil(1000 * seconds - 1e-6)
    return milliseconds(timeout, "timeout")


def epoch_ms(moment: datetime | int) -> int:
    """Returns milliseconds since 1970."""
    if isinstance(moment, datetime):
        if moment.tzinfo is None:
            raise ValueError("a datetime has no time zone, so it would be another time on another machine")
        moment = (moment - _EPOCH) // _MILLISECOND
    if not isinstance(moment, int) or not 0 <= moment < 2**63:
        found = "out of that range" if isinstance(moment, int) else f"of the type {type(moment).__name__}"
        raise ValueError(f"a time must be a datetime, or an int of milliseconds since 1970, but it is {found}")
    return int(moment)


def annotations(annotated: Any) -> dict[str, Any]:
    """Returns the annotations as they are written. They may name what exists only for a type checker."""
    return annotationlib.get_annotations(annotated, format=annotationlib.Format.FORWARDREF)


def parameters(function: Callable[..., Any]) -> Mapping[str, inspect.Parameter]:
    return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF).parameters


def hints(annotated: Any, include_extras: bool = False) -> dict[str, Any]:
    """Returns the annotations of a function or a class, without those that cannot be resolved."""
    try:
        return typing.get_type_hints(annotated, include_extras=include_extras)
    except TypeError:
        return {}
    except NameError:
        found: dict[str, Any] = {}
        scope = getattr(sys.modules.get(annotated.__module__), "__dict__", {})
        for name, annotation in annotations(annotated).items():
            with contextlib.suppress(NameError):
                alone = types.SimpleNamespace(__annotations__={name: annotation})
                found |= typing.get_type_hints(alone, scope, include_extras=include_extras)
        return found


def parameter(function: Callable[..., Any], position: int) -> Any:
    """Returns the annotation of a parameter, or None."""
    found = hints(function)
    names = list(parameters(function)) if found else []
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


def is_typed_dict(cls: Any) -> bool:
    return isinstance(cls, type) and hasattr(cls, "__required_keys__")


def required_keys(cls: Any) -> set[str]:
    """The class itself misses `Required` and `NotRequired` in annotations that are texts."""
    required = set(cls.__required_keys__)
    for name, annotation in hints(cls, include_extras=True).items():
        while typing.get_origin(annotation) is typing.Annotated or special_form(annotation) == "ReadOnly":
            annotation = typing.get_args(annotation)[0]
        if special_form(annotation) == "Required":
            required.add(name)
        elif special_form(annotation) == "NotRequired":
            required.discard(name)
    return required


def special_form(annotation: Any) -> str | None:
    origin = typing.get_origin(annotation) or annotation
    return getattr(origin, "_name", None) if type(origin).__module__.startswith("typing") else None


def unwrapped(annotation: Any) -> Any:
    """Returns the type that an alias, a `NewType`, a type variable or a qualifier such as `Final` stands for."""
    origin = typing.get_origin(annotation) or annotation
    if special_form(annotation) in _QUALIFIERS:
        return unwrapped(next(iter(typing.get_args(annotation)), Any))
    if type(origin).__name__ == "TypeAliasType":
        return unwrapped(substituted(origin.__value__, annotation))
    if isinstance(annotation, typing.TypeVar):
        return unwrapped(annotation.__bound__ or functools.reduce(operator.or_, annotation.__constraints__ or [Any]))
    if isinstance(annotation, dataclasses.InitVar):
        return unwrapped(annotation.type)
    if hasattr(annotation, "__supertype__"):
        return unwrapped(annotation.__supertype__)
    return type(None) if annotation is None else str if special_form(annotation) == "LiteralString" else annotation


def substituted(annotation: Any, generic: Any) -> Any:
    """Replaces type variables by the arguments of a generic type such as `Page[int]`."""
    given = dict(zip(getattr(typing.get_origin(generic), "__parameters__", ()), typing.get_args(generic), strict=False))
    if isinstance(annotation, typing.TypeVar):
        return given.get(annotation, annotation)
    variables = getattr(annotation, "__parameters__", ()) if given and typing.get_origin(annotation) else ()
    return annotation[tuple(given.get(one, one) for one in variables)] if variables else annotation


def field_hints(annotation: Any) -> dict[str, Any]:
    """Returns the annotations of a class, with the arguments that it and its generic bases have been given."""
    cls = typing.get_origin(annotation) or annotation
    found = hints(cls, include_extras=True)
    own = () if is_typed_dict(cls) else annotations(cls)
    for base in reversed(vars(cls).get("__orig_bases__", cls.__bases__)):
        if isinstance(typing.get_origin(base) or base, type):
            found |= {name: one for name, one in field_hints(base).items() if name not in own}
    return {name: substituted(one, annotation) for name, one in found.items()}
