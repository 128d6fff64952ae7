"""Values cross into the engine and back unchanged, and equal values have equal bytes."""

import dataclasses
import enum
import importlib.resources
import os
import subprocess
import sys
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import NamedTuple
from zoneinfo import ZoneInfo

import millpond as mp
import msgspec
import numpy
import pandas
import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from millpond._millpond import decode, encode, json


@dataclasses.dataclass(frozen=True, slots=True)
class Box:
    content: object


@dataclasses.dataclass
class Nothing:
    pass


class Point(NamedTuple):
    x: object
    y: object


class Color(enum.Enum):
    RED = 1
    BLUE = 2


class Right(enum.IntFlag):
    READ = 1
    WRITE = 2


class Model(pydantic.BaseModel):
    name: str
    tags: list[str]


ZONES = st.sampled_from([None, UTC, ZoneInfo("Europe/Berlin")])
HASHABLE = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    st.floats(allow_nan=False),
    st.text(),
    st.binary(),
    st.dates(),
    st.times(),
    st.uuids(),
    st.datetimes(datetime(1980, 1, 1), datetime(2100, 1, 1), timezones=ZONES, allow_imaginary=False),
    st.timedeltas(),
    st.decimals(allow_nan=False),
    st.sampled_from([Color.BLUE, Right.READ | Right.WRITE]),
)
VALUES = st.recursive(
    HASHABLE | st.sets(HASHABLE) | st.frozensets(st.text()) | st.just(Nothing()),
    lambda inner: st.one_of(
        st.lists(inner),
        st.lists(inner).map(tuple),
        st.dictionaries(HASHABLE, inner),
        st.builds(Box, inner),
        st.builds(Point, inner, inner),
    ),
    max_leaves=10,
)


@settings(deadline=None, database=None, print_blob=True, suppress_health_check=[HealthCheck.too_slow])
@given(VALUES)
def test_a_value_comes_back_equal_and_with_its_types(value):
    back = decode(encode(value))
    assert (back, type(back), encode(back)) == (value, type(value), encode(value))


@settings(deadline=None, database=None, print_blob=True, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(st.sampled_from([*range(0x80, 0x8D), 0, 1, 2, 97, 255])).map(bytes))
def test_damaged_bytes_raise_an_ordinary_exception(data):
    try:
        decode(data)
    except ValueError, TypeError:
        pass


def test_a_set_has_the_same_bytes_under_every_hash_seed():
    code = "from millpond._millpond import encode; print(encode({'to', 'be', 'or', ('not', frozenset('xyz'))}))"
    printed = {subprocess.check_output([sys.executable, "-c", code], env=os.environ | {"PYTHONHASHSEED": seed}) for seed in "123"}
    assert len(printed) == 1


def test_arrays_and_models_come_back():
    array = numpy.arange(6, dtype=">i4").reshape(2, 3).T
    assert decode(encode(array)).tolist() == array.tolist()
    assert decode(encode(Model(name="a", tags=["b"]))) == Model(name="a", tags=["b"])


def test_scalars_of_numpy_come_back_plain():
    back = decode(encode([numpy.float64(0.5), numpy.int32(7), numpy.str_("a")]))
    assert [(one, type(one)) for one in back] == [(0.5, float), (7, int), ("a", str)]


def test_json_has_the_plain_form_of_each_value():
    value = Point(Box(date(2026, 12, 25)), [Color.RED, Decimal("1.50"), 2**64, 1.0])
    assert json(value) == '{"x":{"content":"2026-12-25"},"y":["RED","1.50",18446744073709551616,1.0]}'


def test_an_unknown_type_is_refused_until_it_is_registered():
    # A registration lasts for the process, so no other test may use this type.
    with pytest.raises(TypeError, match=r"millpond.register\(slice"):
        encode(slice(1, 3))
    mp.register(slice, encode=lambda part: (part.start, part.stop), decode=lambda ends: slice(*ends))
    assert decode(encode(slice(1, 3))) == slice(1, 3)


def test_a_value_that_contains_itself_is_refused():
    ring = []
    ring.append(ring)
    with pytest.raises(ValueError, match="contains itself"):
        encode(ring)


def test_a_record_calls_no_class_that_is_not_for_data():
    name = b"subprocess:Popen\0args"
    with pytest.raises(TypeError, match="does not know"):
        decode(bytes([0x8B, len(name)]) + name + b"\x85\x04true")


def test_a_class_that_is_defined_again_gets_the_old_values():
    def define():
        return dataclasses.make_dataclass("Cell", ["value"])

    stored, newer = encode(define()(1)), mp.register(define())
    assert decode(stored) == newer(1)


def not_overdrawn(self, *_):
    if self.cents < 0:
        raise ValueError("overdrawn")


class CheckedStruct(msgspec.Struct):
    cents: int
    inner: object = None
    __post_init__ = not_overdrawn


class CheckedModel(pydantic.BaseModel, extra="allow"):
    cents: int
    _seen: int = 3
    model_post_init = not_overdrawn


class Code(enum.IntEnum):
    KNOWN = 1

    @classmethod
    def _missing_(cls, value):
        made = int.__new__(cls, value)
        made._name_, made._value_ = "OTHER", value
        return made


@dataclasses.dataclass
class Declined(Exception):
    code: Code


@dataclasses.dataclass
class Tagged(dict):
    tag: str


@pytest.mark.parametrize("cls", [CheckedStruct, CheckedModel])
def test_an_object_that_its_constructor_would_refuse_comes_back(cls):
    account = cls(cents=1)
    account.cents -= 5
    assert decode(encode(account)) == account
    assert decode(encode(CheckedStruct(0, account))).inner == account


def test_unlisted_members_and_dataclasses_with_a_built_in_base_come_back():
    tagged = Tagged("new")
    tagged["last"] = Declined(Code(7))
    back = decode(encode(tagged))
    assert (back, dict(back), type(back["last"].code)) == (tagged, dict(tagged), Code)
    assert back["last"].args == (7,)
    assert json(Code(7)) == json("OTHER")


def test_the_zone_of_a_time_and_a_zone_without_a_name_come_back():
    opening = time(9, tzinfo=ZoneInfo("Europe/Berlin"))
    assert decode(encode(opening)).tzinfo is opening.tzinfo
    with importlib.resources.files("tzdata").joinpath("zoneinfo/Europe/Berlin").open("rb") as file:
        moment = datetime(2026, 1, 1, tzinfo=ZoneInfo.from_file(file))
    assert decode(encode(moment)).isoformat() == moment.isoformat()


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (numpy.datetime64("2026-01-02T03:04:05.000007006"), "2026-01-02T03:04:05.000007"),
        (numpy.timedelta64(2090, "ns"), "PT0.000002S"),
        (numpy.timedelta64(3, "M"), "3 months"),
    ],
)
def test_a_time_of_numpy_without_a_plain_type_comes_back_as_itself(value, text):
    assert repr(decode(encode([value]))) == repr([value])
    assert json(value) == json(text)


class Overdrawn(Exception):
    def __init__(self, account, cents):
        super().__init__(f"{account} lacks {cents}")


def test_an_object_that_its_registered_function_cannot_decode_is_refused():
    class Wallet:
        def __init__(self, content):
            self.content = content

    made = []
    mp.register(Wallet, encode=vars, decode=lambda fields: made.append(len(fields["content"])) or Wallet(fields.pop("content")))
    wallet = Wallet([Wallet([Wallet([])])])
    assert decode(encode(wallet)).content[0].content[0].content == []
    assert len(wallet.content) == 1
    assert len(made) <= 9, "the trials of nested objects do not multiply"
    for unreadable in (Wallet(7), Wallet([Wallet(7)]), mp.pickled(Overdrawn)("ada", 5)):
        with pytest.raises(TypeError, match=r"(Wallet|Overdrawn) could not be read again.*millpond.register"):
            encode(unreadable)


def test_the_missing_time_of_pandas_comes_back():
    assert decode(encode({"at": pandas.NaT}))["at"] is pandas.NaT
