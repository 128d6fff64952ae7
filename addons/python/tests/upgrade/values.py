"""A value of each kind that the package can store."""

import collections
import dataclasses
import enum
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import millpond as mp
import numpy
import pydantic


class Color(enum.Enum):
    RED = 1
    BLUE = 2


class Right(enum.IntFlag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: int
    y: float


class Customer(pydantic.BaseModel):
    name: str
    tags: tuple[str, ...]


@dataclasses.dataclass
class Nothing:
    pass


@dataclasses.dataclass(frozen=True, slots=True)
class Box:
    content: object


@dataclasses.dataclass
class Account:
    total: int
    color: Color | None
    visits: dict[str, list[Point]]


class Registered:
    def __init__(self, content):
        self.content = content

    def __repr__(self):
        return f"{type(self).__name__}({self.content})"


@mp.pickled
class Pickled(Registered):
    pass


mp.register(Registered, encode=lambda value: value.content, decode=Registered)

VALUES = [
    *[None, False, True],
    *[0, 1, -1, 127, 128, 2**63 - 1, -(2**63), 2**63, -(10**40)],
    *[1.0, -0.0, 0.1, 5e-324, float("inf"), float("nan")],
    *["", "Grüße\0🌊", "long" * 50, b"", b"\0\xff", bytearray(b"\0\xff")],
    *[Decimal("1.50"), Decimal("-1E+30"), UUID(int=2**100), date(2024, 2, 29), timedelta(days=-1, microseconds=1)],
    *[time(1, 2, 3, 4), time(1, tzinfo=UTC), datetime(1969, 7, 20, 20, 17, 40, 1)],
    datetime(2024, 1, 1, tzinfo=timezone(timedelta(hours=5, minutes=30))),
    datetime(2024, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
    *[(), (1,), ("a", 2), [], [1, [None, (2.5,)]], {}, {"b": 1, (1, 2): {3: b"c"}}, set(), {"to", "be", 2}, frozenset("xyz")],
    *[Color.BLUE, Right.READ | Right.WRITE, Point(1, 2.5), Nothing(), Box(Box(2**70)), Customer(name="Ada", tags=("new",))],
    *[Account(7, Color.RED, {"home": [Point(0, 0.5)]}), Registered((1, 2)), Pickled(3 + 4j)],
    *[numpy.arange(6, dtype="<i4").reshape(2, 3), numpy.float32(0.25), collections.Counter("aab")],
    mp.KafkaRecord(b"key", b"value", "topic", 1, 2, 3, (("header", b"1"),)),
    *[mp.Window(1, 2), mp.Late("record", 1, 2), mp.Failed("record", "error", "traceback")],
]


def can_be_key(value):
    """A key has no list, dict or NaN in it, and equal objects can have different pickles."""
    return not isinstance(value, list | dict | Account | Pickled) and repr(value) != "nan"


def show(value):
    """Returns a text with the content of a value and the type with which it comes back. It is the same in every process."""
    if isinstance(value, set | frozenset):
        return f"{type(value).__name__}({sorted(map(repr, value))})"
    if isinstance(value, numpy.ndarray):
        return f"array({value.dtype.str}, {value.tolist()})"
    if isinstance(value, numpy.generic):
        return repr(value.item())
    if isinstance(value, enum.Flag):
        return f"{type(value).__name__}({value.value})"
    return repr(dict(value) if isinstance(value, dict) else value)
