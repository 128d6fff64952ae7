"""Each doubt about values in other systems is shown, prevented by the edition, and allowed. `test_sinks_agree` has those with schemas."""

import enum
import math
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from typing import Literal
from uuid import uuid4

import millpond as mp
import msgspec
import pydantic
import pytest
from confluent_kafka import Consumer, TopicPartition
from conftest import LIMIT_SECONDS, lines_in, put, until
from table_of_types import Level, Status
from test_changes import psql, server  # noqa: F401
from test_connectors import create
from test_doubts import counted, refusal
from test_lake import read
from test_mirrors import kept, wait

# ruff: noqa: F811


def first_in(brokers, topic):
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": topic, "enable.auto.commit": False, "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(topic, 0, 0)])
    message = until("a record", lambda: consumer.poll(0.05))
    consumer.close()
    return message


class Rig:
    """Runs new applications. A target makes a sink with a new name, and a function that reads its output."""

    def __init__(self, directory, fixture):
        self.directory, self.fixture = directory, fixture

    def application(self, edition=None, allowed=()):
        name = "values_" + uuid4().hex[:8]
        options = {"batch_interval": 0.02, "task_attempts": 1, "graceful_stop_timeout": LIMIT_SECONDS}
        options |= {"state_backend": "memory", "log_segment_bytes": 1 << 20, "partitions": 1}
        app = mp.StreamingContext(name, directory=self.directory / f"{name}.pond", edition=edition or 1, **options)
        for doubt, place in allowed:
            app.allow(doubt, place)
        return app, name

    def writes(self, target, record, is_mirror=False):
        def run(**way):
            (app, name), channel = self.application(**way), mp.Channel()
            (sink, output), records = target(name), app.source("in", channel)
            records.to_table("rows").mirror("out", sink) if is_mirror else records.sink("out", sink)
            with app.start() as running:
                channel.push_blocking(record)
            return counted(running), output()

        return run

    def reads(self, source, cls, rows=lambda record: [record]):
        def run(**way):
            app, name = self.application(**way)
            seen = kept(app.source("in", source(name), cls).flat_map(rows))
            with app.start() as running:
                wait(running, "a record", lambda: seen)
            return counted(running), seen[0]

        return run

    def file(self, format):
        return lambda name: (mp.FileSink(self.directory / name, format=format), lambda: lines_in(self.directory / name)[-1])

    def columns(self, sink, row_type, **options):
        def target(name):
            path = self.directory / name
            return sink(path, row_type, **options), lambda: read(f"'{path}/**/*.parquet'")[0]

        return target

    def table(self, columns, **options):
        def target(name):
            psql(server := self.fixture("server"), f"CREATE TABLE {name} ({columns})")
            return mp.PostgresSink(server, name, **options), lambda: psql(server, f"TABLE {name}")[0]

        return target

    def topic(self, part=lambda message: message.value(), **options):
        def target(name):
            create(brokers := self.fixture("brokers"), name, partitions=1)
            return mp.KafkaSink(brokers, name, **options), lambda: part(first_in(brokers, name))

        return target


@pytest.fixture
def rig(tmp_path, request):
    return Rig(tmp_path, request.getfixturevalue)


def shown_and_allowed(doubt, place, run):
    doubts, output = run()
    assert doubts == [(doubt, place, 1, False)]
    assert run(edition=2, allowed=[(doubt, place)]) == ([(doubt, place, 1, True)], output)
    return output


def refused(doubt, place, run):
    """Returns the output without the edition."""
    output = shown_and_allowed(doubt, place, run)
    with refusal(doubt, place):
        run(edition=2)
    return output


def changed(doubt, place, run):
    """Returns the output without the edition, and with it."""
    doubts, output = run(edition=2)
    assert doubts == []
    return shown_and_allowed(doubt, place, run), output


@dataclass
class Measure:
    v: float


class MeasureModel(pydantic.BaseModel):
    v: float


class MeasureStruct(msgspec.Struct):
    v: float


@dataclass
class MeasureOrWord:
    v: float | Literal["unknown"]


class MeasureOrWordModel(pydantic.BaseModel):
    v: float | Literal["unknown"]


class MeasureOrWordStruct(msgspec.Struct):
    v: float | Literal["unknown"]


@pytest.mark.parametrize("cls", [Measure, MeasureModel, MeasureStruct, MeasureOrWord, MeasureOrWordModel, MeasureOrWordStruct])
def test_rounded_integer(cls, rig, tmp_path):
    run = rig.reads(lambda _: mp.FileSource(tmp_path / "in", format="csv", existing_files=True), cls)
    put(tmp_path / "in", "a", f"v\n{2**53 + 1}\n")
    assert refused("rounded_integer", "in", run) == cls(v=2**53)
    put(tmp_path / "in", "a", f"v\n{2**53 + 2}\n")
    assert run(edition=2) == ([], cls(v=2**53 + 2))


@pytest.mark.parametrize("cls", [Measure, MeasureModel, MeasureStruct])
def test_rounded_integer_from_postgres(cls, rig, server):
    def source(name):
        psql(server, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active")
        psql(server, f"CREATE TABLE {name} (id int PRIMARY KEY, v bigint); INSERT INTO {name} VALUES (1, {2**53 + 1})")
        return mp.PostgresSource(server, name)

    assert refused("rounded_integer", "in", rig.reads(source, cls, lambda change: [change.row] if change.row else [])).v == 2**53


@pytest.mark.parametrize("cls", [Measure, MeasureModel])
def test_a_float_gets_the_nearest_value_of_a_number_in_json(cls, rig, tmp_path):
    put(tmp_path / "in", "a", '{"v": 9007199254740993}\n')
    assert rig.reads(lambda _: mp.FileSource(tmp_path / "in"), cls)(edition=2) == ([], cls(v=2**53))


def test_rounded_integer_into_postgres(rig):
    assert float(refused("rounded_integer", "out:v", rig.writes(rig.table("v float8"), {"v": 2**53 + 1}))) == 2**53


@pytest.mark.parametrize("sink", ["json", "csv", "kafka", "postgres"])
def test_nan_as_null(sink, rig):
    target, place, wanted = {
        "json": (rig.file("json"), "out", '{"v":[null]}'),
        "csv": (rig.file("csv"), "out", "[null]"),
        "kafka": (rig.topic(format="json"), "out", b'{"v":[null]}'),
        "postgres": (rig.table("v jsonb"), "out:v", "[null]"),
    }[sink]
    assert refused("nan_as_null", place, rig.writes(target, {"v": [math.nan]})) == wanted


def test_a_column_of_floats_takes_nan_and_infinity(rig):
    run = rig.writes(rig.table("one float8, more float8[]"), {"one": math.nan, "more": [-math.inf]})
    assert run(edition=2) == ([], "NaN|{-Infinity}")


@pytest.mark.parametrize("sink", [mp.ParquetSink, mp.DeltaSink])
def test_cut_decimal(sink, rig):
    target = rig.columns(sink, {"v": Decimal}, column_types={"v": "decimal(6, 2)"})
    assert refused("cut_decimal", "out:v", rig.writes(target, {"v": Decimal("1.239")})) == {"v": Decimal("1.23")}
    assert rig.writes(target, {"v": Decimal("1.2300")})(edition=2) == ([], {"v": Decimal("1.23")})


@pytest.mark.parametrize("column", ["{domain}", "money", "numeric(6, 2)[]", "{domain}[]"])
def test_cut_decimal_in_postgres(column, rig, server):
    domain = "euros_" + uuid4().hex[:8]
    psql(server, f"CREATE DOMAIN {domain} AS numeric(6, 2)")
    target = rig.table("v " + column.format(domain=domain))

    def writes(amount):
        return rig.writes(target, {"v": [Decimal(100), None, Decimal(amount)] if "[]" in column else Decimal(amount)})

    rounded = refused("cut_decimal", "out:v", writes("1.239"))
    assert writes("1.2400")(edition=2) == ([], rounded)


@pytest.mark.parametrize("sink", ["float8", "bigint", "delta"])
def test_duration_as_number(sink, rig):
    target, place, wanted = {
        "float8": (rig.table("v float8"), "out:v", "90000000"),
        "bigint": (rig.table("v bigint"), "out:v", "90000000"),
        "delta": (rig.columns(mp.DeltaSink, {"v": float}), "out", {"v": 90e6}),
    }[sink]
    assert refused("duration_as_number", place, rig.writes(target, {"v": timedelta(seconds=90)})) == wanted


class Call(pydantic.BaseModel):
    took: timedelta


def test_a_class_that_would_read_the_microseconds_of_csv_as_seconds(rig):
    assert refused("duration_as_number", "out:Call", rig.writes(rig.file("csv"), Call(took=timedelta(seconds=90)))) == "90000000"


def test_a_row_of_csv_without_any_value_does_not_look_like_a_blank_line(rig):
    assert rig.writes(rig.file("csv"), {"a": None, "b": None})() == ([], '"",')


def test_text_as_json(rig):
    union, declared = (
        rig.columns(mp.DeltaSink, {"v": int | str}),
        rig.columns(mp.ParquetSink, {"v": str}, column_types={"v": "json"}),
    )
    assert refused("text_as_json", "out:v", rig.writes(union, {"v": "x"})) == {"v": '"x"'}
    assert refused("text_as_json", "out:v", rig.writes(declared, {"v": "[1]"})) == {"v": '"[1]"'}
    assert rig.writes(declared, {"v": ["x"]})(edition=2) == ([], {"v": '["x"]'})


@pytest.mark.parametrize("sink", ["json", "csv", "kafka", "postgres", "delta", "integer"])
def test_enum_by_name(sink, rig):
    target, member, wanted = {
        "json": (rig.file("json"), Status.PAID, ('{"v":"PAID"}', '{"v":"paid"}')),
        "csv": (rig.file("csv"), Status.PAID, ("PAID", "paid")),
        "kafka": (rig.topic(format="json"), Status.PAID, (b'{"v":"PAID"}', b'{"v":"paid"}')),
        "postgres": (rig.table("v text"), Status.PAID, ("PAID", "paid")),
        "delta": (rig.columns(mp.DeltaSink, {"v": Status}), Status.PAID, ({"v": "PAID"}, {"v": "paid"})),
        "integer": (rig.file("json"), Level.HIGH, ('{"v":"HIGH"}', '{"v":20}')),
    }[sink]
    assert changed("enum_by_name", f"out:{type(member).__name__}", rig.writes(target, {"v": member})) == wanted


class Color(enum.Enum):
    RED = enum.auto()


@pytest.mark.parametrize("edition", [1, 2])
def test_an_enum_whose_numbers_mean_nothing_keeps_its_names(edition, rig):
    assert rig.writes(rig.table("k text PRIMARY KEY", upsert="k"), {"k": Color.RED})(edition=edition) == ([], "RED")


@pytest.mark.parametrize("edition", [1, 2])
def test_a_column_of_integers_takes_the_value_of_an_int_enum(edition, rig):
    target = rig.columns(mp.DeltaSink, {"v": Level, "more": list[Level]}, column_types={"v": "int64", "more": "int32"})
    assert rig.writes(target, {"v": Level.HIGH, "more": [Level.LOW]})(edition=edition) == ([], {"v": 20, "more": [10]})


def test_enum_column(rig):
    plain, listed = rig.columns(mp.DeltaSink, {"v": Level | None}), rig.columns(mp.ParquetSink, {"v": list[Level]})
    assert refused("enum_column", "out:v", rig.writes(plain, {"v": Level.HIGH})) == {"v": "HIGH"}
    assert refused("enum_column", "out:v", rig.writes(listed, {"v": [Level.LOW]})) == {"v": ["LOW"]}
    mirrored = rig.columns(mp.DeltaSink, {"k": int, "v": Level}, upsert="k")
    with refusal("enum_column", "out:v"):
        rig.writes(mirrored, (1, {"k": 1, "v": Level.LOW}), is_mirror=True)(edition=2)
    chosen = rig.columns(mp.DeltaSink, {"v": Level}, column_types={"v": "text"})
    assert rig.writes(chosen, {"v": Level.HIGH})(edition=2) == ([], {"v": "HIGH"})


@dataclass
class Tally:
    k: Status
    n: int


@pytest.mark.parametrize("sink", ["object", "dict", "tuple", "mirror", "delta", "kafka", "kafka-output", "kafka-mirror"])
def test_enum_in_key(sink, rig):
    columns, keys, pair = "k text PRIMARY KEY, n int", {"part": lambda message: message.key()}, (Status.PAID, 1)
    run = {
        "object": rig.writes(rig.table(columns, upsert="k"), Tally(*pair)),
        "dict": rig.writes(rig.table(columns, upsert="k"), {"n": 1, "k": Status.PAID}),
        "tuple": rig.writes(rig.table(columns, upsert="k"), pair),
        "mirror": rig.writes(rig.table(columns), pair, is_mirror=True),
        "delta": rig.writes(rig.columns(mp.DeltaSink, Tally, upsert="k"), Tally(*pair)),
        "kafka": rig.writes(rig.topic(**keys), pair),
        "kafka-output": rig.writes(rig.topic(**keys, format="json"), mp.KafkaOutput(*pair)),
        "kafka-mirror": rig.writes(rig.topic(**keys, format="json"), pair, is_mirror=True),
    }[sink]
    doubts, output = run()
    assert ("enum_in_key", "out:Status", 1, False) in doubts and "PAID" in str(output)
    with refusal("enum_in_key", "out:Status"):
        run(edition=2)
    doubts, output = run(edition=2, allowed=[("enum_in_key", "out:Status")])
    assert doubts == [("enum_in_key", "out:Status", 1, True)] and "paid" in str(output)


def test_a_key_keeps_its_name_where_names_are_allowed(rig):
    run = rig.writes(rig.table("k text PRIMARY KEY, n int", upsert="k"), Tally(Status.PAID, 1))
    assert run(edition=2, allowed=[("enum_by_name", "out:Status")]) == ([("enum_by_name", "out:Status", 1, True)], "PAID|1")


def test_a_member_beside_the_key_is_no_doubt(rig):
    assert rig.writes(rig.table("k text, n int PRIMARY KEY", upsert="n"), Tally(Status.PAID, 1))(edition=2) == ([], "paid|1")
    assert rig.writes(rig.topic(), (1, Status.PAID))(edition=2) == ([], b"paid")
