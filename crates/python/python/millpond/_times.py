"""Notices a time that a parser has cut to the microseconds that Python has."""

import re
from collections import deque
from datetime import datetime, time
from typing import Any, TypeVar

from millpond import _codec, _doubts

T = TypeVar("T")
FINER = re.compile(r":\d\d[.,](\d{6})0*[1-9]")
"""Finds the microseconds of a time that has further digits."""


def doubt() -> None:
    _doubts.raise_("cut_time", "a time is finer than the microseconds that Python has")


def is_time(annotation: Any) -> bool:
    """Pydantic has classes such as `AwareDatetime`."""
    is_of_pydantic = getattr(annotation, "__module__", None) == "pydantic.types"
    return annotation in (datetime, time) or (is_of_pydantic and getattr(annotation, "__name__", "").endswith("Datetime"))


def checked(made: T, text: str) -> T:
    """Returns what a library has made of a text, and raises the doubt if that has one of its finer times."""
    # pydantic cuts the rest off, and msgspec rounds it.
    cut = {(int(digits) + up) % 1_000_000 for digits in FINER.findall(text) for up in (0, 1)}
    waiting: list[Any] = [made] if cut else []
    seen = set()
    while waiting:
        value = waiting.pop()
        if isinstance(value, datetime | time) and value.microsecond in cut:
            doubt()
            break
        if value is None or isinstance(value, str | int | float) or id(value) in seen:
            continue
        seen.add(id(value))
        if isinstance(value, dict):
            waiting += [*value, *value.values()]
        elif isinstance(value, list | tuple | set | frozenset | deque):
            waiting += value
        else:
            waiting += [getattr(value, name, None) for name in _codec.fields_of(type(value)) or ()]
    return made
