"""Lets pydantic and msgspec parse their own classes, and keeps the text of numbers for them and for `Decimal`."""

import enum
import functools
import importlib
import json
import re
import typing
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from decimal import Decimal
from typing import Annotated, Any

from millpond import _codec, _doubts, _times, _types

# A double keeps 15 digits.
_MAY_BE_ROUNDED = re.compile(r"[\d.]{17}|\d{16}|[eE]-0*[1-9]\d\d")
_OF_METADATA = {"pydantic": "pydantic", "annotated_types": "pydantic", "msgspec": "msgspec"}


class Number(float):
    """A number of JSON with a fraction or an exponent."""

    __slots__ = ("text",)

    def __init__(self, text: str) -> None:
        self.text = text


loads = json.JSONDecoder(parse_float=Number).decode


def dumps(value: Any) -> str:
    if type(value) is list:
        return f"[{','.join(map(dumps, value))}]"
    if type(value) is dict:
        if not all(isinstance(name, str) for name in value):
            raise TypeError("the names in JSON must be texts")
        return "{" + ",".join(f"{json.dumps(name)}:{dumps(one)}" for name, one in value.items()) + "}"
    return value.text if type(value) is Number else json.dumps(value)


def library_of(annotation: Any) -> str | None:
    """Returns the name of the library that parses values with this annotation, if there is one."""
    origin = typing.get_origin(annotation) or annotation
    if origin is Annotated:
        modules = (type(one).__module__.partition(".")[0] for one in annotation.__metadata__)
        return next((_OF_METADATA[module] for module in modules if module in _OF_METADATA), None)
    if origin in _types.UNIONS:
        options = _types.without_none(annotation)
        if all(getattr(getattr(one, "__struct_config__", None), "tag", None) is not None for one in options):
            return "msgspec"
        return "pydantic" if all(library_of(one) == "pydantic" for one in options) else None
    if hasattr(origin, "__struct_fields__"):
        return "msgspec"
    return "pydantic" if hasattr(origin, "__pydantic_validator__") or hasattr(origin, "__get_pydantic_core_schema__") else None


def parser_of_text(annotation: Any, module: str | None = None) -> Callable[[str], Any]:
    library = importlib.import_module(module or str(library_of(annotation)))
    parts = reachable(annotation, [])
    rounds = library.__name__ == "pydantic" and Decimal in parts
    renamed = [f'"{name}"' for part in parts for name in _renamed(part)]
    if library.__name__ == "msgspec":
        read = library.json.Decoder(annotation).decode
    elif isinstance(annotation, type) and hasattr(annotation, "model_validate_json"):
        read = annotation.model_validate_json
    else:
        read = library.TypeAdapter(annotation).validate_json

    def rewritten(text: str, change: Callable[[Any, list[Any]], Any]) -> str:
        value = loads(text)
        changed = with_changes(value, [annotation], change)
        return text if changed == value else dumps(changed)

    def parse(text: str) -> Any:
        if rounds and _MAY_BE_ROUNDED.search(text):
            text = rewritten(text, _exact_decimal)
        if renamed and any(name in text for name in renamed):
            text = rewritten(text, functools.partial(with_aliases, aliases=_renamed))
        try:
            return read(text)
        except library.ValidationError:
            if (by_value := rewritten(text, _enum_value)) is text:
                raise
        return read(by_value)

    has_times, has_members = any(map(_times.is_time, parts)), any(map(hides_numbers, parts))

    def parse_checked(text: str) -> Any:
        made = parse(text)
        if has_members or _times.FINER.search(text):
            check(loads(text), annotation)
        return made

    return parse_checked if has_times or has_members else parse


def hides_numbers(cls: Any) -> bool:
    """Returns whether a class is an `Enum` with numbers, of which sinks write the names."""
    is_plain = isinstance(cls, enum.EnumMeta) and not issubclass(cls, int | enum.Flag)
    return is_plain and any(type(one.value) is int for one in list[Any](cls))


def check(document: Any, annotation: Any) -> None:
    """Raises the doubts about what a library makes of a document."""

    def checked(value: Any, wanted: list[Any]) -> Any:
        if type(value) is str and str not in wanted and any(map(_times.is_time, wanted)) and _times.FINER.search(value):
            _times.doubt()
        for cls in filter(hides_numbers, wanted if type(value) is int and int not in wanted else ()):
            if any(one.value == value for one in cls):
                _doubts.raise_("enum_in_other_form", f"a sink would not write {cls.__name__} as it was read", cls.__name__)
        return value

    with_changes(document, [annotation], checked)


def _renamed(cls: Any) -> dict[str, str]:
    fields, encoded = getattr(cls, "__struct_fields__", ()), getattr(cls, "__struct_encode_fields__", ())
    return {name: other for name, other in zip(fields, encoded, strict=True) if name not in encoded}


def reads_names(cls: Any) -> bool:
    """Returns whether pydantic takes the name of a field besides its alias."""
    config = getattr(cls, "model_config", None) or getattr(cls, "__pydantic_config__", None) or {}
    return bool(config.get("populate_by_name") or config.get("validate_by_name"))


def aliases_of(cls: Any) -> dict[str, str]:
    """Like `_renamed`, also for pydantic. A class that reads the names, or whose validator may, has none."""
    hooks = getattr(getattr(cls, "__pydantic_decorators__", None), "model_validators", {}).values()
    if reads_names(cls) or any(one.info.mode != "after" for one in hooks):
        return {}
    given = {name: field.validation_alias or name for name, field in _codec.pydantic_fields(cls).items()}
    return {name: one for name, one in given.items() if isinstance(one, str) and name not in given.values()} | _renamed(cls)


@functools.lru_cache(maxsize=1024)
def _naming(cls: type, aliases: Callable[[Any], dict[str, str]]) -> tuple[dict[str, str], frozenset[str]]:
    """Returns the aliases of a class, and the names under which it reads its fields."""
    renamed = aliases(cls)
    return renamed, frozenset(renamed.get(name, name) for name in _codec.fields_of(cls) or ())


def with_aliases(value: Any, wanted: list[Any], aliases: Callable[[Any], dict[str, str]] = aliases_of) -> Any:
    """Sinks write the names of fields. A library would ignore those that a class renames, and take their defaults."""
    if type(value) is not dict:
        return value
    found = [_naming(cls, aliases) for cls in (typing.get_origin(one) or one for one in wanted) if isinstance(cls, type)]
    known = {name for _, read in found for name in read}
    names = {name: other for renamed, _ in found for name, other in renamed.items() if other not in value and name not in known}
    return {names.get(name, name): one for name, one in value.items()}


def _exact_decimal(value: Any, wanted: list[Any]) -> Any:
    """Pydantic reads a number as a double first, and a text exactly."""
    is_decimal = type(value) is Number and Decimal in wanted and float not in wanted
    return value.text if is_decimal and Decimal(value.text) != Decimal(repr(value)) else value


def _enum_value(value: Any, wanted: list[Any]) -> Any:
    """Sinks write the name of a member, and both libraries read only its value."""
    for cls in wanted:
        if type(value) is str and isinstance(cls, enum.EnumMeta) and str not in wanted:
            values: dict[str, Any] = {name: one.value for name, one in dict[str, Any](cls.__members__).items()}
            if isinstance(values.get(value), str | int | float) and value not in values.values():
                return values[value]
    return value


def _alternatives(annotations: Iterable[Any]) -> Iterator[Any]:
    for one in map(_types.unwrapped, annotations):
        if typing.get_origin(one) in _types.UNIONS:
            yield from _alternatives(typing.get_args(one))
        elif typing.get_origin(one) is Annotated:
            yield from _alternatives([one.__origin__])
        elif getattr(one, "__pydantic_root_model__", False):
            yield from _alternatives([one.model_fields["root"].annotation])
        else:
            yield one


@functools.lru_cache(maxsize=1024)
def _fields(cls: Any) -> list[tuple[list[str | int], Any]]:
    """Returns the annotations of the fields of a class, each with a path at which JSON may have the field."""
    if hasattr(cls, "__struct_fields__"):
        hints, names = _types.hints(cls), zip(cls.__struct_fields__, cls.__struct_encode_fields__, strict=True)
        return [([encoded], hints.get(name, Any)) for name, encoded in names]
    found = []
    for name, field in _codec.pydantic_fields(cls).items():
        for alias in [name, *getattr(field.validation_alias, "choices", [field.validation_alias or name])]:
            found.append((getattr(alias, "path", [alias]), field.annotation))
    return found or [([name], annotation) for name, annotation in _types.hints(cls).items()]


def _parts(annotation: Any, place: str | int | None) -> list[Any]:
    """Returns the annotations of the part at a name or an index, or of all parts. A list stands for the rest of a path."""
    origin, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    if isinstance(annotation, list) or _types.is_record(origin) or _types.is_typed_dict(origin):
        fields = annotation if isinstance(annotation, list) else _fields(origin)
        found = [(path, _types.substituted(one, annotation)) for path, one in fields if place in (None, path[0])]
        return [[(path[1:], one)] if path[1:] else one for path, one in found]
    if origin in (Callable, typing.Literal):
        return []
    if origin is tuple and ... not in arguments and isinstance(place, int):
        return list(arguments[place : place + 1])
    return list(arguments[1:] if isinstance(origin, type) and issubclass(origin, Mapping) else arguments)


def reachable(annotation: Any, found: list[Any]) -> list[Any]:
    """Returns all types that a value with this annotation can contain."""
    for one in _alternatives([annotation]):
        if one not in found:
            found.append(one)
            for part in _parts(one, None):
                reachable(part, found)
    return found


def with_changes(value: Any, annotations: list[Any], change: Callable[[Any, list[Any]], Any]) -> Any:
    """Replaces a document and each of its parts by `change(value, the types that it may become)`."""
    wanted = list(_alternatives(annotations))
    value = change(value, wanted)

    def changed(place: str | int) -> Any:
        parts = {id(part): part for one in wanted for part in _parts(one, place)}
        return with_changes(value[place], list(parts.values()), change)

    if isinstance(value, dict):
        return {name: changed(name) for name in value}
    return [changed(index) for index in range(len(value))] if type(value) in (list, tuple, deque) else value
