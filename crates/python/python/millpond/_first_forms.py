"""Gives values the form that the first releases gave them, so that the same input finds its keys in their directories.

It differs from `_first_rules` only where that refused a document, lost digits or fields, or took the wrong class of a union.
"""

import dataclasses
import enum
import json
import typing
from collections.abc import Iterator
from decimal import Decimal
from typing import Annotated, Any, Literal

from millpond import _codec, _doubts, _first_rules, _libraries, _loss, _parse, _types
from millpond._libraries import Number
from millpond._parse import Parse, _plain, attempt, either
from millpond.errors import _Document

_CONTAINERS = (*_types.UNIONS, list, tuple, set, frozenset, dict)
_CONVERTED = (*_CONTAINERS, str, int, bool, float, Decimal, *_first_rules._FROM_TEXT)


def _rounded_integer(text: str) -> int | float:
    return int(text) if text != "-0" and -(2**63) <= int(text) < 2**64 else float(text)


# The native module reads `-0` as a float.
_exact = json.JSONDecoder(parse_float=Number, parse_int=lambda text: -0.0 if text == "-0" else int(text)).decode
_rounded = json.JSONDecoder(parse_int=_rounded_integer).decode


def is_ignored(annotation: Any) -> bool:
    """Returns whether the first releases passed a value with this annotation on as it was."""
    cls = typing.get_origin(annotation) or annotation
    return not (cls in _CONVERTED or isinstance(cls, enum.EnumMeta) or hasattr(cls, "model_validate") or _types.is_record(cls))


def visited(annotation: Any, seen: list[Any]) -> Iterator[Any]:
    """Returns an annotation, and those inside it that the first releases looked at."""
    cls, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    if annotation in (..., type(None), *seen):
        return
    seen.append(annotation)
    yield annotation
    if cls is dict and arguments and arguments[0] not in (str, int, Any, object):
        yield Annotated[arguments[0], "a key, which stayed a text"]
    parts = arguments if cls in _CONTAINERS else ()
    if _types.is_record(cls) and not hasattr(cls, "model_validate"):
        parts = tuple(one for one in _types.hints(cls).values() if _types.special_form(one) != "ClassVar")
    for part in parts:
        yield from visited(part, seen)


def ignored_in(annotation: Any) -> list[Any]:
    return [one for one in visited(annotation, []) if is_ignored(one) and one not in (Any, object)]


def has_other_tag(value: Any, cls: Any) -> bool:
    config: Any = getattr(cls, "__struct_config__", None)
    return (
        type(value) is dict and getattr(config, "tag", None) is not None and value.get(config.tag_field, config.tag) != config.tag
    )


def by_field_names(value: dict[str, Any], cls: Any) -> dict[str, Any]:
    """Undoes the renaming of a class of msgspec."""
    names = dict(zip(cls.__struct_encode_fields__, cls.__struct_fields__, strict=True))
    others = {name: one for name, one in value.items() if name not in names}
    return others | {names[name]: one for name, one in value.items() if name in names}


def _contradicts(value: Any, annotation: Any) -> bool:
    """Returns whether a `Literal` or a tag says that a value is of another class."""
    found = []

    def refuses(part: Any, one: Any) -> bool:
        if typing.get_origin(one) is Literal:
            return isinstance(attempt(_parse._literal(one, ""), part), Exception)
        return has_other_tag(part, one)

    def look(part: Any, wanted: list[Any]) -> Any:
        found.append(bool(wanted) and all(refuses(part, one) for one in wanted))
        return part

    _libraries.with_changes(value, [annotation], look)
    return any(found)


class _Ranking(_loss.Ranking):
    def __init__(self, options: list[Any]) -> None:
        self._options = [Any if is_ignored(one) else one for one in options]
        super().__init__(self._options)

    def positions(self, value: Any) -> list[int]:
        return sorted(super().positions(value), key=lambda at: _contradicts(value, self._options[at]))


class Values(_parse.Parser):
    _ranking = _Ranking

    @staticmethod
    def _hints(annotation: Any) -> dict[str, Any]:
        return _types.hints(typing.get_origin(annotation) or annotation)

    def _any(self, value: Any) -> Any:
        return _plain(value)

    def _parser(self, annotation: Any, where: str) -> Parse:
        cls, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        if isinstance(annotation, dataclasses.InitVar):
            return self._parser(annotation.type, where)
        if is_ignored(annotation):
            return _plain
        if hasattr(cls, "model_validate"):
            return _model(cls, where)
        if cls is dict:
            parts = (int if arguments[:1] == (int,) else str, arguments[1] if arguments else Any)
            return self._map(dict.__class_getitem__(parts), where)
        if _types.is_record(cls):
            return self._record(cls, where)
        parse, first = super()._parser(annotation, where), _first_rules.parser(annotation, where)
        if cls is not Decimal and cls not in _types.UNIONS:
            return parse
        as_before = either(lambda value: first(_plain(value)), parse, error_of=1)

        def can_lose(value: Any) -> bool:
            return type(value) in (dict, list) or (type(value) in (int, Number) and _loss.is_rounded(value))

        return lambda value: parse(value) if can_lose(value) else as_before(value)

    def _of_library(self, annotation: Any, where: str) -> Parse | None:
        return None

    def _record(self, annotation: Any, where: str) -> Parse:
        parse, parsers = super()._record(annotation, where), self._fields(annotation)
        if (library := _libraries.library_of(annotation)) is None:
            return parse
        of_library = _parse.Parser(annotation, where)._of_value

        def with_aliases(value: Any) -> Any:
            if type(value) is not dict:
                return of_library(value)
            if library == "msgspec":
                return parse(by_field_names(value, annotation))
            return annotation(**{name: parsers.get(name, _plain)(one) for name, one in value.items()})

        return with_aliases


def validated(cls: Any) -> Parse:
    """Returns a parser that calls the `model_validate` of a class."""
    return lambda value: cls.model_validate(_plain(_libraries.with_changes(value, [cls], _libraries._exact_decimal)))


def _model(cls: Any, where: str) -> Parse:
    if _libraries.library_of(cls) and not has_own_validate(cls):
        return either(validated(cls), _parse.Parser(cls, where)._of_value)
    return validated(cls)


def has_own_validate(cls: Any) -> bool:
    """Returns whether a class has a `model_validate` that reading it from JSON would bypass."""
    for_values, for_json = (
        hasattr(cls, name) and not getattr(cls, name).__module__.startswith("pydantic.")
        for name in ("model_validate", "model_validate_json")
    )
    return for_values and not for_json


def _may_lose_fields(annotation: Any) -> bool:
    cls = typing.get_origin(annotation) or annotation
    fields = _codec.pydantic_fields(cls).values() if dataclasses.is_dataclass(cls) else ()
    is_renamed = getattr(cls, "__struct_fields__", ()) != getattr(cls, "__struct_encode_fields__", ())
    has_aliases = is_renamed or any(field.validation_alias for field in fields)
    return has_aliases or isinstance(annotation, dataclasses.InitVar) or len(_types.without_none(annotation)) > 1


def parser(annotation: Any) -> Parse:
    """Returns the function that makes the records of a source."""
    first, values = _first_rules.parser(annotation, "the record"), Values(annotation)._of_value
    may_lose_fields = any(map(_may_lose_fields, visited(annotation, [])))

    def as_before(value: Any) -> Any:
        # A class may change its input, which `corrected` reads again.
        return first(_rounded(value.text) if type(value) is _Document else _plain(value))

    def corrected(value: Any) -> Any:
        return values(_exact(value.text) if type(value) is _Document else value)

    unless_refused = either(as_before, corrected, error_of=1)

    def parse(value: Any) -> Any:
        if not (may_lose_fields or (type(value) is _Document and _libraries._MAY_BE_ROUNDED.search(value.text))):
            return unless_refused(value)
        made, before = corrected(value), attempt(as_before, value)
        if not isinstance(before, Exception) and not is_same(made, before[0]):
            _doubts.raise_("corrected_record", "a record keeps digits, fields or a class that the release fdf0251 lost")
        return made

    return parse


def is_same(one: Any, other: Any) -> bool:
    """Unlike `==`, this tells 5 from 5.0. Between functions, a value need not have an encoding."""
    try:
        return _doubts.trial_bytes(one) == _doubts.trial_bytes(other)
    except (TypeError, ValueError):
        return repr(one) == repr(other) or (one == other) is True
