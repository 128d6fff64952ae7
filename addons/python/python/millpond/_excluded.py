"""Keeps the values of records out of errors, and excluded fields out of dead letters too."""

import contextlib
import contextvars
import functools
import itertools
import re
import sys
from collections.abc import Collection, Iterable, Iterator
from enum import Enum
from typing import Any

from millpond import _codec, _libraries, _millpond, _publish

QUOTED = r""""(?:[^"\\\n]|\\.)*"|(?<!\w)'(?:[^'\\\n]|\\.)*'(?!\w)"""
_MOST_TEXTS = 100_000


def _publish_once(value: object) -> None:
    with contextlib.suppress(Exception):  # Between two functions, a record can be any object.
        _millpond.json(value)


def redacted(message: str, arguments: Iterable[object]) -> str:
    """Replaces the values of the excluded fields of a function's arguments in the message of its exception."""
    context, left_out = contextvars.copy_context(), list[Any]()
    context.run(_publish.LEFT_OUT.set, left_out)
    for argument in arguments if "pydantic" in sys.modules else ():
        context.run(_publish_once, argument)
    if not (texts := set(filter(None, _texts(left_out)))):
        return message
    return re.sub("|".join(map(_pattern, sorted(texts, key=len, reverse=True))), "<excluded>", message)


def without_quotes(headline: str, arguments: Iterable[object]) -> str:
    """Hides what an exception quotes of a function's arguments, as `int` and a `KeyError` do. Other quotes, such as names, stay."""
    texts = list[str]()
    with contextlib.suppress(Exception):  # Between two functions, a record can be any object.
        texts.extend(itertools.islice(_texts(list(arguments)), _MOST_TEXTS))
    values = "\0".join(texts)

    def hide(found: re.Match[str]) -> str:
        shown = found[0].strip("'\"")
        return "<value>" if shown and re.search(rf"(?<!\w){re.escape(shown)}(?!\w)", values) else found[0]

    return re.sub(rf"{QUOTED}|(?<=^KeyError: )\d+$", hide, headline)


def _texts(value: Any) -> Iterator[str]:
    """Returns how a message may show the parts of a value."""
    if isinstance(value, str | bytes | bytearray):
        yield value if isinstance(value, str) else value.decode(errors="replace")
        # A `KeyError` escapes a message once more.
        escaped = repr(str.__str__(value))[1:-1] if isinstance(value, str) else repr(bytes(value))[2:-1]
        yield from (escaped, repr(escaped)[1:-1], repr(f'"{escaped}')[2:-1])
    elif fields := _codec.fields_of(type(value)):
        yield from _texts([getattr(value, name) for name in fields])
    elif isinstance(value, Collection) and not hasattr(value, "dtype") and not isinstance(value, Enum):
        for part in value.values() if isinstance(value, dict) else value:
            yield from _texts(part)
    elif value is not None and not _codec.is_unset(type(value)):
        yield from (str(value), repr(value))


def _pattern(text: str) -> str:
    """A short text counts only as a whole word. A long one may have been cut, so it takes the rest of the message along."""
    if len(text) > 32:
        return f"{re.escape(text[:32])}(?s:.*)"
    return re.escape(text) if len(text) > 5 else rf"(?<!\w){re.escape(text)}(?!\w)"


def of_letter(value: str | bytes | None, origin: str, sources: list[dict[str, Any]]) -> str | bytes | None:
    """Returns the value of a dead letter. Input from outside the program stays as it was read."""
    kind = next((one["source"]["kind"] for one in sources if origin.startswith(_origins(one))), None)
    if isinstance(value, bytes) and kind in ("receiver", "partitioned"):
        with contextlib.suppress(Exception):  # The record may have failed because its class is gone.
            record = _millpond.decode(value)
            return record if isinstance(record, str | bytes) else _millpond.json(record)
    is_object = kind in ("channel", "queue") or origin.startswith("operator `")
    return _without_excluded(value) if is_object and isinstance(value, str) and "pydantic" in sys.modules else value


def _origins(arguments: dict[str, Any]) -> tuple[str, ...]:
    """Returns how the origins of a source's records begin."""
    if arguments["source"]["kind"] == "partitioned":
        return ("partition ",)
    through = arguments["source"].get("through")
    return (f"source `{arguments['name']}`", *([f"topic {through['topic']},"] if through else []))


@functools.lru_cache(maxsize=1)
def _record_classes(*_version: int) -> list[type]:
    """JSON has no names of classes, and a replay may never have decoded the record, so this searches all classes."""
    marks = ("__pydantic_validator__", "__dataclass_fields__")
    return [cls for cls in _codec.all_classes() if any(mark in vars(cls) for mark in marks)]


def _without_excluded(value: str) -> str:
    classes = _record_classes(len(sys.modules), _codec.generation)

    def public(part: Any, _: object) -> Any:
        names = set(part) if type(part) is dict else set()
        for cls in classes if names else ():
            if names <= set(_codec.fields_of(cls) or ()) <= {*names, *_codec.defaults_of(cls)}:
                part = {name: one for name, one in part.items() if name not in _publish._exclusions(cls)}
                part = _libraries.with_changes(part, [cls], _publish._public_keys)
        return part

    try:
        document = _libraries.loads(value)
    except ValueError:
        return value
    changed = _libraries.with_changes(document, [], public)
    return value if changed == document else _libraries.dumps(changed)
