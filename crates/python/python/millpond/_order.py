"""Turns a value into bytes that are equal and ordered like the values. Stored collections depend on them: see docs/formats-state.md."""

from collections.abc import Hashable
from dataclasses import fields, is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from numbers import Integral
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
        case Integral():
            return ordered(int(value))
    if is_dataclass(value) and isinstance(value, Hashable):
        named = ((field.name, getattr(value, field.name)) for field in fields(value) if field.compare)
        return b"\x41" + ordered((type(value).__name__, *named))
    raise TypeError(
        f"a {type(value).__name__} cannot be the key of an entry or a distinct value. Use a number, a str, bytes, a UUID, a date, "
        "a time, a datetime, a timedelta, an Enum, None, or a tuple or frozen dataclass of these"
    )


def distinct(value: object) -> bytes:
    """Like `ordered`, without an order. The bytes stay when a dataclass gets a field with a default, or reorders its fields."""
    if isinstance(value, tuple):
        return b"\x40" + b"".join(map(distinct, value)) + b"\0"
    if isinstance(value, Enum) or not (is_dataclass(value) and isinstance(value, Hashable)):
        return ordered(value)
    # Another factory may return a new value each time.
    defaults = {one.name: () if one.default_factory is tuple else one.default for one in fields(value) if one.compare}
    named = ((name, getattr(value, name)) for name in sorted(defaults))
    return b"\x42" + distinct((type(value).__name__, *(pair for pair in named if pair[1] != defaults[pair[0]])))


def has_class(value: object) -> bool:
    """Returns whether the bytes of a value depend on a class of the program."""
    return any(map(has_class, value)) if isinstance(value, tuple) else isinstance(value, Enum) or is_dataclass(value)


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
