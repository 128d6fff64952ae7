"""Lets pydantic and msgspec parse their own classes, and keeps the text of numbers for them and for `Decimal`."""

import contextlib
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

from millpond import _codec, _types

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
    if origin is typing.Union:
        options = _types.without_none(annotation)
        if all(getattr(getattr(one, "__struct_config__", None), "tag", None) is not None for one in options):
            return "msgspec"
        return "pydantic" if all(library_of(one) == "pydantic" for one in options) else None
    if hasattr(origin, "__struct_fields__"):
        return "msgspec"
    return "pydantic" if hasattr(origin, "__pydantic_validator__") or hasattr(origin, "__get_pydantic_core_schema__") else None


def without_input(error: Exception, annotation: Any = None) -> Exception:
    """Returns an error of pydantic or msgspec as a `ValueError` that quotes no value. Other errors stay as they are.

    With an `annotation`, it also leaves out the keys of dicts.
    """
    library = type(error).__module__.partition(".")[0]
    if library == "msgspec":
        return ValueError(re.sub(r"^(Invalid (?:enum )?value) .*?( - at `[^`]*`)?$", r"\1\2", str(error), flags=re.DOTALL))
    if not (library.startswith("pydantic") and hasattr(error, "errors")):
        return error
    classes = [cls for one in reachable(annotation, []) if isinstance(cls := typing.get_origin(one) or one, type)]
    names = {name for cls in classes for name in (cls.__name__, *(step for path, _ in _fields(cls) for step in path))}
    hides_keys = any(issubclass(cls, Mapping) and not _types.is_typed_dict(cls) for cls in classes)

    def problem(one: dict[str, Any]) -> str:
        place = ".".join("*" if hides_keys and step not in names else str(step) for step in one["loc"])
        message = re.sub(r"^Input tag '.*' found", "The tag found", one["msg"], flags=re.DOTALL)
        found = "" if one["type"] == "missing" else f" (found {type(one['input']).__name__})"
        return f"{place or 'the value'}: {message}{found}"

    return ValueError(f"{getattr(error, 'title', '')}: {'; '.join(map(problem, error.errors()))}")


@contextlib.contextmanager
def hiding_input(annotation: Any) -> Iterator[None]:
    """Applies `without_input` to the errors of a block."""
    try:
        yield
    except Exception as error:
        if (hidden := without_input(error, annotation)) is error:
            raise
        raise hidden from None


def parser_of_text(annotation: Any, repair: Callable[[Any, list[Any]], Any] | None = None) -> Callable[[str], Any]:
    """`repair` changes the parts of a document that the library has refused, for a second attempt."""
    library = importlib.import_module(str(library_of(annotation)))
    parts = reachable(annotation, [])
    rounds = library.__name__ == "pydantic" and Decimal in parts
    renamed = [f'"{name}"' for part in parts for name in _written_names(part)]
    members = [json.dumps(name, ensure_ascii=False) for part in parts for name in _values_by_name(part)]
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
            text = rewritten(text, functools.partial(with_aliases, aliases=_written_names))
        if members and any(name in text for name in members):
            text = rewritten(text, _enum_value)
        try:
            return read(text)
        except library.ValidationError as error:
            if repair is None or (repaired := rewritten(text, repair)) is text:
                raise without_input(error, annotation) from None
        with hiding_input(annotation):
            return read(repaired)

    return parse


def _written_names(cls: Any) -> dict[str, str]:
    """Returns names that sinks write or have written, each with the other one under which the library reads that field."""
    fields = _codec.pydantic_fields(cls).items() if isinstance(cls, type) else ()
    names = ((field.serialization_alias, field.validation_alias or name) for name, field in fields)
    return {written: read for written, read in names if written not in (None, read) and type(read) is str} | _renamed(cls)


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
    """Rows have the names of fields. A library would ignore those that a class renames, and take their defaults."""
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


def _values_by_name(cls: Any) -> dict[str, Any]:
    """Returns the plain values of an enum's members, by the names that are no values themselves."""
    members: dict[str, Any] = dict(cls.__members__) if isinstance(cls, enum.EnumMeta) else {}
    values = [one.value for one in members.values()]
    return {name: one.value for name, one in members.items() if isinstance(one.value, str | int | float) and name not in values}


def _enum_value(value: Any, wanted: list[Any]) -> Any:
    """Both libraries read only the value of a member, and sinks write the name if that value is a mere number."""
    classes = wanted if type(value) is str and str not in wanted else ()
    if any(value == one.value for cls in classes if isinstance(cls, enum.EnumMeta) for one in list[Any](cls)):
        return value
    return next((values[value] for values in map(_values_by_name, classes) if value in values), value)


def _alternatives(annotations: Iterable[Any]) -> Iterator[Any]:
    for one in map(_types.unwrapped, annotations):
        if typing.get_origin(one) is typing.Union:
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
