"""Lets classes decide what sinks write for their objects. The native module uses these tables in place of `_codec.ENCODERS`."""

import contextvars
import enum
import functools
import json
import sys
import typing
from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any, Literal, NamedTuple

from millpond import _codec, _libraries, _millpond, _types

_SERIALIZERS = ("PlainSerializer", "WrapSerializer", "EncodedStr", "EncodedBytes")
LEFT_OUT: contextvars.ContextVar[list[Any]] = contextvars.ContextVar("left_out")
"""Collects the values of excluded fields, if it is set."""


@functools.lru_cache(maxsize=1024)
def _exclusions(cls: type) -> dict[str, Callable[[Any], object]]:
    """Returns the fields that may be left out, each with a test of its value."""
    found: dict[str, Callable[[Any], object]] = {}
    hints = _types.hints(cls, include_extras=True)
    for name in _codec.fields_of(cls) or hints:
        # A plain dataclass can have pydantic's `Field` as a default, or in `Annotated`.
        default = getattr(getattr(cls, "__dataclass_fields__", {}).get(name), "default", None)
        declared = _codec.pydantic_fields(cls).get(name)
        for field in [declared] if declared else [default, *getattr(_types.unwrapped(hints.get(name)), "__metadata__", ())]:
            if getattr(field, "exclude", None) is True:
                found[name] = lambda _: True
            elif test := getattr(field, "exclude_if", None):
                found[name] = test
        if any(_codec.is_unset(one) for one in typing.get_args(hints.get(name))):
            found[name] = lambda value: _codec.is_unset(type(value))
    return found


def _without_excluded(cls: Any, fields: dict[str, Any]) -> dict[str, Any]:
    excluded = [name for name, is_excluded in _exclusions(cls).items() if name in fields and is_excluded(fields[name])]
    LEFT_OUT.get([]).extend(fields[name] for name in excluded)
    return {name: one for name, one in fields.items() if name not in excluded}


def _excludes_keys(annotation: Any) -> bool:
    """A `TypedDict` is a plain dict at run time, so only the class around it knows which keys are excluded."""
    return _types.is_typed_dict(annotation) and bool(_exclusions(annotation))


def _public_keys(value: Any, wanted: list[Any]) -> Any:
    for cls in filter(_excludes_keys, wanted if isinstance(value, dict) else ()):
        value = _without_excluded(cls, value)
    return value


def _public_fields(fields: tuple[str, ...], has_dicts: bool, value: Any) -> dict[str, Any]:
    public = _without_excluded(type(value), {name: getattr(value, name) for name in fields})
    if has_dicts:
        public = _libraries.with_changes(public, [type(value)], _public_keys)
    extra = getattr(value, "__pydantic_extra__", None) or {}
    return public | {name: one for name, one in extra.items() if name not in fields}


_adapter: Callable[[Any], Any] = functools.lru_cache(maxsize=1024)(lambda hint: sys.modules["pydantic"].TypeAdapter(hint))


def _own_json(value: Any) -> str:
    if hasattr(value, "model_dump_json"):
        return str(value.model_dump_json(by_alias=True))
    if hasattr(value, "__struct_fields__"):
        return str(sys.modules["msgspec"].json.encode(value).decode())
    return str(_adapter(type(value)).dump_json(value, by_alias=True).decode())


def _aliases(cls: Any) -> dict[str, str]:
    """Returns the names under which a class writes its fields, where they differ."""
    given = {name: field.serialization_alias or field.alias for name, field in _codec.pydantic_fields(cls).items()}
    return {name: alias for name, alias in given.items() if alias not in (None, name)} | _libraries._renamed(cls)


def _tag(cls: Any) -> dict[str, Any]:
    config: Any = getattr(cls, "__struct_config__", None)
    return {} if getattr(config, "tag", None) is None else {config.tag_field: config.tag}


def _serialized(cls: Any, mode: Literal["json", "python"]) -> set[str]:
    """Returns the fields with a serializer for this mode of pydantic. The empty name stands for the whole model."""
    if (decorators := getattr(cls, "__pydantic_decorators__", None)) is None:
        return set()
    fields = _codec.pydantic_fields(cls)
    marks = [(name, one) for name, field in fields.items() for one in _marks(field.rebuild_annotation())]
    found = [([name], one) for name, one in marks if type(one).__name__ in _SERIALIZERS]
    found += [
        (list(fields if "*" in one.info.fields else one.info.fields), one.info) for one in decorators.field_serializers.values()
    ]
    found += [([""], one.info) for one in decorators.model_serializers.values()]
    applied = (names for names, one in found if mode == "json" or not getattr(one, "when_used", "always").startswith("json"))
    return {name for names in applied for name in names}


def _has_own_json(cls: type) -> bool:
    """Returns whether a class of a library writes other JSON than its plain fields would give."""
    config = getattr(cls, "__struct_config__", None)
    if getattr(config, "array_like", False) or getattr(cls, "__pydantic_root_model__", False):
        return True
    return bool(_aliases(cls) or _tag(cls) or _serialized(cls, "json")) or _has_own_forms(cls)


def _marks(annotation: Any) -> list[Any]:
    """Returns what `Annotated` adds to an annotation and to its arguments."""
    return [*getattr(annotation, "__metadata__", ()), *(mark for one in typing.get_args(annotation) for mark in _marks(one))]


def _has_own_forms(annotation: Any) -> bool:
    return any(part in (timedelta, bytes) for part in _libraries.reachable(annotation, []))


def _is_json_object(annotation: Any) -> bool:
    cls = typing.get_origin(annotation) or annotation
    return _types.is_record(cls) or (isinstance(cls, type) and issubclass(cls, Mapping))


def _is_of_library(cls: type) -> bool:
    return bool(_codec.fields_of(cls) is not None and _libraries.library_of(cls)) and _codec.registered_decoder(cls) is None


def _has_excluded_keys(cls: type) -> bool:
    return bool(_codec.pydantic_fields(cls)) and any(map(_excludes_keys, _libraries.reachable(cls, [])))


def _with_serializers(cls: type) -> Callable[[Any], Any]:
    """Returns a function that returns the public fields of an object, as its serializers make them."""
    serialized = _serialized(cls, "python")
    public = functools.partial(_public_fields, _codec.fields_of(cls) or (), _has_excluded_keys(cls))

    def fields(value: Any) -> Any:
        dumped = _adapter(cls).dump_python(value, by_alias=False) if serialized else {}
        return dumped if "" in serialized else public(value) | {name: dumped[name] for name in dumped if name in serialized}

    return fields


def _documents(cls: type) -> dict[str, Callable[[Any], Any]]:
    """Returns the fields of a row in whose JSON the library reads only its own forms, each with the function that makes them."""

    def needs_library(hint: Any) -> bool:
        parts = _libraries.reachable(hint, [])
        return any(_is_json_object(one) and not _libraries.library_of(one) and _has_own_forms(one) for one in parts)

    def writer(hint: Any) -> Any:
        if _libraries.library_of(cls) == "msgspec":
            return sys.modules["msgspec"].to_builtins
        return functools.partial(_adapter(hint).dump_python, mode="json", by_alias=True)

    hints, serialized = _types.hints(cls), _serialized(cls, "python")
    return {
        name: writer(hints[name])
        for name in _codec.fields_of(cls) or ()
        if name not in serialized and needs_library(hints.get(name))
    }


class Class(NamedTuple):
    """What a sink must know about the class of a record."""

    has_say: bool = False
    """Its output differs from its stored fields. Other records need no GIL."""
    has_new_form: bool = False
    """The sinks of an inherited directory may have it in another form."""
    values: Mapping[str, bytes] = {}
    """The encoded values of the members of an `Enum`, where they are texts or integers, and differ from the names."""
    is_int_enum: bool = False
    aliases: str | None = None
    """The names under which its fields are read, if they differ."""


class _Writers:
    def __init__(self, form: Literal["json", "own", "csv", "postgres", "typed", "fed"]) -> None:
        self._form = form
        self._special = functools.lru_cache(maxsize=1024)(self._find)
        self._columns: Callable[[Any], Callable[[Any], Any] | None] = functools.lru_cache(maxsize=1024)(self._find_columns)

    def __getitem__(self, cls: type) -> _codec.Encoder:
        return self._special(cls) or (*_codec.ENCODERS[cls][:2], None)

    def class_of(self, names: str) -> Class:
        name, *fields = names.split("\0")
        cls = _codec.find_class(name)
        if cls is None and fields and "pydantic" in sys.modules:
            _codec.DECODERS[names]  # This raises an error: only the class knows which fields are public.
        if cls is not None and issubclass(cls, enum.Enum) and _codec.registered_decoder(cls) is None:
            plain = [one for one in cls if type(one.value) in (str, int) and one.value != one.name]
            return Class(values={one.name: _millpond.encode(one.value) for one in plain}, is_int_enum=issubclass(cls, int))
        if cls is None or _codec.fields_of(cls) is None:
            return Class()
        renamed = _aliases(cls)
        return Class(
            has_say=bool(self._special(cls) or self._columns(cls)),
            has_new_form=self._has_new_form(cls),
            aliases="\0".join(renamed.get(name, name) for name in fields) if renamed else None,
        )

    def row(self, record: Any) -> Any:
        """Replaces the objects whose fields are the columns of a row. All others are cells."""
        if type(record) is tuple:
            return tuple(map(self.row, record))
        return columns(record) if (columns := self._columns(type(record))) else record

    def _has_new_form(self, cls: Any) -> bool:
        if not _is_of_library(cls):
            return False
        if self._form == "own":
            config = getattr(cls, "model_config", None) or getattr(cls, "__pydantic_config__", {})
            return bool(_codec.pydantic_fields(cls) and _aliases(cls)) and not config.get("serialize_by_alias")
        return _has_own_json(cls) if self._form == "json" else bool(_serialized(cls, "python"))

    def _find_columns(self, cls: type) -> Callable[[Any], Any] | None:
        if self._form not in ("csv", "postgres") or not _is_of_library(cls) or not _has_own_json(cls):
            return None
        fields, documents, tag = _with_serializers(cls), _documents(cls), _tag(cls)
        # Postgres takes the column with the name of a field, or else the one with its alias.
        names = {name: alias if self._form == "csv" else f"{name}\x1f{alias}" for name, alias in _aliases(cls).items()}

        def columns(value: Any) -> Any:
            if not isinstance(found := fields(value), dict):
                return found
            return tag | {
                names.get(name, name): documents[name](one) if name in documents else one for name, one in found.items()
            }

        return columns

    def _find(self, cls: type) -> _codec.Encoder | None:
        if _codec.fields_of(cls) is None:
            return None
        library = _libraries.library_of(cls)
        if (library and self._form == "own") or (library == "msgspec" and self._form == "fed"):
            return "json", lambda value: (_own_json(value),), None
        if _codec.registered_decoder(cls) is not None:
            return None
        has_extras = getattr(cls, "model_config", {}).get("extra") == "allow"
        if self._form == "fed":
            return (None, lambda model: dict(iter(model)), None) if has_extras else None
        if library and self._form == "json" and _has_own_json(cls):
            return "json", lambda value: (_own_json(value),), None
        if library and self._form != "typed" and _has_own_json(cls):
            return None, lambda value: json.loads(_own_json(value)), None
        is_plain = not (has_extras or _has_excluded_keys(cls) or _exclusions(cls))
        serialized, public = _serialized(cls, "python"), _with_serializers(cls)
        if is_plain and serialized and "" not in serialized:
            # A schema chooses the branch of a union by the name of the class.
            return _codec.names_of(cls), lambda value: tuple(public(value).values()), None
        return None if is_plain and not serialized else (None, public, None)


ROWS = _Writers("typed")
COLUMNS = _Writers("postgres")
CELLS = _Writers("csv")
FIELDS = _Writers("json")
OWN_JSON = _Writers("own")
FED = _Writers("fed")
"""For the input of tests."""
