"""What a class has read, it writes as the same value: in every sink, with schemas, and from Debezium."""

import json
import signal
import struct
import urllib.request
from dataclasses import dataclass
from datetime import time, timedelta
from decimal import Decimal
from uuid import uuid4

import millpond as mp
import pydantic
import pytest
from conftest import PACKAGE, lines_in, put, server_of
from google.protobuf import duration_pb2, struct_pb2
from table_of_types import (
    DURATION,
    NOT_FROM_CSV,
    SOURCES,
    STATUS,
    TYPES,
    Level,
    Line,
    Row,
    Status,
    in_columns,
    logical,
    proto,
    record,
    row,
)
from test_changes import psql
from test_connectors import create, produce
from test_doubts_times import CUT, FINE, Paid, PaidModel
from test_doubts_values import Measure, MeasureModel, changed, refused, rig  # noqa: F401
from test_lake import read
from test_mirrors import kept, wait
from test_schemas import in_avro, of_avro, url  # noqa: F401

# ruff: noqa: F811


@pytest.fixture(scope="module")
def catalog():
    with server_of("iceberg") as server:
        yield server["url"]


def in_iceberg(catalog, name):
    table = json.load(urllib.request.urlopen(f"{catalog}/v1/namespaces/shop/tables/{name}"))["metadata"]
    return read(f"read_parquet('{table['location']}/**/*.parquet', hive_partitioning = false)")


def test_a_table_of_types_passes_every_sink_and_every_source_with_a_kill(brokers, url, postgres, catalog, start, tmp_path):
    name, columns = "types-" + uuid4().hex[:8], ", ".join(f"{name} {one.postgres}" for name, one in TYPES.items())
    create(brokers, *(f"{name}-{way}" for way in ("kafka", "avro", "protobuf", "json-schema")), partitions=1)
    psql(postgres, f"CREATE TYPE status AS ENUM ('open', 'paid'); CREATE TABLE typed (id int PRIMARY KEY, {columns})")

    def verdicts():
        return {way: sorted(lines_in(tmp_path / f"back-{way}")) for way in SOURCES}

    for count, end, code in (2, signal.SIGKILL, -signal.SIGKILL), (4, signal.SIGTERM, 0):
        put(tmp_path / "in", str(count), f"{count - 2}\n{count - 1}\n")
        text = "import sys, table_of_types; table_of_types.run(*sys.argv[1:])"
        program = start(text, name, brokers, url, postgres, catalog, PYTHONPATH=str(PACKAGE / "tests"), PYTHONHASHSEED=str(count))
        program.until("all rows", lambda count=count: min(map(len, verdicts().values())) >= count)
        assert program.end(end) == code, program.said()
    assert verdicts() == {way: ["0 same", "1 same", "2 same", "3 same"] for way in SOURCES}
    tables = {"parquet": read(f"'{tmp_path}/parquet/**/*.parquet'"), "delta": read(f"delta_scan('{tmp_path}/delta')")}
    for sink, rows in (tables | {"iceberg": in_iceberg(catalog, "typed")}).items():
        assert sorted(rows, key=lambda one: one["id"]) == [in_columns(sink, row(number)) for number in range(4)], sink


@pytest.mark.parametrize("number", [0, 1])
def test_csv_refuses_what_it_cannot_carry(number, rig, tmp_path):
    rig.writes(lambda _: (mp.FileSink(tmp_path / "csv", format="csv"), list), row(number))(edition=2)
    with pytest.raises(mp.Error, match=NOT_FROM_CSV["photo"][number]):
        rig.reads(lambda _: mp.FileSource(tmp_path / "csv/batch-*/*", format="csv"), Row)(edition=2)


def test_cut_decimal_in_iceberg(rig, catalog):
    def target(name):
        sink = mp.IcebergSink(catalog, f"shop.{name}", {"v": Decimal}, column_types={"v": "decimal(6, 2)"})
        return sink, lambda: in_iceberg(catalog, name)

    assert refused("cut_decimal", "out:v", rig.writes(target, {"v": Decimal("1.239")})) == [{"v": Decimal("1.23")}]


@pytest.fixture
def avro(rig, url):
    """Makes a target that Confluent's client reads."""

    def target(own_json=False, **fields):
        format = mp.SchemaRegistry(url).format(mp.Schema.avro(record("Row", **fields)))
        return rig.topic(lambda message: of_avro(url, message.topic(), message.value()), value_format=format, own_json=own_json)

    return target


@pytest.fixture
def protobuf(rig, url):
    """Makes a target that returns the topic, and the bytes of the message."""
    return lambda fields, part=lambda message: message.value()[6:]: rig.topic(
        part, value_format=mp.SchemaRegistry(url).format(proto(f"message Row {{ {fields} }}"))
    )


@pytest.fixture
def topic(brokers):
    create(brokers, name := "values-" + uuid4().hex[:8], partitions=1)
    return name


def in_field_1(message):
    return bytes([10, message.ByteSize()]) + message.SerializeToString()


def read_as(rig, edition, source, *classes):
    """Returns the first record as each class. Without doubts."""
    app, _ = rig.application(edition)
    seen = [kept(app.source(f"in-{number}", source, cls)) for number, cls in enumerate(classes)]
    with app.start() as running:
        wait(running, "the records", lambda: all(seen))
    assert running.doubts() == []
    return [records[0] for records in seen]


def test_enum_by_name_in_avro_changes_only_what_takes_both_forms(rig, avro):
    assert changed("enum_by_name", "out:Status", rig.writes(avro(v="string"), {"v": Status.PAID})) == (
        {"v": "PAID"},
        {"v": "paid"},
    )


@pytest.mark.parametrize("edition", [1, 2])
def test_a_schema_takes_the_name_or_the_value_of_a_member_whichever_fits(edition, rig, avro, protobuf):
    members = {"value": Status.PAID, "upper": Status.PAID, "number": Level.HIGH, "level": Level.HIGH}
    names = {"type": "enum", "name": "Names", "symbols": ["PAID", "HIGH"]}
    target = avro(value=["null", STATUS], upper=names, number="int", level="Names")
    assert rig.writes(target, members)(edition=edition)[1] == {"value": "paid", "upper": "PAID", "number": 20, "level": "HIGH"}
    enums = "enum Values { open = 0; paid = 1; } enum Names { NONE = 0; PAID = 2; HIGH = 3; OTHER = 20; }"
    target = protobuf(f"{enums} Values value = 1; Names upper = 2; int32 number = 3; Names level = 4;")
    assert rig.writes(target, members)(edition=edition)[1] == bytes([8, 1, 16, 2, 24, 20, 32, 3])


def test_a_duration_takes_the_unit_of_its_field_in_avro(rig, avro):
    fields = {"ms": logical("int", "time-millis"), "us": logical("long", "time-micros"), "span": DURATION, "plain": "long"}
    fields |= {"optional": ["null", fields["ms"]]}
    wanted = dict.fromkeys(fields, time(0, 0, 9)) | {"span": timedelta(seconds=9), "plain": 9_000_000}
    assert rig.writes(avro(**fields), dict.fromkeys(fields, timedelta(seconds=9)))() == ([], wanted)


@pytest.mark.parametrize(
    ("field", "value", "wanted"),
    [
        (logical("long", "timestamp-millis"), CUT, CUT.replace(microsecond=123000)),
        (["null", logical("int", "time-millis")], CUT.time(), time(13, 0, 14, 123000)),
        (DURATION, timedelta(microseconds=1500), timedelta(milliseconds=1)),
    ],
)
def test_a_coarser_field_of_avro_is_doubted(field, value, wanted, rig, avro):
    assert refused("cut_time", "out", rig.writes(avro(v=field), {"v": value})) == {"v": wanted}
    assert rig.writes(avro(v=field), {"v": wanted})(edition=2) == ([], {"v": wanted})


@dataclass
class Unrelated:
    other: int = 0


def test_the_nanoseconds_of_protobuf_are_doubted_where_a_class_takes_them(rig, protobuf, brokers, url):
    def source_of(field, value):
        _, message = rig.writes(protobuf(f"google.protobuf.{field} v = 1;", lambda message: message), {"v": value})(edition=2)
        return mp.KafkaSource(brokers, message.topic(), registry=mp.SchemaRegistry(url))

    times, spans = source_of("Timestamp", FINE), source_of("Duration", {"seconds": 1, "nanos": 1})
    for cls, wanted in (Paid, Paid(CUT)), (PaidModel, PaidModel(v=CUT)), (dict, {"v": CUT}):
        assert refused("cut_time", "in", rig.reads(lambda _: times, cls)) == wanted
    assert refused("cut_time", "in", rig.reads(lambda _: spans, Call)) == Call(timedelta(seconds=1))
    assert read_as(rig, 2, times, Unrelated) == [Unrelated()]
    assert read_as(rig, 2, spans, Parts) == [Parts({"seconds": 1, "nanos": 1})]


def test_the_duration_of_avro_refuses_a_negative_one(rig, avro):
    with pytest.raises(mp.Error, match="span"):
        rig.writes(avro(span=DURATION), {"span": timedelta(seconds=-1)})()


@pytest.mark.parametrize("kind", ["avro", "protobuf"])
def test_duration_as_number_in_a_schema(kind, rig, avro, protobuf):
    target, wanted = (
        (avro(v="double"), {"v": 90e6}) if kind == "avro" else (protobuf("double v = 1;"), struct.pack("<Bd", 9, 90e6))
    )
    assert refused("duration_as_number", "out", rig.writes(target, {"v": timedelta(seconds=90)})) == wanted


@pytest.mark.parametrize("cls", [Measure, MeasureModel])
def test_rounded_integer_from_avro(cls, rig, brokers, url, topic):
    produce(brokers, topic, [in_avro(url, topic, record("Row", v="long"))({"v": 2**53 + 1})])
    run = rig.reads(lambda _: mp.KafkaSource(brokers, topic, registry=mp.SchemaRegistry(url)), cls)
    assert refused("rounded_integer", "in", run) == cls(v=2**53)


@dataclass
class Call:
    v: timedelta


class CallModel(pydantic.BaseModel):
    v: timedelta | None


@dataclass
class Parts:
    v: dict[str, int]


def test_the_duration_of_protobuf_is_a_timedelta_or_its_record(rig, protobuf, brokers, url):
    span, parts = timedelta(seconds=-90.5), {"seconds": -90, "nanos": -500_000_000}
    for written in Call(span), CallModel(v=span), Parts(parts):
        _, message = rig.writes(protobuf("google.protobuf.Duration v = 1;", lambda message: message), written)()
        assert message.value()[6:] == in_field_1(duration_pb2.Duration(**parts))
    source = mp.KafkaSource(brokers, message.topic(), registry=mp.SchemaRegistry(url))
    assert read_as(rig, 1, source, Call, CallModel, Parts, dict) == [Call(span), CallModel(v=span), Parts(parts), {"v": parts}]


def test_the_duration_of_avro_is_a_timedelta_or_its_record(rig, brokers, url, topic):
    span, parts = timedelta(days=2, seconds=1.5), {"months": 0, "days": 2, "millis": 1500}
    produce(brokers, topic, [in_avro(url, topic, record("Row", v=DURATION))({"v": struct.pack("<3I", 0, 2, 1500)})])
    source = mp.KafkaSource(brokers, topic, registry=mp.SchemaRegistry(url))
    assert read_as(rig, 1, source, Call, CallModel, Parts, dict) == [Call(span), CallModel(v=span), Parts(parts), {"v": parts}]


def test_wrapped_json(rig, protobuf, brokers, url):
    plain, target = {"a": [1.5, "x", None, True, {"b": None}]}, protobuf("google.protobuf.Struct v = 1;", lambda message: message)
    _, message = rig.writes(target, {"v": plain})(edition=2)
    (wanted := struct_pb2.Struct()).update(plain)
    assert message.value()[6:] == in_field_1(wanted)
    run = rig.reads(lambda _: mp.KafkaSource(brokers, message.topic(), registry=mp.SchemaRegistry(url)), dict)
    (shown, wrapped), (allowed, same) = run(), run(edition=2, allowed=[("wrapped_json", "in")])
    assert [(doubt, place, flag) for doubt, place, _, flag in shown + allowed] == [
        ("wrapped_json", "in", flag) for flag in (False, True)
    ]
    assert same == wrapped and wrapped["v"]["fields"]["a"]["list_value"]["values"][0]["number_value"] == 1.5
    assert run(edition=2) == ([], {"v": plain})
    assert rig.writes(target, wrapped)()[1].value()[6:] == in_field_1(wanted)


@dataclass(frozen=True)
class Key:
    id: int


@dataclass(frozen=True)
class WideKey:
    shop: int
    id: int


@dataclass
class Meant:
    took: timedelta
    doc: dict


@dataclass
class Nested:
    doc: Line | None


class MeantModel(pydantic.BaseModel):
    took: timedelta
    doc: dict[str, int | str]


@dataclass
class Plain:
    took: int
    doc: str


class PlainModel(pydantic.BaseModel):
    took: int
    doc: str


@pytest.mark.parametrize(("converter", "key"), [("json", Key(7)), ("avro", Key(7)), ("json", WideKey(shop=1, id=7))])
def test_debezium_gives_each_class_the_form_that_it_asks_for(converter, key, rig, brokers, url, topic):
    after, columns = {"took": 90_000_000, "doc": '{"item": "tea", "count": 2}'}, sorted(vars(key))
    change, took, doc = {"after": after, "op": "c"}, "io.debezium.time.MicroDuration", "io.debezium.data.Json"

    def fields(**types):
        return {"type": "struct", "fields": [of | {"field": field} for field, of in types.items()]}

    if converter == "json":
        of_row = fields(took={"type": "int64", "name": took}, doc={"type": "string", "name": doc})
        value = json.dumps({"schema": fields(after=of_row, op={"type": "string"}), "payload": change})
        sent = json.dumps({"schema": fields(**{name: {"type": "int32"} for name in columns}), "payload": vars(key)})
    else:
        of_row = record(
            "Value", took={"type": "long", "connect.name": took}, doc=["null", {"type": "string", "connect.name": doc}]
        )
        value = in_avro(url, topic, record("Envelope", before=["null", of_row], after=["null", "Value"], op="string"))(change)
        sent = in_avro(url, topic, record("Key", id="int"), "key")(vars(key))
    produce(brokers, topic, [value], key=sent)
    meant = {"took": timedelta(seconds=90), "doc": {"item": "tea", "count": 2}}
    rows = [Meant(**meant), MeantModel(**meant), Nested(Line("tea", 2)), Plain(**after), PlainModel(**after), after]
    app, source = rig.application()[0], mp.KafkaSource(brokers, topic, registry=mp.SchemaRegistry(url)).debezium(type(key))
    seen = [kept(app.table(type(one).__name__, source, type(one)).updates()) for one in rows]
    with app.start() as running:
        wait(running, "the rows", lambda: all(seen))
    assert seen == [[(key, one)] for one in rows]


class Buyer(pydantic.BaseModel):
    full_name: str = pydantic.Field(alias="fullName")


class Order(pydantic.BaseModel):
    order_id: int = pydantic.Field(alias="orderId")
    buyer: Buyer | None
    photo: bytes


@pytest.mark.parametrize("own_json", [False, True])
@pytest.mark.parametrize(("number", "name"), [("orderId", "fullName"), ("order_id", "full_name")])
def test_avro_takes_a_model_by_its_aliases_or_its_names(number, name, own_json, rig, avro):
    target = avro(own_json, **{number: "long"}, buyer=["null", record("Buyer", **{name: "string"})], photo="bytes")
    order = Order(orderId=7, buyer=Buyer(fullName="Ann"), photo=b"\xff")
    assert rig.writes(target, order)(edition=2) == ([], {number: 7, "buyer": {name: "Ann"}, "photo": b"\xff"})
