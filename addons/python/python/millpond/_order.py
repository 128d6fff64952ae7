"""Turns a value into bytes that are equal and ordered like the values. Stored collections depend on them: see crates/state/FORMAT.md."""

from collections.abc import Hashable
from dataclasses import fields, is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from numbers import Integral
from typing import Any
from uuid import UUID

from millpond import _details

_INVERTED = bytes(range(255, -1, -1))


def ordered(value: object) -> bytes:
    match value:
        case str():
            return b"\x20" + _ended(value.encode("utf-8", "surrogatepass"))
        case int() | float() | Decimal():
            return _number(Decimal(value))
        case tuple():
            return b"\x40" + b"".join(map(ordered, value)) + b"\0"
        case None:
            return b"\x01"
        case bytes():
            return b"\x21" + _ended(value)
        case UUID():
            return b"\x22" + value.bytes
        case datetime():
            offset, since = value.utcoffset(), value.replace(tzinfo=None) - datetime(1970, 1, 1)
            return b"\x31" + ordered(since) if offset is None else b"\x32" + ordered(since - offset)
        case date():
            return b"\x30" + ordered(value.toordinal())
        case timedelta():
            # The times of pandas have nanoseconds.
            return b"\x33" + ordered(value // timedelta(microseconds=1) * 1000 + getattr(value, "nanoseconds", 0))
        case time():
            return b"\x34" + ordered(
                datetime.combine(date(1970, 1, 1), value if value.utcoffset() is not None else value.replace(tzinfo=None))
            )
        case Enum():
            return b"\x23" + ordered((type(value).__name__, _names(value)))
        # NumPy calls its timedelta64 integral, but int() drops the unit.
        case Integral() if hasattr(value, "__index__"):
            return ordered(int(value))
    if is_dataclass(value) and isinstance(value, Hashable):
        named = ((field.name, getattr(value, field.name)) for field in fields(value) if field.compare)
        return b"\x41" + ordered((type(value).__name__, *named))
    raise TypeError(
        f"a {type(value).__name__} cannot be the key of an entry or a distinct value. Use a number, a str, bytes, a UUID, a date, "
        "a time, a datetime, a timedelta, an Enum, None, or a tuple or frozen dataclass of these"
    )


def has_class(value: object) -> bool:
    """Returns whether the bytes of a value depend on a class of the program."""
    if isinstance(value, tuple):
        return hasattr(value, "_fields") or any(map(has_class, value))
    return isinstance(value, Enum) or is_dataclass(value)


def check_order(one: Any, other: Any) -> None:
    """Fails if the order of the bytes is not the one that the program means. None is below all other values."""
    if one is None or other is None or (ours := ordered(one)) == (theirs := ordered(other)):
        return
    if isinstance(one, tuple) and isinstance(other, tuple):
        check_order(*next((pair for pair in zip(one, other, strict=False) if pair[0] != pair[1]), (None, None)))
    try:
        is_kept = (one < other) <= (ours < theirs) and (other < one) <= (theirs < ours)
    except TypeError:
        # Enums go by their names, and dataclasses without an order by their fields.
        if ours[0] == theirs[0]:
            return
        raise TypeError(f"a SortedMap cannot compare {one!r:.100} with its key {other!r:.100}. Give both the same type") from None
    if not is_kept:
        raise TypeError(f"{type(one).__name__} has an order of its own, which a SortedMap cannot follow. Use a tuple as the key")


def _names(member: Enum) -> object:
    """A new member may change the values of the others, so a value counts only if it has no name."""
    if isinstance(member, Flag):
        return tuple(details["flags"]) if (details := _details.of_flags(member)) else member.value
    return member.name if type(member).__members__.get(member.name) is member else (member.value,)


def _ended(data: bytes) -> bytes:
    return data.replace(b"\0", b"\0\xff") + b"\0"


def _number(number: Decimal) -> bytes:
    if number.is_nan():
        raise ValueError("NaN cannot be the key of an entry or a distinct value, because it equals nothing. Use None")
    if number.is_zero():
        return b"\x12"
    if number.is_infinite():
        return b"\x10" if number < 0 else b"\x14"
    digits = bytes(digit + 1 for digit in number.as_tuple().digits).rstrip(b"\x01")
    magnitude = (number.adjusted() + 2**31).to_bytes(4, "big") + digits + b"\0"
    return b"\x11" + magnitude.translate(_INVERTED) if number < 0 else b"\x13" + magnitude
