"""Lets classes decide what sinks write for their objects. The native module uses these tables in place of `_codec.ENCODERS`."""

import contextvars
import enum
import functools
import sys
import typing
from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any, Literal, NamedTuple

from millpond import _codec, _details, _libraries, _millpond, _types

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
    if excluded:
        _millpond.note_excluded_field()
        LEFT_OUT.get([]).extend(fields[name] for name in excluded)
    return {name: one for name, one in fields.items() if name not in excluded}


def _excludes_keys(annotation: Any) -> bool:
    """A `TypedDict` is a plain dict at run time, so only the class around it knows which keys are excluded."""
    return _types.is_typed_dict(annotation) and bool(_exclusions(annotation))


def _public_keys(value: Any, wanted: list[Any]) -> Any:
    for cls in filter(_excludes_keys, wanted if isinstance(value, dict) else ()):
        value = _without_excluded(cls, value)
    return value


def _public_fields(fields: tuple[str, ...], has_dicts: bool, value: Any) -> dict[str, Any] | None:
    if not fields and _millpond.has_first_rules():
        return None
    public = _without_excluded(type(value), {name: getattr(value, name) for name in fields})
    if has_dicts:
        public = _libraries.with_changes(public, [type(value)], _public_keys)
    extra = getattr(value, "__pydantic_extra__", None) or {}
    return public | {name: one for name, one in extra.items() if name not in fields}


def _own_json(cls: type) -> Callable[[Any], tuple[str]]:
    if hasattr(cls, "model_dump_json"):
        return lambda value: (value.model_dump_json(),)
    is_struct = _libraries.library_of(cls) == "msgspec"
    dump = sys.modules["msgspec"].json.encode if is_struct else sys.modules["pydantic"].TypeAdapter(cls).dump_json
    return lambda value: (dump(value).decode(),)


def _reads_other_forms(cls: type) -> bool:
    config = getattr(cls, "__struct_config__", None)
    if getattr(config, "array_like", False) or getattr(cls, "__pydantic_root_model__", False):
        return True
    has_aliases = any(field.validation_alias not in (None, name) for name, field in _codec.pydantic_fields(cls).items())
    return has_aliases or _has_own_forms(cls) or _writes_itself(cls, "json")


def _writes_itself(cls: Any, mode: Literal["json", "python"]) -> bool:
    """Returns whether a class has a tag, or a serializer for this mode of pydantic."""
    if getattr(getattr(cls, "__struct_config__", None), "tag", None) is not None:
        return True
    if (decorators := getattr(cls, "__pydantic_decorators__", None)) is None:
        return False
    marks = [one for field in _codec.pydantic_fields(cls).values() for one in _marks(field.rebuild_annotation())]
    found = [one for one in marks if type(one).__name__ in _SERIALIZERS]
    found += [one.info for one in (*decorators.field_serializers.values(), *decorators.model_serializers.values())]
    return any(mode == "json" or not getattr(one, "when_used", "always").startswith("json") for one in found)


def _marks(annotation: Any) -> list[Any]:
    """Returns what `Annotated` adds to an annotation and to its arguments."""
    return [*getattr(annotation, "__metadata__", ()), *(mark for one in typing.get_args(annotation) for mark in _marks(one))]


def _has_own_forms(annotation: Any) -> bool:
    return any(part in (timedelta, bytes) for part in _libraries.reachable(annotation, []))


def _is_json_object(annotation: Any) -> bool:
    cls = typing.get_origin(annotation) or annotation
    return _types.is_record(cls) or (isinstance(cls, type) and issubclass(cls, Mapping))


class Class(NamedTuple):
    """What a sink must know about the class of a record."""

    has_say: bool
    """Its output differs from its stored fields. Other records need no GIL."""
    needs_own_json: bool
    values: Mapping[str, bytes] = {}
    """The encoded values of the members of an `Enum`, where they are texts or integers, and differ from the names."""
    is_int_enum: bool = False
    reads_seconds: bool = False
    """It has a duration, and would take the number that the sink writes for seconds."""
    needs_own_json_in_cell: bool = False
    """The same as `needs_own_json`, if it is a part of a row, and not the row."""
    writes_itself: bool = False
    """It has a tag or a serializer, which a sink of rows ignores."""
    aliases: str | None = None
    """The names under which its fields are read, if they differ."""


class _Writers:
    def __init__(
        self, *libraries: str, excludes: bool = True, form: Literal["json", "csv", "postgres", "typed"] | None = None
    ) -> None:
        """The classes of `libraries` write their own JSON."""
        self._libraries, self._excludes, self._form = libraries, excludes, form
        self._special = functools.lru_cache(maxsize=1024)(self._find)

    def __getitem__(self, cls: type) -> _codec.Encoder:
        if special := self._special(cls):
            return special
        names, parts, details = _codec.ENCODERS[cls]
        # The native module raises a doubt when it drops the unit of a time.
        return names, parts, details if details is _details.of_numpy_time else None

    def class_of(self, names: str) -> Class:
        name, *fields = names.split("\0")
        cls = _codec.find_class(name)
        if cls is None and fields and "pydantic" in sys.modules:
            _codec.DECODERS[names]  # This raises an error: only the class knows which fields are public.
        if cls is not None and issubclass(cls, enum.Enum) and _codec.registered_decoder(cls) is None:
            plain = [one for one in cls if type(one.value) in (str, int) and one.value != one.name]
            return Class(False, False, {one.name: _millpond.encode(one.value) for one in plain}, issubclass(cls, int))
        if cls is None or _codec.fields_of(cls) is None:
            return Class(False, False)
        has_own_json = bool(_libraries.library_of(cls)) and _codec.registered_decoder(cls) is None
        renamed = {name: field.alias for name, field in _codec.pydantic_fields(cls).items()} | _libraries._renamed(cls)
        aliases = "\0".join(renamed.get(name) or name for name in fields) if any(renamed.values()) else None
        found = Class(self._special(cls) is not None, False, aliases=aliases)
        if not has_own_json or self._form is None:
            return found
        if self._form == "json":
            return found._replace(needs_own_json=_reads_other_forms(cls))
        found = found._replace(writes_itself=_writes_itself(cls, "python"))
        if self._form == "typed":
            return found
        parts = _libraries.reachable(cls, [])
        objects = (one for one in parts[1:] if _is_json_object(one) and not _libraries.library_of(one))
        return found._replace(
            needs_own_json=any(map(_has_own_forms, objects)),
            needs_own_json_in_cell=bool(_libraries._renamed(cls)) or _reads_other_forms(cls),
            reads_seconds=self._form == "csv" and timedelta in parts,
        )

    def _find(self, cls: type) -> _codec.Encoder | None:
        if (fields := _codec.fields_of(cls)) is None:
            return None
        if _libraries.library_of(cls) in self._libraries:
            return "json", _own_json(cls), None
        if _codec.registered_decoder(cls) is not None:
            return None
        has_extras = getattr(cls, "model_config", {}).get("extra") == "allow"
        if not self._excludes:
            return (None, lambda model: dict(iter(model)), None) if has_extras else None
        has_dicts = bool(_codec.pydantic_fields(cls)) and any(map(_excludes_keys, _libraries.reachable(cls, [])))
        if has_extras or has_dicts or _exclusions(cls):
            return None, functools.partial(_public_fields, fields, has_dicts), None
        return None


ROWS = _Writers(form="typed")
COLUMNS = _Writers(form="postgres")
CELLS = _Writers(form="csv")
FIELDS = _Writers(form="json")
OWN_JSON = _Writers("pydantic", "msgspec")
FED = _Writers("msgspec", excludes=False)
"""For the input of tests."""
