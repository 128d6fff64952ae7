"""What the parser needs for the flag `is_basic`: the annotations that fdf0251 obeyed, and how it chose in a union."""

import enum
import json
import typing
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, Literal
from uuid import UUID

from millpond import _libraries, _loss, _types
from millpond._libraries import Number

_OBEYED = (typing.Union, list, tuple, set, frozenset, dict, str, int, bool, float, Decimal, datetime, date, time, UUID)

# The native module reads `-0` as a float.
loads = json.JSONDecoder(parse_float=Number, parse_int=lambda text: -0.0 if text == "-0" else int(text)).decode


def is_ignored(annotation: Any) -> bool:
    """Returns whether a value with this annotation passes as it is."""
    cls = typing.get_origin(annotation) or annotation
    return not (cls in _OBEYED or isinstance(cls, enum.EnumMeta) or hasattr(cls, "model_validate") or _types.is_record(cls))


def through_float(value: Any) -> Any:
    """Gives a number the spelling of its float, such as 10.5 for 10.50, unless that loses digits."""
    return float(value) if type(value) is Number and not _loss.is_rounded(value) else value


def _refuses(annotation: Any, value: Any) -> bool:
    if typing.get_origin(annotation) is Literal:
        forms = [
            form
            for one in typing.get_args(annotation)
            for form in ([one.name, one.value] if isinstance(one, enum.Enum) else [list(one) if type(one) is bytes else one])
        ]
        return not any(type(value) is type(form) and value == form for form in forms)
    config: Any = getattr(annotation, "__struct_config__", None)
    has_tag = type(value) is dict and getattr(config, "tag", None) is not None
    return has_tag and value.get(config.tag_field, config.tag) != config.tag


def _contradicts(annotation: Any, value: Any) -> bool:
    """Returns whether a `Literal` or a tag says that a value is of another class."""
    found = []

    def look(part: Any, wanted: list[Any]) -> Any:
        found.append(bool(wanted) and all(_refuses(one, part) for one in wanted))
        return part

    _libraries.with_changes(value, [annotation], look)
    return any(found)


def _was_refused(annotation: Any, value: Any) -> bool:
    """Returns whether today's parser takes a scalar that fdf0251 left to the next alternative."""
    if annotation is Decimal and isinstance(value, float):
        return float(f"{value:.15g}") != value
    return annotation is datetime and type(value) is str and value.endswith("]")


class Ranking(_loss.Ranking):
    """Takes the first alternative that fits, unless that loses digits, fields or the class."""

    def __init__(self, options: list[Any]) -> None:
        self._options = [Any if is_ignored(one) else one for one in options]
        super().__init__(self._options)

    def positions(self, value: Any) -> list[int]:
        if type(value) in (dict, list) or (type(value) in (int, Number) and _loss.is_rounded(value)):
            return sorted(super().positions(value), key=lambda at: _contradicts(self._options[at], value))
        return sorted(range(len(self._options)), key=lambda at: _was_refused(self._options[at], value))
