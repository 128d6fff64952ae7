"""A copy through a class of pydantic or msgspec keeps each value."""

import dataclasses
import enum
from datetime import timedelta
from typing import Annotated

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import put
from rigs import rig  # noqa: F401
from test_changes import psql, server  # noqa: F401
from test_connectors import produce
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
    for form in (text, text.replace("2", '"LARGE"')):
        put(tmp_path / "in", "a", form + "\n")
        assert rig.reads(lambda _: mp.FileSource(tmp_path / "in", format=format, existing_files=True), cls) == cls(v=Size.LARGE)


@pytest.mark.parametrize(("kind", "value", "wanted"), [("int", "2", Shirt(v=2)), ("int[]", "{2}", Shirts(v=[2]))])
def test_a_library_reads_a_member_from_a_number_in_postgres(kind, value, wanted, column):
    assert column(kind, value, type(wanted)) == wanted


@pytest.mark.parametrize("other", [{}, {"photo": "bytes"}])
def test_a_library_reads_a_member_from_a_number_in_avro(other, rig, brokers, url, topic):
    produce(brokers, topic, [in_avro(url, topic, record("Row", v="int", **other))({"v": 2} | dict.fromkeys(other, b"a"))])
    assert rig.reads(lambda _: mp.KafkaSource(brokers, topic, registry=mp.SchemaRegistry(url)), Shirt) == Shirt(v=2)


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
    ("row", "wanted"),
    [
        ({"v": Buyer(fullName="Ann")}, '{"fullName": "Ann"}'),
        ({"v": [Photo(b"a")]}, '[{"data": "YQ=="}]'),
        (Waits(v=Wait(timedelta(seconds=1))), '{"took": "PT1S"}'),
        (Files(v={"a": b"a"}), '{"a": "a"}'),
    ],
)
def test_a_column_of_json_gets_the_form_that_its_class_reads(row, wanted, rig):
    assert rig.writes(rig.table("v jsonb"), row) == wanted


def test_a_class_whose_fields_are_the_columns_needs_no_json(rig):
    assert rig.writes(rig.table("n int, data bytea"), (1, Photo(b"a"))) == "1|\\x61"
    assert rig.writes(rig.table("full_name text"), Buyer(fullName="Ann")) == "Ann"


class Guest(Buyer):
    visits: int = 0


def test_a_field_that_keeps_its_default_does_not_make_a_row_a_cell(rig):
    assert rig.writes(rig.table("full_name text, visits int"), Guest(fullName="Ann")) == "Ann|0"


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
    assert [one.user_id for one in read_as(rig, source, Visit, VisitStruct, VisitByName, VisitWithHook)] == [5] * 4


@pytest.mark.parametrize("cls", [Visits, VisitsStruct])
def test_a_renamed_field_is_read_from_jsonb_under_both_names(cls, column):
    row = column("jsonb", '[{"user_id": 5}, {"userId": 6}]', cls)
    assert [one.user_id for one in row.v] == [5, 6]


class Price(pydantic.BaseModel):
    v: Annotated[int, pydantic.PlainSerializer(lambda euros: euros * 100)] | None


class Cents(pydantic.BaseModel):
    v: int

    @pydantic.field_serializer("v")
    def in_cents(self, euros):
        return euros * 100


class Shown(pydantic.BaseModel):
    v: Annotated[int, pydantic.PlainSerializer(str, when_used="json")]


@pytest.mark.parametrize("cls", [Price, Cents])
@pytest.mark.parametrize("sink", ["csv", "postgres", "delta", "avro"])
def test_a_row_gets_what_the_serializers_make(cls, sink, rig, request):
    target = {
        "csv": lambda: rig.file("csv"),
        "postgres": lambda: rig.table("v int"),
        "delta": lambda: rig.columns(mp.DeltaSink, {"v": int}),
        "avro": lambda: request.getfixturevalue("avro")(v="int"),
    }[sink]()
    assert rig.writes(target, cls(v=7)) in ("700", {"v": 700})


def test_a_serializer_for_json_matters_only_there(rig):
    assert rig.writes(rig.file("json"), Shown(v=7)) == '{"v":"7"}'
    assert rig.writes(rig.table("v int"), Shown(v=7)) == "7"


class Took(pydantic.BaseModel):
    v: timedelta


def test_an_integer_of_avro_is_no_duration(rig, brokers, url, topic):
    produce(brokers, topic, [in_avro(url, topic, record("Row", v="long"))({"v": 90})])
    with pytest.raises(mp.ConfigurationError, match="its unit is unknown"):
        rig.reads(lambda _: mp.KafkaSource(brokers, topic, registry=mp.SchemaRegistry(url)), Took)
