"""Notices that the class of a state or a key has changed, and restores collections that were stored as dicts."""

import typing
from collections import Counter, OrderedDict
from collections.abc import Callable
from enum import Enum
from typing import Any

from millpond import _codec, _types

# Checkpoints replace the end of a text beyond 16 KiB by a checksum.
_TEXT_LIMIT_BYTES = 16_000
_OR_ACCEPT = "or call accept_changed_program() for one start to begin the new keys without a state"


def _parts(annotation: Any, found: list[Any]) -> list[Any]:
    """Returns an annotation with all that are in it or in its classes."""
    if annotation not in found:
        found.append(annotation)
        for part in _types.hints(annotation).values() if _types.is_record(annotation) else typing.get_args(annotation):
            _parts(part, found)
    return found


def declared_type(annotation: Any) -> str | None:
    """Returns what a checkpoint records about states with this annotation. Without a class in it, there is nothing to record."""
    text = " | ".join(sorted(_types.describe(one) for one in _types.without_none(annotation)))
    classes = filter(_types.is_record, _parts(annotation, []))
    defaults = sorted({f"{cls.__name__}.{name}" for cls in classes for name in _codec.defaults_of(cls)})
    whole = f"{text} with defaults for [{', '.join(defaults)}]"
    return None if "(" not in text else whole if len(whole.encode()) <= _TEXT_LIMIT_BYTES else text


def changed_key_class(operator: str, stored: set[str]) -> str | None:
    """Returns why a start is refused if one of the classes in the stored keys has changed."""
    for names in sorted(stored):
        name = names.partition("\0")[0]
        cls = _codec.find_class(name)
        if "\0\0" in names:
            if _has_lost_member(cls, names.partition("\0\0")[2]):
                return (
                    f"operator `{operator}` has keys with a member of {name} that is gone or has another name, so no record would "
                    f"find their states. Keep the member, {_OR_ACCEPT}"
                )
        elif cls is None:
            return (
                f"operator `{operator}` has keys of the class {name}, which this program does not know, so no record would find "
                f"their states. Keep its name and its module and import it before the start, {_OR_ACCEPT}"
            )
        elif _codec.registered_decoder(cls) is None and _codec.names_of(cls) not in stored:
            was, now = (f"{name}({', '.join(fields)})" for name, *fields in (names.split("\0"), _codec.names_of(cls).split("\0")))
            return (
                f"operator `{operator}` has keys of the class {was}, which is now {now}, so no record would find their states. "
                f"Keep the old class for keys, {_OR_ACCEPT}"
            )
    return None


def _has_lost_member(cls: Any, name: str) -> bool:
    """An alias does not help, because keys have the first name of a member. `_missing_` can make members that are not listed."""
    if cls is None or not issubclass(cls, Enum) or _codec.registered_decoder(cls) is not None:
        return False
    return name not in cls._member_names_ and next(base for base in cls.__mro__ if "_missing_" in vars(base)) is Enum


def restoring(function: Callable[..., Any], position: int, *annotations: Any) -> Callable[..., Any]:
    """Gives the state at this position of the arguments its annotated collections.

    Stored state can have a `Counter` as a dict, whose `update` does not add.
    """
    annotation = next((one for one in annotations if any(map(_is_special_dict, _parts(one, [])))), None)
    if annotation is None:
        return function
    hints = {cls: _types.hints(cls) for cls in _parts(annotation, []) if _types.is_record(cls)}

    def restored(value: Any, annotation: Any) -> Any:
        if type(value) in hints:
            names = _codec.fields_of(type(value)) or ()
            fields = {name: restored(getattr(value, name), hints[type(value)].get(name)) for name in names}
            if isinstance(value, tuple):
                return tuple.__new__(type(value), fields.values())
            _codec.set_fields(value, fields)
        if len(options := _types.without_none(annotation)) != 1:
            return value
        origin, arguments = typing.get_origin(options[0]) or options[0], typing.get_args(options[0])
        if type(value) is dict:
            entries = {key: restored(one, arguments[1]) for key, one in value.items()} if len(arguments) == 2 else value
            return origin(entries) if _is_special_dict(origin) else entries
        if type(value) in (list, tuple) and arguments:
            is_fixed = len(arguments) == len(value) and ... not in arguments
            return type(value)(restored(one, arguments[at if is_fixed else 0]) for at, one in enumerate(value))
        return value

    def call(*arguments: Any) -> Any:
        state = restored(arguments[position], annotation)
        return function(*arguments[:position], state, *arguments[position + 1 :])

    return call


def _is_special_dict(annotation: Any) -> bool:
    return (typing.get_origin(annotation) or annotation) in (Counter, OrderedDict)
