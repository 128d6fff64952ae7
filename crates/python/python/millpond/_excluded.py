"""Keeps excluded fields out of errors and dead letters."""

import contextlib
import sys
from typing import Any

from millpond import _codec, _libraries, _millpond, _publish


def _hides_fields(cls: type) -> bool:
    return bool(_publish._exclusions(cls)) or any(map(_publish._excludes_keys, _libraries.reachable(cls, [])))


def public_json(value: object) -> str | None:
    """Returns what a sink would write for a value, if that lacks a field of it."""
    with contextlib.suppress(Exception):  # Between two functions, a record can be any object.
        stored = _millpond.encode(value)
        if any(f"{name}\0".encode() in stored and _hides_fields(cls) for name, cls in list(_codec._classes.items())):
            return _millpond.json(value)
    return None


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


def _without_excluded(value: str) -> str:
    # JSON has no names of classes, and a replay may never have decoded the record.
    marks = ("__pydantic_validator__", "__dataclass_fields__")
    classes = [cls for cls in _codec.all_classes() if any(mark in vars(cls) for mark in marks)]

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
