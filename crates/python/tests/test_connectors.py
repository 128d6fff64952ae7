"""Kafka, Postgres, S3 and clusters, against the real servers. Kafka is read with Confluent's client, which has its own librdkafka."""

import json
import signal
import subprocess
import sys
from datetime import date, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import millpond as mp
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from conftest import PACKAGE, lines_in, until
from ordinary import Line, Visitors
from test_ordinary import survives_a_kill


def create(brokers, *topics, partitions=2):
    admin = AdminClient({"bootstrap.servers": brokers})
    for created in admin.create_topics([NewTopic(topic, partitions, 1) for topic in topics]).values():
        created.result()


def produce(brokers, topic, values, **arguments):
    producer = Producer({"bootstrap.servers": brokers})
    for number, value in enumerate(values):
        producer.produce(topic, value, **{"partition": number % 2} | arguments)
    assert producer.flush(60) == 0


class Reader:
    def __init__(self, brokers, topic):
        settings = {"group.id": f"reader-{topic}", "auto.offset.reset": "earliest", "isolation.level": "read_committed"}
        self.consumer, self.seen = Consumer({"bootstrap.servers": brokers} | settings), []
        self.consumer.subscribe([topic])

    def read(self):
        self.seen += self.consumer.consume(1000, 0.05)
        return [(message.key(), message.value()) for message in self.seen]


def test_the_payments_example_survives_a_kill_and_sets_bad_records_aside(brokers, start):
    create(brokers, "payments", "cards", "bad-payments")
    payment = json.dumps({"card": "a", "cents": 5, "at": "2026-12-25T10:00:00Z"})
    cards, bad = Reader(brokers, "cards"), Reader(brokers, "bad-payments")
    for round in (1, 2):
        produce(brokers, "payments", [payment, '{"card": "b"}'])
        program = start(PACKAGE / "examples/payments.py", brokers)
        program.until("the card", lambda: len(cards.read()) == len(bad.read()) == round)  # noqa: B023
        program.end(signal.SIGKILL)
    assert cards.read() == [(b"a", b'{"spent":%d,"last":"2026-12-25T10:00:00+00:00"}' % spent) for spent in (5, 10)]
    assert [json.loads(value)["record"] for _, value in bad.read()] == [{"card": "b"}] * 2
    assert json.loads(bad.read()[1][1])["error"].endswith("(topic payments, partition 1, offset 1)")


def test_whole_records_are_read_and_keys_tombstones_and_event_times_are_written(brokers, tmp_path):
    create(brokers, "whole", "stamped")
    produce(brokers, "whole", [b"\xff", None], partition=0, key="k", timestamp=1_800_000_000_000 - 10**11, headers={"h": b"1"})
    app, seen = mp.StreamingContext("whole", directory=tmp_path, batch_interval=0.05), []
    records = app.source("in", mp.KafkaSource(brokers, "whole"), mp.KafkaRecord)
    records.for_each_batch(lambda batch, _: seen.extend(batch))
    events = records.event_time("time", lambda record: record.timestamp_ms + 10**10, out_of_orderness=0)
    events.sink("out", mp.KafkaSink(brokers, "stamped"), key=lambda record: record.key, value=lambda record: record.value)
    reader = Reader(brokers, "stamped")
    with app.start():
        until("both records", lambda: len(reader.read()) == 2)
    assert seen[0] == mp.KafkaRecord(b"k", b"\xff", "whole", 0, 0, 1_700_000_000_000, (("h", b"1"),))
    assert reader.read() == [(b"k", b"\xff"), (b"k", None)]
    assert reader.seen[0].timestamp()[1] == 1_710_000_000_000


def test_the_ways_past_lost_records_exist_as_the_error_names_them(brokers, tmp_path):
    def run(until_seen, **options):
        app, seen = mp.StreamingContext("lost", directory=tmp_path, batch_interval=0.05), []
        app.source("in", mp.KafkaSource(brokers, "lost", **options)).for_each_batch(lambda batch, _: seen.extend(batch))
        with app.start():
            until(until_seen, lambda: until_seen in seen)
        return seen

    create(brokers, "lost", partitions=1)
    produce(brokers, "lost", ["copied to the log"])
    run("copied to the log", keep_records_in_log=True)
    assert any(b"copied to the log" in segment.read_bytes() for segment in tmp_path.glob("log/*.log"))
    produce(brokers, "lost", ["expired", "kept"], partition=0)
    admin = AdminClient({"bootstrap.servers": brokers})
    for deleted in admin.delete_records([TopicPartition("lost", 0, 2)]).values():
        deleted.result()
    with pytest.raises(mp.RestoreError, match='on_data_loss="skip"; keep_records_in_log=True'):
        run("kept")
    assert run("kept", on_data_loss="skip") == ["kept"]


CLUSTER = """
import sys
import millpond as mp
brokers, directory = sys.argv[1:3]
cluster = mp.Cluster(brokers, tasks=2, checkpoints="shared", only=range(*map(int, sys.argv[3:])))
app = mp.StreamingContext("shared", directory=directory, batch_interval=0.1, cluster=cluster)
pairs = app.source("lines", mp.KafkaSource(brokers, "shared-in")).flat_map(str.split).map(lambda word: (word, 1))
counts = pairs.shuffle("by-word").map_values(int).update_active_by_key("counts", lambda new, old: sum(new) + (old or 0))
counts.sink("out", mp.KafkaSink(brokers, "shared-out"))
pairs.map(lambda pair: len(pair[0])).running_count("only-read")
app.run()
"""


KEYED_BY_CLASS = """
import collections, sys
import millpond as mp
brokers, fields = sys.argv[1:]
Card = collections.namedtuple("Card", fields, defaults=[0])
cluster = mp.Cluster(brokers, tasks=1, checkpoints="cards", only=range(1))
app = mp.StreamingContext("cards", directory=fields, batch_interval=0.1, cluster=cluster)
counts = app.source("lines", mp.KafkaSource(brokers, "cards-in")).map(Card).running_count("counts")
counts.map(lambda pair: (pair[0].id, pair[1])).sink("out", mp.KafkaSink(brokers, "cards-out"))
app.run()
"""


def test_a_cluster_refuses_a_changed_class_of_keys_on_another_disk(brokers, start):
    create(brokers, "cards-in", "cards-out")
    reader, first = Reader(brokers, "cards-out"), start(KEYED_BY_CLASS, brokers, "id")
    produce(brokers, "cards-in", ["a"])
    first.until("a count", reader.read)
    assert first.end() == 0, first.said()
    changed = start(KEYED_BY_CLASS, brokers, "id,region")
    assert changed.wait() == 1 and "Card(id, region)" in changed.said(), changed.said()


def test_two_processes_share_a_count_and_a_third_continues_without_their_disks(brokers, start):
    create(brokers, "shared-in", "shared-out")
    refused = start(CLUSTER.replace('.shuffle("by-word")', ""), brokers, "refused", "0", "2")
    assert refused.wait() == 1 and ".shuffle(" in refused.said()
    reader, line = Reader(brokers, "shared-out"), "a b c d e f"
    first, second = start(CLUSTER, brokers, "first", "0", "1"), start(CLUSTER, brokers, "second", "1", "2")
    produce(brokers, "shared-in", [line, line])
    first.until("counts of 2", lambda: [*dict(reader.read()).values()] == [b"2"] * 6)
    first.end(signal.SIGKILL), second.end(signal.SIGKILL)
    produce(brokers, "shared-in", [line])
    third = start(CLUSTER, brokers, "third", "0", "2")
    third.until("counts of 3", lambda: [*dict(reader.read()).values()] == [b"3"] * 6)
    assert third.end() == 0, third.said()
    assert len(set(reader.read())) == len(reader.read())


def test_the_table_of_types_survives_a_kill_in_topics_and_shuffles(brokers, start, tmp_path):
    create(brokers, "ordinary-in", partitions=1)
    survives_a_kill(start, tmp_path, brokers)


def test_a_broker_that_is_away_is_named(tmp_path):
    app = mp.StreamingContext("away", directory=tmp_path)
    app.source("in", mp.Channel()).sink("out", mp.KafkaSink("127.0.0.1:1", "out", broker_timeout=1))
    with pytest.raises(mp.RetryError, match="127.0.0.1:1"):
        app.start()


@pytest.mark.parametrize("order", ["millpond, confluent_kafka", "confluent_kafka, millpond"])
def test_the_two_copies_of_librdkafka_do_not_meet(order):
    import confluent_kafka

    printed = subprocess.check_output(
        [sys.executable, "-c", f"import {order}; print(confluent_kafka.libversion()[0])"], text=True
    )
    assert printed.strip() == confluent_kafka.libversion()[0]


def test_rows_are_upserted_into_postgres(postgres, tmp_path):
    def psql(sql):
        return subprocess.check_output(["psql", "-XqAt", postgres, "-c", sql], text=True)

    psql("CREATE TABLE counts (word text PRIMARY KEY, total bigint, more jsonb)")
    for _ in range(2):
        app, words = mp.StreamingContext("rows", directory=tmp_path, batch_interval=0.02), mp.Channel()
        counts, table = app.source("words", words).running_count("counts"), mp.PostgresSink(postgres, "counts", upsert="word")
        counts.sink("out", table, value=lambda pair: {"word": pair[0], "total": pair[1], "more": {"list": [1, None]}})
        with app.start():
            words.push_blocking("tab\there")
    assert psql("SELECT * FROM counts") == 'tab\there|2|{"list": [1, null]}\n'


def test_postgres_gets_each_value_in_its_column_and_in_the_form_of_that_column(postgres, tmp_path):
    def stored(table, columns, *records, **options):
        command = ["psql", "-XqAt", postgres, "-c", "SET timezone = 'UTC'", "-c"]
        subprocess.run([*command, f"CREATE TABLE {table} ({columns})"], check=True)
        app, queue = mp.StreamingContext(table, directory=tmp_path / table, batch_interval=0.02), mp.Channel()
        app.source("in", queue).flat_map(list).sink("out", mp.PostgresSink(postgres, table, **options))
        with app.start():
            queue.push_blocking(records)
        return subprocess.check_output([*command, f"SELECT * FROM {table} ORDER BY 1"], text=True).splitlines()

    span = timedelta(seconds=90)
    columns, values, texts = zip(
        ("interval", span, "00:01:30"),
        ("interval[]", [-span, None], '{"-1 days +23:58:30",NULL}'),
        ("bigint", span, "90000000"),
        ("timestamptz", datetime(2026, 3, 1, 11, tzinfo=ZoneInfo("Europe/Berlin")), "2026-03-01 10:00:00+00"),
        ("numeric[]", [Decimal("1.50"), 10**20 + 1, 10**40], f"{{1.50,{10**20 + 1},{10**40}}}"),
        ("float8[]", [float("nan"), float("inf"), 0.12379999458789825], "{NaN,Infinity,0.12379999458789825}"),
        ("jsonb", {date(2026, 3, 1): Visitors(card="secret")}, '{"2026-03-01": {"page": null}}'),
        strict=True,
    )
    row = {f"c{at}": value for at, value in enumerate(values)}
    assert stored("forms", ", ".join(map("{} {}".format, row, columns)), row) == ["|".join(texts)]
    joined = (1, (Line("tea"), None)), (2, (Line("jam"), {"name": "ada"}))
    assert stored("joined", "id int, item text, price numeric, name text", *joined) == ["1|tea||", "2|jam||ada"]
    assert stored("alone", "id int, name text, city text, item text", (1, (None, "tea")), optional_columns=["name", "city"]) == [
        "1|||tea"
    ]
    assert stored("spans", "id int, low int, high int, total int", (1, None, 99), (2, (3, 4), 7)) == ["1|||99", "2|3|4|7"]


def test_what_is_written_to_s3_is_read_from_it(s3, tmp_path):
    url, settings = f"s3://{s3['bucket']}/orders", s3["settings"]
    writer, orders = mp.StreamingContext("writer", directory=tmp_path / "writer", batch_interval=0.02), mp.Channel()
    writer.source("orders", orders).sink("out", mp.FileSink(url, format="json", settings=settings))
    with writer.start():
        orders.push_blocking({"id": 1})
    reader = mp.StreamingContext("reader", directory=tmp_path / "reader", batch_interval=0.02)
    ids = reader.source("orders", mp.FileSource(url, existing_files=True, settings=settings), dict).map(lambda order: order["id"])
    ids.sink("out", mp.FileSink(tmp_path / "out"))
    with reader.start():
        assert until("the order", lambda: lines_in(tmp_path / "out")) == ["1"]
