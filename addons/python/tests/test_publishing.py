"""Sinks write enums, durations and the classes of libraries in forms that a source of the same type reads back."""

import enum
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import Annotated
from unittest import mock

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import lines_in, put
from millpond import _opening
from parsers.documents import as_directory, model, record, struct
from pipelines import source
from rigs import rig  # noqa: F401
from table_of_types import Level, Status
from test_changes import server  # noqa: F401

# ruff: noqa: F811


class Color(enum.Enum):
    RED = enum.auto()


@dataclass
class Plain:
    status: Status
    level: Level
    color: Color
    took: timedelta


class Buyer(pydantic.BaseModel):
    full_name: str = pydantic.Field(alias="fullName")


class Shown(pydantic.BaseModel):
    full_name: str = pydantic.Field("", serialization_alias="fullName")


class Sale(msgspec.Struct, tag=True, rename="camel"):
    net_price: int


class Call(pydantic.BaseModel):
    took: timedelta
    buyer: Buyer
    color: Color


class Photos(pydantic.BaseModel):
    by_name: dict[str, bytes]


class Day(pydantic.BaseModel):
    due: Annotated[date, pydantic.PlainSerializer(lambda day: f"{day}T00:00:00")]


ANN = Buyer(fullName="Ann")
# A record, its JSON, and its CSV.
FORMS = [
    (
        Plain(Status.PAID, Level.HIGH, Color.RED, -timedelta(days=1, seconds=1.5)),
        '{"status":"paid","level":20,"color":"RED","took":"-P1DT1.5S"}',
        None,
    ),
    (Plain(Status.PAID, Level.HIGH, Color.RED, timedelta(seconds=90)), None, "status,level,color,took\npaid,20,RED,PT90S"),
    (ANN, '{"fullName":"Ann"}', "fullName\nAnn"),
    (Shown(full_name="Ann"), '{"fullName":"Ann"}', None),
    (Sale(3), '{"type":"Sale","netPrice":3}', "type,netPrice\nSale,3"),
    (
        Call(took=timedelta(seconds=90), buyer=ANN, color=Color.RED),
        '{"took":"PT1M30S","buyer":{"fullName":"Ann"},"color":1}',
        'took,buyer,color\nPT90S,"{""fullName"":""Ann""}",RED',
    ),
    (Photos(by_name={"a": b"b"}), '{"by_name":{"a":"b"}}', 'by_name\n"{""a"":""b""}"'),
    (Day(due=date(2026, 3, 1)), '{"due":"2026-03-01T00:00:00"}', None),
    (pydantic.RootModel[list[int]]([1]), "[1]", None),
]


@pytest.mark.parametrize(
    ("value", "format", "text"),
    [(value, format, text) for value, *texts in FORMS for format, text in zip(("json", "csv"), texts, strict=True) if text],
    ids=lambda one: one if one in ("json", "csv") else type(one).__name__,
)
def test_a_source_reads_the_file_that_a_sink_has_written(rig, value, format, text):
    out, folder = rig.directory / "out", rig.directory / "in"
    assert rig.writes(lambda _: (mp.FileSink(out, format=format), lambda: "\n".join(lines_in(out))), value) == text
    put(folder, "a", text + "\n")
    options = {"format": "csv"} if format == "csv" else {}
    assert rig.reads(lambda _: mp.FileSource(folder, existing_files=True, **options), type(value)) == value


def test_own_json_also_lets_a_class_without_own_forms_write_itself(rig):
    out, value = rig.directory / "out", model(Color)(k=Color.RED)
    assert rig.writes(rig.file("json"), value) == '{"k":"RED"}'
    assert rig.writes(lambda _: (mp.FileSink(out, own_json=True), lambda: lines_in(out)), value) == ['{"k":1}']


class Doubled(pydantic.BaseModel):
    v: int

    @pydantic.field_serializer("v")
    def double(self, v):
        return 2 * v


@pytest.mark.parametrize("sink", ["json", "csv", "postgres", "parquet"])
def test_every_sink_applies_a_serializer(rig, sink):
    targets = {"postgres": rig.table("v int"), "parquet": rig.columns(mp.ParquetSink, Doubled)}
    assert rig.writes(targets.get(sink) or rig.file(sink), Doubled(v=7)) in ("14", '{"v":14}', {"v": 14})


def test_postgres_gets_values_of_members_and_own_json_in_cells(rig):
    row = {"status": Status.PAID, "buyer": ANN, "took": timedelta(seconds=90), "notes": {"took": timedelta(seconds=1)}}
    written = rig.writes(rig.table("status text PRIMARY KEY, buyer jsonb, took interval, notes jsonb", upsert="status"), row)
    assert written == 'paid|{"fullName": "Ann"}|00:01:30|{"took": "PT1S"}'


@pytest.mark.parametrize("make", [record, model, struct])
def test_nanoseconds_are_cut(rig, make):
    put(rig.directory / "in", "a", '{"k": ["2026-05-06T13:00:14.123456111Z", "13:00:14.1234561"]}\n')
    read = rig.reads(lambda _: mp.FileSource(rig.directory / "in", existing_files=True), make(tuple[datetime, time]))
    assert read.k == (datetime(2026, 5, 6, 13, 0, 14, 123456, UTC), time(13, 0, 14, 123456))


@dataclass
class Tally:
    k: object
    n: int


def write_keyed(pond, sink, key):
    postgres, kafka = mp.PostgresSink("host=unused", "t", upsert="k"), mp.KafkaSink("unused:1", "t")
    sink, record = {
        "object": (postgres, Tally(key, 1)),
        "dict": (postgres, {"n": 1, "k": key}),
        "delta": (mp.DeltaSink("unused", {"k": str, "n": int}, upsert="k"), Tally(key, 1)),
        "kafka": (kafka, (key, 1)),
        "kafka-output": (kafka, mp.KafkaOutput(key, 1)),
        "beside": (kafka, (1, key)),
    }[sink]
    return pond(lambda app: source(app).sink("out", sink)).feed("in", [record]).tick().output("out") == [record]


@pytest.mark.parametrize("sink", ["object", "dict", "delta", "kafka", "kafka-output"])
def test_a_member_in_a_key_stops_only_where_older_rows_may_have_its_name(pond, sink):
    assert write_keyed(pond, sink, Status.PAID)
    with mock.patch.object(_opening.Opening, "has_older_rows", lambda _: True):
        assert write_keyed(pond, sink, Color.RED) and write_keyed(pond, "beside", Status.PAID)
        with pytest.raises(mp.ConfigurationError, match="has a Status.*Put `.name` or `.value` into the key"):
            write_keyed(pond, sink, Status.PAID)


@pytest.mark.parametrize("key", [timedelta(seconds=1), msgspec.defstruct("Shop", ["shop_id"], rename="camel", frozen=True)(1)])
def test_a_key_whose_form_has_changed_stops_an_inherited_directory(pond, key):
    with as_directory(4):
        assert write_keyed(pond, "kafka", key)
    with as_directory(3), pytest.raises(mp.ConfigurationError, match="would not replace them"):
        write_keyed(pond, "kafka", key)
