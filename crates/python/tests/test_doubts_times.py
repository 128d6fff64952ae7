"""A time that loses its last digits is a doubt, on its way into Python and into each sink."""

from dataclasses import dataclass
from datetime import datetime, time, timedelta, timezone

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import put
from test_changes import server  # noqa: F401
from test_doubts_values import refused, rig  # noqa: F401

# ruff: noqa: F811

FINE, WHOLE = "2026-05-06T13:00:14.123456111Z", "2026-05-06T13:00:14.123456000Z"
CUT = datetime(2026, 5, 6, 13, 0, 14, 123456, timezone.utc)


@dataclass
class Paid:
    v: datetime


class PaidModel(pydantic.BaseModel):
    v: pydantic.AwareDatetime | None


class PaidStruct(msgspec.Struct):
    v: datetime


@dataclass
class Opening:
    v: list[time]


class Note(pydantic.BaseModel):
    v: str
    at: datetime | None = None


def reading(rig, cls, text, format=None):
    put(rig.directory / "in", "a", text + "\n")
    return rig.reads(lambda _: mp.FileSource(rig.directory / "in", format=format, existing_files=True), cls)


@pytest.mark.parametrize(("format", "form"), [(None, '{{"v": "{}"}}'), ("csv", "v\n{}")])
@pytest.mark.parametrize("cls", [Paid, PaidModel, PaidStruct])
def test_nanoseconds_in_a_file(rig, cls, format, form):
    assert refused("cut_time", "in", reading(rig, cls, form.format(FINE), format)) == cls(v=CUT)
    assert reading(rig, cls, form.format(WHOLE), format)(edition=2) == ([], cls(v=CUT))


def test_nanoseconds_in_a_time_of_day(rig):
    assert refused("cut_time", "in", reading(rig, Opening, '{"v": ["13:00:14.1234561"]}')) == Opening([CUT.time()])


def test_a_text_and_an_unread_field_keep_their_nanoseconds(rig):
    text = f'{{"v": "{FINE}", "unread": "{FINE}", "at": "{WHOLE}"}}'
    assert reading(rig, Note, text)(edition=2) == ([], Note(v=FINE, at=CUT))


class Call(msgspec.Struct, rename="camel"):
    hold_time: timedelta


def test_nanoseconds_in_a_duration(rig):
    run = reading(rig, Call, '{"holdTime": "PT1.000000001S"}')
    assert refused("cut_time", "in", run) == Call(timedelta(seconds=1))


@pytest.mark.parametrize(
    ("column", "cut", "whole"),
    [
        ("timestamptz", FINE, WHOLE),
        ("timestamptz(3)", CUT, CUT.replace(microsecond=123000)),
        ("information_schema.time_stamp", CUT, CUT.replace(microsecond=120000)),  # a domain with two places
        ("timestamp(0)[]", [CUT.replace(tzinfo=None)], [datetime(2026, 5, 6)]),
        ("date", CUT, datetime(2026, 5, 6, tzinfo=timezone.utc)),
        ("time(0)", CUT.time(), time(13, 0, 14)),
        ("interval(3)", timedelta(microseconds=1), timedelta(milliseconds=1)),
        ("interval(0)", "00:00:01.5", "00:00:01.0"),
        ("interval day to second(0)", timedelta(seconds=1.5), timedelta(days=1, seconds=1)),
    ],
)
def test_a_coarser_column_of_postgres(rig, column, cut, whole):
    refused("cut_time", "out:v", rig.writes(rig.table(f"v {column}"), {"v": cut}))
    assert rig.writes(rig.table(f"v {column}"), {"v": whole})(edition=2)[0] == []


@pytest.mark.parametrize("sink", [mp.ParquetSink, mp.DeltaSink])
def test_nanoseconds_for_a_column_of_microseconds(rig, sink):
    target = rig.columns(sink, {"v": str}, column_types={"v": "local_timestamp"})
    assert refused("cut_time", "out:v", rig.writes(target, {"v": FINE[:-1]})) == {"v": CUT.replace(tzinfo=None)}
    assert rig.writes(target, {"v": WHOLE[:-1]})(edition=2)[0] == []
