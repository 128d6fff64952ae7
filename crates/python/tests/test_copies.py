"""A copy through a class keeps each value, or raises a doubt."""

import dataclasses
import enum
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from typing import Annotated, Literal

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import put
from test_changes import psql, server  # noqa: F401
from test_connectors import produce
from test_doubts import counted
from test_doubts_values import Measure, MeasureModel, MeasureStruct, refused, rig  # noqa: F401
from test_mirrors import wait
from test_schemas import in_avro, url  # noqa: F401
from test_sinks_agree import avro, read_as, record, topic  # noqa: F401

# ruff: noqa: F811

Size = enum.Enum("Size", {"SMALL": 1, "LARGE": 2})


class Shirt(pydantic.BaseModel):
    v: Size


class ShirtStruct(msgspec.Struct):
    v: Size | None


class Shirts(pydantic.BaseModel):
    v: list[Size]


@pytest.fixture
def column(rig, server):
    """Reads a table with one value."""

    def reads(kind, value, cls):
        def source(name):
            psql(server, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active")
            psql(server, f"CREATE TABLE {name} (id int PRIMARY KEY, v {kind}); INSERT INTO {name} VALUES (1, '{value}')")
            return mp.PostgresSource(server, name)

        return rig.reads(source, cls, lambda change: [change.row] if change.row else [])

    return reads


@pytest.mark.parametrize("cls", [Shirt, ShirtStruct])
@pytest.mark.parametrize(("format", "text"), [(None, '{"v": 2}'), ("csv", "v\n2")])
def test_a_library_reads_a_member_from_a_number_in_a_file(cls, format, text, rig, tmp_path):
    run = rig.reads(lambda _: mp.FileSource(tmp_path / "in", format=format, existing_files=True), cls)
    put(tmp_path / "in", "a", text + "\n")
    assert refused("enum_in_other_form", "in:Size", run) == cls(v=Size.LARGE)
    put(tmp_path / "in", "a", text.replace("2", '"LARGE"') + "\n")
    assert run(edition=2) == ([], cls(v=Size.LARGE))


@pytest.mark.parametrize(("kind", "value", "wanted"), [("int", "2", Shirt(v=2)), ("int[]", "{2}", Shirts(v=[2]))])
def test_a_library_reads_a_member_from_a_number_in_postgres(kind, value, wanted, column):
    assert refused("enum_in_other_form", "in:Size", column(kind, value, type(wanted))) == wanted


@pytest.mark.parametrize("other", [{}, {"photo": "bytes"}])
def test_a_library_reads_a_member_from_a_number_in_avro(other, rig, brokers, url, topic):
    produce(brokers, topic, [in_avro(url, topic, record("Row", v="int", **other))({"v": 2} | dict.fromkeys(other, b"a"))])
    run = rig.reads(lambda _: mp.KafkaSource(brokers, topic, registry=mp.SchemaRegistry(url)), Shirt)
    assert refused("enum_in_other_form", "in:Size", run) == Shirt(v=2)


class Buyer(pydantic.BaseModel):
    full_name: str = pydantic.Field(alias="fullName")


class Photo(msgspec.Struct):
    data: bytes


@dataclasses.dataclass
class Wait:
    took: timedelta


class Waits(pydantic.BaseModel):
    v: Wait


class Files(pydantic.BaseModel):
    v: dict[str, bytes]


@pytest.mark.parametrize(
    ("row", "cls", "wanted"),
    [
        ({"v": Buyer(fullName="Ann")}, "Buyer", '{"full_name": "Ann"}'),
        ({"v": [Photo(b"a")]}, "Photo", '[{"data": [97]}]'),
        (Waits(v=Wait(timedelta(seconds=1))), "Waits", '{"took": 1000000}'),
        (Files(v={"a": b"a"}), "Files", '{"a": [97]}'),
    ],
)
def test_a_column_of_json_gets_a_form_that_its_class_does_not_read(row, cls, wanted, rig):
    assert refused("needs_own_json", f"out:{cls}", rig.writes(rig.table("v jsonb"), row)) == wanted


def test_a_cell_of_json_gets_a_form_that_its_class_does_not_read(rig):
    written = refused("needs_own_json", "out:Buyer", rig.writes(rig.file("csv"), {"v": Buyer(fullName="Ann")}))
    assert written == '"{""full_name"":""Ann""}"'


def test_a_class_whose_fields_are_the_columns_needs_no_json(rig):
    assert rig.writes(rig.table("n int, data bytea"), (1, Photo(b"a")))(edition=2) == ([], "1|\\x61")
    assert rig.writes(rig.table("full_name text"), Buyer(fullName="Ann"))(edition=2) == ([], "Ann")


class Guest(Buyer):
    visits: int = 0


def test_a_field_that_keeps_its_default_does_not_make_a_row_a_cell(rig):
    assert rig.writes(rig.table("full_name text, visits int"), Guest(fullName="Ann"))(edition=2) == ([], "Ann|0")


@pytest.mark.parametrize("is_mirror", [False, True])
def test_dicts_with_different_keys_are_a_doubt_in_an_upsert_and_whole_rows_in_a_mirror(is_mirror, rig):
    def run(optional=(), **way):
        (app, name), channel = rig.application(**way), mp.Channel()
        sink, output = rig.table("k int PRIMARY KEY, v int, w int", upsert="k", optional_columns=list(optional))(name)
        rows = app.source("in", channel)
        rows.map(lambda row: (row["k"], row)).to_table("rows").mirror("out", sink) if is_mirror else rows.sink("out", sink)
        with app.start() as running:
            channel.push_blocking({"k": 1, "v": 5, "w": 1})
            wait(running, "the first row", lambda: psql(rig.fixture("server"), f"TABLE {name}"))
            channel.push_blocking({"k": 1, "w": 2})
        return counted(running), output()

    if is_mirror:
        assert run() == ([], "1||2")
    else:
        assert refused("omitted_column", "out:v", run) == "1|5|2"
    assert run(["v"], edition=2) == ([], "1||2")


@pytest.mark.parametrize("kind", ["text", "varchar(9)"])
def test_bytes_as_text(kind, rig):
    assert refused("bytes_as_text", "out:v", rig.writes(rig.table(f"v {kind}"), {"v": b"a"})) == "\\x61"


@pytest.mark.parametrize(
    ("kind", "cut", "kept"),
    [
        ("real", Decimal("1234567.89"), Decimal("12345.6700")),
        ("float8", Decimal("-1234567890123456.78"), Decimal("0.1")),
        ("real[]", [Decimal("1234567.89")], [Decimal("1.5E+20"), None]),
    ],
)
def test_a_float_column_rounds_a_decimal(kind, cut, kept, rig):
    refused("cut_decimal", "out:v", rig.writes(rig.table(f"v {kind}"), {"v": cut}))
    assert rig.writes(rig.table(f"v {kind}"), {"v": kept})(edition=2)[0] == []


def test_a_float_gets_the_nearest_value_of_a_narrower_column(rig):
    assert rig.writes(rig.table("v real, w real[]"), {"v": 1 / 3, "w": [1 / 3]})(edition=2) == ([], "0.33333334|{0.33333334}")


@pytest.mark.parametrize(("value", "wanted"), [("[0:1]={7,8}", [7, 8]), ("[1:1][2:3]={{7,8}}", [[7, 8]])])
def test_array_bounds(value, wanted, column):
    assert refused("array_bounds", "in:v", column("int[]", value, dict))["v"] == wanted


class Visit(pydantic.BaseModel):
    user_id: int = pydantic.Field(0, alias="userId")


class VisitStruct(msgspec.Struct, rename="camel"):
    user_id: int = 0


class VisitByName(Visit):
    model_config = pydantic.ConfigDict(populate_by_name=True)


class VisitWithHook(Visit):
    @pydantic.model_validator(mode="before")
    @classmethod
    def renamed(cls, given):
        return {"userId": given["user_id"]} if "user_id" in given else given


class Visits(pydantic.BaseModel):
    v: list[Visit]


class VisitsStruct(msgspec.Struct):
    v: list[VisitStruct]


@pytest.mark.parametrize("name", ["user_id", "userId"])
@pytest.mark.parametrize("other", [{}, {"photo": "bytes"}])
def test_a_renamed_field_is_read_from_avro_under_both_names(name, other, rig, brokers, url, topic):
    produce(
        brokers, topic, [in_avro(url, topic, record("Row", **{name: "int"}, **other))({name: 5} | dict.fromkeys(other, b"a"))]
    )
    source = mp.KafkaSource(brokers, topic, registry=mp.SchemaRegistry(url))
    assert [one.user_id for one in read_as(rig, 2, source, Visit, VisitStruct, VisitByName, VisitWithHook)] == [5] * 4


@pytest.mark.parametrize("cls", [Visits, VisitsStruct])
def test_a_renamed_field_is_read_from_jsonb_under_both_names(cls, column):
    doubts, row = column("jsonb", '[{"user_id": 5}, {"userId": 6}]', cls)(edition=2)
    assert (doubts, [one.user_id for one in row.v]) == ([], [5, 6])


class Dog(msgspec.Struct, tag=True):
    v: int


class Price(pydantic.BaseModel):
    v: Annotated[int, pydantic.PlainSerializer(lambda euros: euros * 100)] | None


class Cents(pydantic.BaseModel):
    v: int

    @pydantic.field_serializer("v")
    def in_cents(self, euros):
        return euros * 100


class Shown(pydantic.BaseModel):
    v: Annotated[int, pydantic.PlainSerializer(str, when_used="json")]


@pytest.mark.parametrize("cls", [Dog, Price, Cents])
@pytest.mark.parametrize("sink", ["csv", "postgres", "delta", "avro"])
def test_ignored_serializer(cls, sink, rig, request):
    target = {
        "csv": lambda: rig.file("csv"),
        "postgres": lambda: rig.table("v int"),
        "delta": lambda: rig.columns(mp.DeltaSink, {"v": int}),
        "avro": lambda: request.getfixturevalue("avro")(v="int"),
    }[sink]()
    assert refused("ignored_serializer", f"out:{cls.__name__}", rig.writes(target, cls(v=7))) in ("7", {"v": 7})


def test_a_serializer_for_json_matters_only_there(rig):
    assert refused("needs_own_json", "out:Shown", rig.writes(rig.file("json"), Shown(v=7))) == '{"v":7}'
    assert rig.writes(rig.table("v int"), Shown(v=7))(edition=2) == ([], "7")


class Took(pydantic.BaseModel):
    v: timedelta


def test_a_library_takes_an_integer_of_avro_for_seconds(rig, brokers, url, topic):
    produce(brokers, topic, [in_avro(url, topic, record("Row", v="long"))({"v": 90})])
    run = rig.reads(lambda _: mp.KafkaSource(brokers, topic, registry=mp.SchemaRegistry(url)), Took)
    assert refused("number_as_duration", "in", run) == Took(v=90)


@pytest.mark.parametrize("cls", [Measure, MeasureModel, MeasureStruct])
def test_a_float_field_rounds_a_decimal(cls, column):
    assert refused("cut_decimal", "in", column("numeric", "12345678901234567.89", cls)).v == 12345678901234568
    assert column("numeric", "0.10", cls)(edition=2) == ([], cls(v=0.1))


@dataclasses.dataclass
class Noted:
    v: dict | None


class Coded(pydantic.BaseModel):
    v: Literal["123"]


@pytest.mark.parametrize(("document", "wanted"), [("null", Noted(None)), ('"123"', Coded(v="123"))])
def test_a_string_or_null_of_json_is_ambiguous_for_every_annotation(document, wanted, column):
    assert refused("ambiguous_json_column", "in:v", column("jsonb", document, type(wanted))) == wanted


@pytest.mark.parametrize("kind", ["timestamptz", "timestamptz[]"])
def test_assumed_zone(kind, rig):
    def writes(moment):
        return rig.writes(rig.table(f"v {kind}"), {"v": [moment] if "[" in kind else moment})

    assert "2026-03-01 10:00" in refused("assumed_zone", "out:v", writes(datetime(2026, 3, 1, 10)))
    assert writes(datetime(2026, 3, 1, 10, tzinfo=timezone.utc))(edition=2)[0] == []


@pytest.mark.parametrize(("fields", "kept"), [("hour to minute", 60), ("hour", 3600), ("day", 86400), ("month", 0)])
def test_an_interval_drops_the_units_that_its_column_lacks(fields, kept, rig):
    target = rig.table(f"v interval {fields}")
    refused("cut_time", "out:v", rig.writes(target, {"v": timedelta(seconds=kept * 1.5 or 86400)}))
    assert rig.writes(target, {"v": timedelta(seconds=kept)})(edition=2)[0] == []
