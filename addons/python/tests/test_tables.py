"""Whole records, tables and deletions in Kafka, and functions that say "later"."""

import asyncio
import base64
import json
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import millpond as mp
import pydantic
import pytest
from confluent_kafka import Consumer, TopicPartition
from conftest import incidents, lines_in, until
from millpond.testing import Pond
from test_connectors import Reader, create, produce

UNAVAILABLE = "__debezium_unavailable_value"


def envelope(key, op, name=None, cents=0):
    """Returns the value and the key of a change, as Kafka Connect's JsonConverter writes them."""

    def struct(**fields):
        return {"type": "struct", "fields": [of | {"field": field} for field, of in fields.items()]}

    price = {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
    row = struct(name={"type": "string"}, price=price, day={"type": "int32", "name": "io.debezium.time.Date"})
    after = name and {"name": name, "price": base64.b64encode(cents.to_bytes(2, "big", signed=True)).decode(), "day": 1}
    value = {"schema": struct(after=row, op={"type": "string"}), "payload": {"after": after, "op": op}}
    return json.dumps(value).encode(), json.dumps({"schema": struct(id={"type": "int32"}), "payload": {"id": key}}).encode()


@dataclass
class Item:
    name: str
    price: Decimal
    day: date


class Model(pydantic.BaseModel):
    name: str
    price: Decimal
    day: date
    note: str = ""


@pytest.mark.parametrize("cls", [Item, Model, dict])
def test_a_table_follows_debezium_and_keeps_a_value_that_was_left_out(cls):
    def pipeline(app):
        items = app.table("items", mp.KafkaSource("kafka:9092", "items").debezium(int), cls)
        items.updates().sink("out", mp.KafkaSink("kafka:9092", "out"))

    def feed(*change):
        return pond.feed("items", [mp.KafkaRecord(*reversed(envelope(*change)))]).tick()

    with Pond(pipeline) as pond:
        feed(1, "r", "tea", 5).crash()
        feed(1, "u", UNAVAILABLE, -50)
        rows = [cls(name="tea", price=Decimal(price), day=date(1970, 1, 2)) for price in ("0.05", "-0.50")]
        assert pond.running().state("items.table").get(1) == rows[1]
        assert feed(1, "d").output("out") == [(1, rows[0]), (1, rows[1]), (1, None)]
        with pytest.raises(mp.TaskFailed, match="no earlier version"):
            feed(2, "u", UNAVAILABLE, 1)


@pytest.mark.parametrize("tasks", [0, 2])
def test_a_join_finds_the_rows_of_a_topic_and_a_deletion_reaches_the_output(tasks, brokers, tmp_path):
    prices, sales, paid, copy = topics = [f"{name}-{tasks}" for name in ("prices", "sales", "paid", "copy")]
    create(brokers, *topics)
    produce(brokers, sales, ["tea", "jam", "rum"])
    for key in "tea", "jam":
        produce(brokers, prices, ["1"] * 20 + ["2.50"], key=key, partition=0)
    cluster = mp.Cluster(brokers, checkpoints=str(tmp_path / "store"), tasks=tasks, only=range(tasks)) if tasks else None
    app = mp.StreamingContext(paid, directory=tmp_path / "pond", batch_interval=0.1, cluster=cluster)
    table = app.table("prices", mp.KafkaSource(brokers, prices, max_rate_per_partition=50), Decimal)
    counts = app.source("sales", mp.KafkaSource(brokers, sales)).running_count("counts", key_type=str)
    counts.join_table(table).sink("paid", mp.KafkaSink(brokers, paid))
    table.updates().sink("copy", mp.KafkaSink(brokers, copy))
    joined, copied = Reader(brokers, paid), Reader(brokers, copy)
    with app.start():
        until("the join", lambda: len(joined.read()) == 2)
        produce(brokers, prices, [None], key="tea", partition=0)
        until("the tombstone", lambda: dict(copied.read()) == {b"tea": None, b"jam": b"2.50"})
    assert sorted(joined.read()) == [(b"jam", b'[1,"2.50"]'), (b"tea", b'[1,"2.50"]')]


@pytest.mark.parametrize("name", ["exactly", "at-least"])
def test_a_program_continues_a_group_routes_whole_records_and_shows_its_lag(name, brokers, tmp_path):
    topics = [f"{name}-kept", f"{name}-deleted"]
    create(brokers, name, *topics)
    produce(brokers, name, ["[0]", "[1]", None], key="7", partition=0, headers={"h": b"1"})
    old, ours = (Consumer({"bootstrap.servers": brokers, "group.id": group}) for group in (f"{name}-old", f"{name}.millpond"))
    old.commit(offsets=[TopicPartition(name, 0, 1)], asynchronous=False)
    app = mp.StreamingContext(name, directory=tmp_path, batch_interval=0.05)
    records = app.source("in", mp.KafkaSource(brokers, name, continue_group=f"{name}-old").records(int), list[int])
    sink = mp.KafkaSink(brokers, topics, partitioner="crc32")
    routed = records.map(
        lambda one: mp.KafkaOutput(one.key + 1, one.value, one.headers, topics[one.value is None], one.offset % 2)
    )
    routed.sink("out", sink if name == "exactly" else sink.at_least_once())
    kept, deleted = (Reader(brokers, topic) for topic in topics)
    with app.start():
        until("both records", lambda: kept.read() and deleted.read())
        until("the offset", lambda: ours.committed([TopicPartition(name, 0)], 30)[0].offset == 3)
    found = [(one.key(), one.value(), one.partition(), one.headers()) for one in kept.seen + deleted.seen]
    assert found == [(b"8", b"[1]", 1, [("h", b"1")]), (b"8", None, 0, [("h", b"1")])]
    assert (f"{name}.millpond-cursor" in ours.list_topics(timeout=30).topics) == (name == "exactly")


def test_an_optional_type_takes_a_tombstone_and_the_id_of_a_schema_gets_a_hint():
    def pipeline(app):
        good, bad = app.source("in", mp.KafkaSource("kafka:9092", "in"), dict | None).split_errors()
        good.union(bad.map(lambda one: "SchemaRegistry" in one.error)).sink("out", mp.KafkaSink("kafka:9092", "out"))

    with Pond(pipeline) as pond:
        assert pond.feed("in", [mp.KafkaRecord(b"k", None), b"\0\0\0\0\1{}"]).tick().output("out") == [None, True]


def test_a_function_that_says_later_is_called_again_and_makes_no_dead_letter(tmp_path):
    outages = {"map": 2, "state": 2}

    def asks(place, result):
        if outages[place]:
            outages[place] -= 1
            raise mp.RetryError("the server answers 503")
        return result

    app, channel = (
        mp.StreamingContext("later", directory=tmp_path / "pond", task_attempts=1, recovery_attempts=0, batch_interval=0.05),
        mp.Channel(),
    )
    good, bad = app.source("in", channel).map(lambda number: asks("map", ("sum", number))).split_errors()
    good.fold_state("sums", 0, lambda total, number: asks("state", total + number)).union(bad).sink(
        "out", mp.FileSink(tmp_path / "out")
    )
    with app.start():
        asyncio.run(channel.push(5))
        until("the sum", lambda: lines_in(tmp_path / "out"))
    assert lines_in(tmp_path / "out") == ["sum\t5"]


def test_a_join_counts_records_without_a_row_and_does_not_warn(caplog):
    def pipeline(app):
        for name in "first", "last":
            table = app.table(f"{name}-rows", mp.KafkaSource("kafka:9092", "rows"), int)
            app.source(name, mp.Channel()).join_table(table).sink(f"{name}-out", mp.KafkaSink("kafka:9092", "out"))

    with Pond(pipeline) as pond:
        for name in "first", "first", "last":
            pond.feed(f"{name}-rows", [mp.KafkaRecord(b"1", b"5")])
            pond.feed(name, [(1, "a number is no text"), ("1", "found")]).tick()
        assert pond.output("last-out") == [("1", ("found", 5))]
        assert [(kind, count) for kind, _, count in incidents(pond.running())] == [
            ("unmatched_records", count) for count in (2, 1)
        ]
    assert caplog.text == ""


def test_a_removed_key_is_returned_on_request_and_the_state_stays_the_same():
    def pipeline(app):
        rows = app.source("in", mp.Channel()).update_active_by_key("rows", lambda new, _: new[-1], with_removals=is_asked)
        rows.served().sink("out", mp.KafkaSink("kafka:9092", "out"))

    is_asked = False
    with Pond(pipeline) as pond:
        pond.feed("in", [("a", 1)]).tick().stop_gracefully()
        is_asked = True
        pond.feed("in", [("a", None), ("never", None)]).tick().crash().feed("in", [("a", 0)]).tick()
        assert pond.output("out") == [("a", 1), ("a", None), ("a", 0)]


@pytest.mark.parametrize(
    ("source", "advice"),
    [
        (mp.KafkaSource("kafka:9092", "in"), "It is a tombstone, which needs an optional type"),
        (mp.KafkaSource("kafka:9092", "in", registry=mp.SchemaRegistry("http://registry")), "needs an optional type"),
        (mp.KafkaSource("kafka:9092", "in").records(int), "its key, whose type you pass to records()"),
    ],
)
def test_a_tombstone_or_a_key_that_does_not_fit_gets_advice(source, advice):
    with Pond(lambda app: app.source("in", source, Item).split_errors()[1].sink("out", mp.FileSink("out"))) as pond:
        [failed] = pond.feed("in", [mp.KafkaRecord(b"[7]", None)]).tick().output("out")
    assert advice in failed.error


def test_the_lag_is_still_shown_after_the_same_process_has_run_with_a_kafka_sink(brokers, tmp_path):
    create(brokers, "lagging", "lagging-out", partitions=1)
    group = Consumer({"bootstrap.servers": brokers, "group.id": "lagging.millpond"})
    for count, sink in enumerate([mp.KafkaSink(brokers, "lagging-out"), mp.FileSink(tmp_path / "out")], 1):
        produce(brokers, "lagging", ["a"])
        app = mp.StreamingContext("lagging", directory=tmp_path / str(count), batch_interval=0.05)
        app.source("in", mp.KafkaSource(brokers, "lagging")).sink("out", sink)
        with app.start():
            until("the offset", lambda count=count: group.committed([TopicPartition("lagging", 0)], 30)[0].offset == count)


def test_a_changed_join_of_tables_and_a_late_table_are_refused(tmp_path):
    def run(left="a", right="b", names="abc", accepts=False, **options):
        app = mp.StreamingContext("joins", directory=tmp_path, batch_interval=0.02)
        rows = app.source("in", mp.Channel())
        tables = {name: rows.to_table(name) for name in names}
        for table in [*tables.values(), tables[left].join("both", tables[right], **options)]:
            table.updates().for_each_batch(lambda *_: None)
        if "z" in names:
            app.renamed("a", "z")
        if accepts:
            app.accept_changed_program()
        app.start().stop_gracefully()

    run()
    for change in [{"how": "left"}, {"right": "c"}, {"left": "b", "right": "a"}, {"on": abs}]:
        with pytest.raises(mp.Error, match="`both` had inner join between `a` and `b`, and has"):
            run(**change)
    with pytest.raises(mp.ConfigurationError, match="the new table `d` would lack the rows that `in` has read") as refusal:
        run(left="z", names="zbcd")
    assert str(refusal.value).count("the new table") == 1
    run(left="z", names="zbcd", accepts=True)
    run(left="z", names="zbcd")
