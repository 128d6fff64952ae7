"""What a class has read, it writes as the same value: in every sink, with schemas, and from Debezium."""

import json
import signal
import struct
import urllib.request
from dataclasses import dataclass
from datetime import UTC, datetime, time, timedelta
from decimal import Decimal
from uuid import uuid4

import millpond as mp
import pydantic
import pytest
from conftest import PACKAGE, lines_in, put, server_of
from google.protobuf import duration_pb2, struct_pb2
from rigs import rig  # noqa: F401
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
from test_lake import read
from test_mirrors import kept, wait
from test_schemas import in_avro, of_avro, url  # noqa: F401

# ruff: noqa: F811

CUT = datetime(2026, 5, 6, 13, 0, 14, 123456, UTC)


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
    rig.writes(lambda _: (mp.FileSink(tmp_path / "csv", format="csv"), list), row(number))
    with pytest.raises(mp.Error, match=NOT_FROM_CSV["photo"][number]):
        rig.reads(lambda _: mp.FileSource(tmp_path / "csv/batch-*/*", format="csv"), Row)


def test_iceberg_rounds_a_decimal(rig, catalog):
    def target(name):
        sink = mp.IcebergSink(catalog, f"shop.{name}", {"v": Decimal}, column_types={"v": "decimal(6, 2)"})
        return sink, lambda: in_iceberg(catalog, name)

    assert rig.writes(target, {"v": Decimal("1.239")}) == [{"v": Decimal("1.24")}]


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


def read_as(rig, source, *classes):
    """Returns the first record as each class."""
    app, _ = rig.application()
    seen = [kept(app.source(f"in-{number}", source, cls)) for number, cls in enumerate(classes)]
    with app.start() as running:
        wait(running, "the records", lambda: all(seen))
    return [records[0] for records in seen]


def test_a_string_of_avro_gets_the_value_of_a_member(rig, avro):
    assert rig.writes(avro(v="string"), {"v": Status.PAID}) == {"v": "paid"}


def test_a_schema_takes_the_name_or_the_value_of_a_member_whichever_fits(rig, avro, protobuf):
    members = {"value": Status.PAID, "upper": Status.PAID, "number": Level.HIGH, "level": Level.HIGH}
    names = {"type": "enum", "name": "Names", "symbols": ["PAID", "HIGH"]}
    target = avro(value=["null", STATUS], upper=names, number="int", level="Names")
    assert rig.writes(target, members) == {"value": "paid", "upper": "PAID", "number": 20, "level": "HIGH"}
    enums = "enum Values { open = 0; paid = 1; } enum Names { NONE = 0; PAID = 2; HIGH = 3; OTHER = 20; }"
    target = protobuf(f"{enums} Values value = 1; Names upper = 2; int32 number = 3; Names level = 4;")
    assert rig.writes(target, members) == bytes([8, 1, 16, 2, 24, 20, 32, 3])


def test_a_duration_takes_the_unit_of_its_field_in_avro(rig, avro):
    fields = {"ms": logical("int", "time-millis"), "us": logical("long", "time-micros"), "span": DURATION}
    fields |= {"optional": ["null", fields["ms"]]}
    wanted = dict.fromkeys(fields, time(0, 0, 9)) | {"span": timedelta(seconds=9)}
    assert rig.writes(avro(**fields), dict.fromkeys(fields, timedelta(seconds=9))) == wanted


@pytest.mark.parametrize(
    ("field", "value", "wanted"),
    [
        (logical("long", "timestamp-millis"), CUT, CUT.replace(microsecond=123000)),
        (["null", logical("int", "time-millis")], CUT.time(), time(13, 0, 14, 123000)),
        (DURATION, timedelta(microseconds=1500), timedelta(milliseconds=1)),
    ],
)
def test_a_coarser_field_of_avro_cuts_a_time(field, value, wanted, rig, avro):
    assert rig.writes(avro(v=field), {"v": value}) == {"v": wanted}


@dataclass
class Paid:
    v: datetime


class PaidModel(pydantic.BaseModel):
    v: pydantic.AwareDatetime | None


def test_the_nanoseconds_of_protobuf_are_cut(rig, protobuf, brokers, url):
    def source_of(field, value):
        message = rig.writes(protobuf(f"google.protobuf.{field} v = 1;", lambda message: message), {"v": value})
        return mp.KafkaSource(brokers, message.topic(), registry=mp.SchemaRegistry(url))

    times, spans = source_of("Timestamp", "2026-05-06T13:00:14.123456911Z"), source_of("Duration", {"seconds": 1, "nanos": 1})
    assert read_as(rig, times, Paid, PaidModel, dict) == [Paid(CUT), PaidModel(v=CUT), {"v": CUT}]
    assert read_as(rig, spans, Call, Parts) == [Call(timedelta(seconds=1)), Parts({"seconds": 1, "nanos": 1})]


def test_the_duration_of_avro_refuses_a_negative_one(rig, avro):
    with pytest.raises(mp.Error, match="span"):
        rig.writes(avro(span=DURATION), {"span": timedelta(seconds=-1)})


def test_a_number_of_a_schema_refuses_a_duration(rig, avro, protobuf):
    for target in avro(v="double"), avro(v=["null", "long"]), protobuf("double v = 1;"), protobuf("int64 v = 1;"):
        with pytest.raises(mp.ConfigurationError, match="total_seconds"):
            rig.writes(target, {"v": timedelta(seconds=90)})


@dataclass
class Measure:
    v: float


class MeasureModel(pydantic.BaseModel):
    v: float


def test_a_float_gets_the_value_that_is_nearest_to_an_integer_of_avro(rig, brokers, url, topic):
    produce(brokers, topic, [in_avro(url, topic, record("Row", v="long"))({"v": 2**53 + 1})])
    source = mp.KafkaSource(brokers, topic, registry=mp.SchemaRegistry(url))
    assert read_as(rig, source, Measure, MeasureModel) == [Measure(2**53), MeasureModel(v=2**53)]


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
        message = rig.writes(protobuf("google.protobuf.Duration v = 1;", lambda message: message), written)
        assert message.value()[6:] == in_field_1(duration_pb2.Duration(**parts))
    source = mp.KafkaSource(brokers, message.topic(), registry=mp.SchemaRegistry(url))
    assert read_as(rig, source, Call, CallModel, Parts, dict) == [Call(span), CallModel(v=span), Parts(parts), {"v": parts}]


def test_the_duration_of_avro_is_a_timedelta_or_its_record(rig, brokers, url, topic):
    span, parts = timedelta(days=2, seconds=1.5), {"months": 0, "days": 2, "millis": 1500}
    produce(brokers, topic, [in_avro(url, topic, record("Row", v=DURATION))({"v": struct.pack("<3I", 0, 2, 1500)})])
    source = mp.KafkaSource(brokers, topic, registry=mp.SchemaRegistry(url))
    assert read_as(rig, source, Call, CallModel, Parts, dict) == [Call(span), CallModel(v=span), Parts(parts), {"v": parts}]


def test_a_struct_of_protobuf_is_a_plain_value(rig, protobuf, brokers, url):
    plain, target = {"a": [1.5, "x", None, True, {"b": None}]}, protobuf("google.protobuf.Struct v = 1;", lambda message: message)
    message = rig.writes(target, {"v": plain})
    (wanted := struct_pb2.Struct()).update(plain)
    assert message.value()[6:] == in_field_1(wanted)
    assert read_as(rig, mp.KafkaSource(brokers, message.topic(), registry=mp.SchemaRegistry(url)), dict) == [{"v": plain}]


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
    assert rig.writes(target, order) == {number: 7, "buyer": {name: "Ann"}, "photo": b"\xff"}
