"""Kafka, Postgres, S3 and clusters, against the real servers. Kafka is read with Confluent's client, which has its own librdkafka."""

import contextlib
import json
import signal
import subprocess
import sys
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from zoneinfo import ZoneInfo

import millpond as mp
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from conftest import BUILT, PACKAGE, lines_in, put, until
from ordinary import Line, Visitors
from test_ordinary import survives_a_kill
from test_own_connectors import Memory, copied


def create(brokers, *topics, partitions=2, settings=None):
    admin = AdminClient({"bootstrap.servers": brokers})
    for created in admin.create_topics([NewTopic(topic, partitions, 1, config=settings or {}) for topic in topics]).values():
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
        for message in self.consumer.consume(1000, 0.05):
            # The client also reports troubles from which it recovers, such as a topic that the broker does not know yet.
            if error := message.error():
                assert not error.fatal(), error
                print(error)
            else:
                self.seen.append(message)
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


PEAKS = """
import sys
import millpond as mp
brokers, first, last = sys.argv[1:]
cluster = mp.Cluster(brokers, tasks=3, checkpoints="peaks", only=range(int(first), int(last)))
app = mp.StreamingContext("peaks", directory=first, batch_interval=0.2, cluster=cluster)
words = app.source("lines", mp.KafkaSource(brokers, "peaks-in")).flat_map(str.split)
ones = words.map(lambda word: (word, 1))
sums = {
    "native": words.count_by_value().shuffle("a", key_type=str),
    "function": ones.reduce_by_key(lambda a, b: a + b).shuffle("b"),
    "groups": ones.group_by_key().shuffle("c").map_values(len),
}
for name, pairs in sums.items():
    peaks = pairs.reduce_state(name, mp.max).filter(lambda _: first == "2")
    peaks.sink(f"{name}-out", mp.KafkaSink(brokers, "peaks-out"), key=lambda _, name=name: name, value=lambda peak: peak[1])
ones.sink("read", mp.KafkaSink(brokers, "peaks-read"))
app.run()
"""


def test_a_shuffle_merges_what_the_tasks_have_combined(brokers, start):
    create(brokers, "peaks-in", "peaks-read", "peaks-out")
    produce(brokers, "peaks-in", [" ".join("abcdefghijklmnop")] * 2)
    read, peaks, writers = Reader(brokers, "peaks-read"), Reader(brokers, "peaks-out"), start(PEAKS, brokers, "0", "2")
    writers.until("both lines", lambda: len(read.read()) == 32)
    assert writers.end() == 0, writers.said()
    # The last task finds the sums of both others at once.
    reader = start(PEAKS, brokers, "2", "3")
    reader.until("three kinds of peaks", lambda: len(dict(peaks.read())) == 3)
    assert {peak for _, peak in peaks.read()} == {b"2"}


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
    assert changed.wait() == 78 and "Card(id, region)" in changed.said(), changed.said()


def test_two_processes_share_a_count_and_a_third_continues_without_their_disks(brokers, start):
    create(brokers, "shared-in", "shared-out")
    refused = start(CLUSTER.replace('.shuffle("by-word")', ""), brokers, "refused", "0", "2")
    assert refused.wait() == 78 and ".shuffle(" in refused.said()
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


MEMBER = """
import os, signal, sys
import millpond as mp
brokers, name, directory = sys.argv[1:]
def see(line):
    os.write(1, f"saw {line}.\\n".encode())
    return line
cluster = mp.Cluster(brokers, checkpoints="store", tasks=1, only=range(1))
app = mp.StreamingContext(name, directory=directory, batch_interval=0.2, checkpoint_interval=600, cluster=cluster, task_attempts=1)
counts = app.source("in", mp.KafkaSource(brokers, f"{name}-in")).map(see).running_count("counts")
counts.sink("out", mp.KafkaSink(brokers, f"{name}-out"))
app.run()
"""


def command(*arguments):
    return subprocess.run([BUILT / "millpond", *arguments], capture_output=True, text=True)


def kafka_clients(program):
    """Each has four threads."""
    count = 0
    for name in Path(f"/proc/{program.process.pid}/task").glob("*/comm"):
        with contextlib.suppress(OSError):
            count += name.read_text() == "rdk:main\n"
    return count


def test_state_without_a_sink_is_followed_on_many_partitions_and_idle_tasks_have_few_clients(brokers, start, tmp_path):
    create(brokers, "followed-in", partitions=32)
    program = MEMBER.replace("tasks=1, only=range(1)", "tasks=2, only=range(2), followers=1").replace("counts.sink", "#")
    owner = start(program, brokers, "followed", "owner")
    produce(brokers, "followed-in", ["a", "b"])
    owner.says("saw a."), owner.says("saw b.")
    follower, producer = start(program, brokers, "followed", "follower"), Producer({"bootstrap.servers": brokers})

    follower.until("its copies", lambda: len(list(tmp_path.glob("follower/task-*/checkpoints"))) == 2)
    for round in range(5):
        for partition in range(32):
            producer.produce("followed-in", str(round), partition=partition)
        assert producer.flush(60) == 0
        owner.until("the records", lambda: owner.said().count(f"saw {round}.") >= 32)  # noqa: B023
    # Four for each process. An owner has a producer and a consumer for each source, and a follower only the producer.
    owner.until("fewer clients", lambda: kafka_clients(owner) + kafka_clients(follower) <= 2 * 4 + 2 * 3 + 2 * 1)
    assert "caught up" not in follower.said() and "saw " not in follower.said()


@pytest.mark.parametrize("way_out", ["corrected", "command", "method"])
def test_a_parked_task_continues(brokers, start, tmp_path, way_out):
    create(brokers, f"{way_out}-in", f"{way_out}-out", partitions=1)
    produce(brokers, f"{way_out}-in", ["bad"])
    program = MEMBER.replace("return line", "return line if os.path.exists('cured') else os._exit(9)")
    unparks = "running = app.start(); signal.signal(signal.SIGUSR1, lambda *_: running.unpark(0)); print('listens', flush=True)"
    program = program.replace("app.run()", f"{unparks}; running.await_termination()")
    assert [start(program, brokers, way_out, "old").wait() for _ in range(3)] == [9] * 3
    process = start(program, brokers, way_out, "old")
    process.says("is parked"), process.says("listens")
    if way_out == "corrected":
        process.end(signal.SIGKILL)
        process = start(MEMBER, brokers, way_out, "new")
    (tmp_path / "cured").touch()
    if way_out == "method":
        process.process.send_signal(signal.SIGUSR1)
    if way_out == "command":
        assert "task 1 of `command` is not parked" in command("unpark", f"{brokers}/command", "1").stderr
        assert command("unpark", f"{brokers}/command", "0").returncode == 0
    assert process.until("the count", Reader(brokers, f"{way_out}-out").read) == [(b"bad", b"1")]


def test_a_cluster_needs_no_committed_input(brokers, start):
    create(brokers, "trimmed-in", "trimmed-out", partitions=1)
    reader, old = Reader(brokers, "trimmed-out"), start(MEMBER, brokers, "trimmed", "old")
    for count in (b"1", b"2"):
        produce(brokers, "trimmed-in", ["gone"])
        old.until("a count", lambda: (b"gone", count) in reader.read())  # noqa: B023
    old.end(signal.SIGKILL)
    admin = AdminClient({"bootstrap.servers": brokers})
    for deleted in admin.delete_records([TopicPartition("trimmed-in", 0, 2)]).values():
        deleted.result()
    produce(brokers, "trimmed-in", ["gone"])
    start(MEMBER, brokers, "trimmed", "new").until("a count", lambda: (b"gone", b"3") in reader.read())


def test_a_co_partitioned_topic_needs_no_shuffle_and_is_read_from_when_the_cluster_is_ready(brokers, tmp_path):
    create(brokers, "keyed-in", "keyed-out")
    cluster = mp.Cluster(brokers, tasks=2, only=range(2), checkpoints=str(tmp_path / "store"))
    app = mp.StreamingContext("keyed", directory=tmp_path / "machine", batch_interval=0.1, cluster=cluster)
    payments = app.source("in", mp.KafkaSource(brokers, "keyed-in", starting_offsets="latest").co_partitioned(), dict)
    totals = payments.map_values(lambda payment: payment["cents"]).reduce_state("totals", mp.sum).served()
    totals.sink("out", mp.KafkaSink(brokers, "keyed-out"))
    reader, producer = Reader(brokers, "keyed-out"), Producer({"bootstrap.servers": brokers, "partitioner": "murmur2_random"})
    with app.start() as running:
        running.await_ready()
        for card in "abcdef" * 2:
            producer.produce("keyed-in", '{"cents": 2}', card)
        assert producer.flush(60) == 0
        until("the totals", lambda: [*dict(reader.read()).values()] == [b"4"] * 6)
        until("the state", lambda: [running.state(totals).get(card) for card in "abcdef"] == [4] * 6)
        with pytest.raises(mp.ConfigurationError, match="there is no task 2"):
            running.unpark(2)


def test_errors_and_event_time_follow_a_co_partitioned_source(pond):
    def build(app):
        times, errors = app.source("in", mp.KafkaSource("127.0.0.1:1", "in").co_partitioned(), int).split_errors()
        times.event_time("time", lambda pair: pair[1], out_of_orderness=0).into_stream().sink("out", mp.FileSink("out"))
        errors.map(lambda failed: failed.record).sink("errors", mp.FileSink("errors"))

    test = pond(build).feed("in", [mp.KafkaRecord(b"a", b"1700000000000"), mp.KafkaRecord(b"b", b"[]")]).tick()
    assert (test.output("out"), test.output("errors")) == ([("a", 1_700_000_000_000)], [[]])


CHANGED = """
import sys
import millpond as mp
brokers, name, task, draining, stream, *renamed = sys.argv[1:]
cluster = mp.Cluster(brokers, tasks=2, checkpoints=name, only=eval(task), draining=eval(draining))
app = mp.StreamingContext(name, directory=f"{name}-disk", batch_interval=0.2, cluster=cluster)
words = app.source("in", mp.KafkaSource(brokers, f"{name}-in"))
pairs = words.map(lambda word: (word, 1))
pairs.sink("read", mp.KafkaSink(brokers, f"{name}-read"))
eval(stream).sink("out", mp.KafkaSink(brokers, f"{name}-out"))
if renamed:
    app.renamed(*renamed)
app.run()
"""
WORDS = list("abcdefghij")


def stopped_after_task_1(brokers, start, name, stream):
    """What task 1 has sent to task 0 still waits. Returns the reader of the output, and a function that starts another program."""
    create(brokers, f"{name}-in", f"{name}-read", f"{name}-out")
    produce(brokers, f"{name}-in", WORDS, partition=1)

    def deploy(tasks, *program, draining=False):
        return start(CHANGED, brokers, name, repr(tasks), repr(draining), *program)

    read, out, old = Reader(brokers, f"{name}-read"), Reader(brokers, f"{name}-out"), deploy(range(1, 2), stream)
    old.until("the words", lambda: len(read.read()) == len(WORDS))
    assert old.end() == 0, old.said()
    return out, deploy


def test_a_renamed_count_gets_the_records_that_wait_in_its_shuffle(brokers, start):
    out, deploy = stopped_after_task_1(brokers, start, "renamed", "words.running_count('counts')")
    produce(brokers, "renamed-in", WORDS)
    new = deploy(range(2), "words.running_count('totals')", "counts", "totals")
    new.until("counts of 2", lambda: [*dict(out.read()).values()] == [b"2"] * len(WORDS))


def test_a_gather_can_be_removed_when_it_has_run_empty(brokers, start):
    out, deploy = stopped_after_task_1(brokers, start, "emptied", "pairs.gather('all')")
    refused = deploy(range(1, 2), "pairs")
    assert refused.wait() == 78 and "but 10 records wait in it" in refused.said(), refused.said()
    assert "deploy the former program with draining=True" in refused.said()
    drain = deploy(range(2), "pairs.gather('all')", draining=True)
    drain.until("the waiting words", lambda: len(out.read()) == 10)
    assert drain.end() == 0, drain.said()
    produce(brokers, "emptied-in", WORDS)
    new = deploy(range(2), "pairs.map(tuple)")
    new.until("all words", lambda: len(out.read()) == 20)
    assert new.end() == 0, new.said()


def test_a_shuffle_cannot_take_the_place_of_per_task_before_state(brokers, start):
    _, deploy = stopped_after_task_1(brokers, start, "moved", "pairs.per_task().reduce_state('counts', mp.sum)")
    refused = deploy(range(1, 2), "pairs.shuffle('by-word').reduce_state('counts', mp.sum)")
    assert refused.wait() == 78 and "the keys of `counts` are divided" in refused.said(), refused.said()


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


def test_postgres_gets_each_value_in_its_column_and_in_the_form_of_that_column(postgres, tmp_path, caplog):
    def stored(table, columns, *records, **options):
        command = ["psql", "-XqAt", postgres, "-c", "SET timezone = 'UTC'", "-c"]
        subprocess.run([*command, f"CREATE TABLE {table} ({columns})"], check=True)
        app, queue = mp.StreamingContext(table, directory=tmp_path / table, batch_interval=0.02), mp.Channel()
        app.source("in", queue).flat_map(list).sink("out", mp.PostgresSink(postgres, table, **options))
        with app.start():
            queue.push_blocking(records)
        return subprocess.check_output([*command, f"SELECT * FROM {table} ORDER BY 1"], text=True).splitlines()

    times = tuple(datetime(2026, 3, 1, 11, tzinfo=ZoneInfo(zone)) for zone in ("UTC", "Europe/Berlin"))
    assert stored("clocks", "utc timestamp, berlin timestamp", times) == ["2026-03-01 11:00:00|2026-03-01 10:00:00"]
    assert stored("given", "chosen int4range, octets bytea", {"chosen": "[1,5]", "octets": [1]}) == [r"[1,6)|\x01"]
    record = {"iso": "2026-04-03", "hex": b"\\", "noon": "12:00", "share": r"\\a"}
    assert stored("converted", "iso date, hex bytea, noon time, share bytea", record) == [r"2026-04-03|\x5c|12:00:00|\x5c61"]
    record = {"one": "a", "clock": "12:30", "cut": "ab", "cuts": ["ab"]}
    assert stored("shortened", 'one "char", clock time, cut "char", cuts "char"[]', record) == ["a|12:30:00|a|{a}"]
    assert "WARNING" not in caplog.text
    types = "CREATE TYPE floats AS RANGE (subtype = float8); CREATE DOMAIN prices AS floats"
    subprocess.run(["psql", "-Xq", postgres, "-c", types], check=True)
    for number, (column, value, advice) in enumerate(
        [
            ("int4range", (1, 5), "includes its ends"),
            ("floats", (1, 5), "includes its ends"),
            ("prices", [1, 5], "includes its ends"),
            ("bytea", ["a"], "are no bytes"),
            ("date", "03/04/2026", "begin with the year"),
            ("time", "12:00 EST", "has no zone"),
            ("time", 1230, "number"),
            ("time[]", [123000.5], "number"),
            ("bigint", timedelta(seconds=90), "total_seconds"),
            ("timestamptz", 1_700_000_101, "counts from an epoch"),
            ("time", timedelta(milliseconds=120), "a duration is no date"),
            ("bytea[]", [1, 2], "Put the bytes into a list"),
        ]
    ):
        with pytest.raises(mp.Error, match=advice):
            stored(f"refused{number}", f"v {column}", {"v": value})
    span = timedelta(seconds=90)
    columns, values, texts = zip(
        ("interval", span, "00:01:30"),
        ("interval[]", [-span, None], '{"-1 days +23:58:30",NULL}'),
        ("bytea", "[1]", r"\x5b315d"),
        ("timestamptz", datetime(2026, 3, 1, 11, tzinfo=ZoneInfo("Europe/Berlin")), "2026-03-01 10:00:00+00"),
        ("numeric[]", [Decimal("1.50"), 10**20 + 1, 10**40], f"{{1.50,{10**20 + 1},{10**40}}}"),
        ("float8[]", [float("nan"), float("inf"), 0.12379999458789825], "{NaN,Infinity,0.12379999458789825}"),
        ("jsonb", {date(2026, 3, 1): Visitors(card="secret")}, '{"2026-03-01": {"page": null}}'),
        strict=True,
    )
    row = {f"c{at}": value for at, value in enumerate(values)}
    assert stored("forms", ", ".join(map("{} {}".format, row, columns, strict=False)), row) == ["|".join(texts)]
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


def test_an_upload_rate_in_another_unit_is_refused(brokers, tmp_path):
    cluster = mp.Cluster(brokers, checkpoints=str(tmp_path / "store"), handover_timeout=60, upload_bytes_per_second=64)
    app = mp.StreamingContext("rate", directory=tmp_path / "pond", cluster=cluster)
    app.source("in", mp.KafkaSource(brokers, "rate-in")).sink("out", mp.KafkaSink(brokers, "rate-out"))
    with pytest.raises(mp.ConfigurationError, match="upload_bytes_per_second is 64"):
        app.start()


def test_a_rescaled_application_continues_the_counts_from_checkpoints_in_a_store_with_settings(brokers, s3, tmp_path):
    def cluster(tasks):
        place = {"checkpoints": f"s3://{s3['bucket']}/{tasks}", "checkpoint_settings": s3["settings"]}
        return mp.Cluster(brokers, tasks=tasks, only=range(tasks), heartbeat_timeout=60, broker_timeout=100, **place)

    create(brokers, "rescaled")
    store, words = Memory(), "abcdefgh"
    for tasks in (1, 2):
        app = mp.StreamingContext(
            f"rescaled-{tasks}", directory=tmp_path / str(tasks), batch_interval=0.1, cluster=cluster(tasks)
        )
        app.source("in", mp.KafkaSource(brokers, "rescaled")).running_count("counts").sink(
            "out", mp.TransactionalSink(lambda: store)
        )
        if tasks == 2:
            app.rescale_from("rescaled-1", cluster(1))
        produce(brokers, "rescaled", words)
        with app.start():
            until("the counts", lambda due=tasks * 8: len(store.records) >= due)
    assert sorted(store.records) == [(word, count) for word in words for count in (1, 2)]


def test_assigned_partitions_are_read_from_given_offsets_and_the_sink_uses_the_given_names(brokers, tmp_path):
    create(brokers, "assigned", "assigned-out")
    produce(brokers, "assigned", "abcdef")
    app, reader = mp.StreamingContext("assigned", directory=tmp_path, batch_interval=0.05), Reader(brokers, "assigned-out")
    source = mp.KafkaSource(brokers, assign=[("assigned", 1)], starting_offsets={("assigned", 1): 1}, max_records_per_partition=1)
    sink = mp.KafkaSink(brokers, "assigned-out", cursor_topic="assigned-cursors", offsets_group="assigned-offsets")
    app.source("in", source).reduce(str.__add__).sink("out", sink)
    with app.start():
        until("both records", lambda: len(reader.read()) == 2)
    assert sorted(value for _, value in reader.read()) == [b"d", b"f"]
    group = Consumer({"bootstrap.servers": brokers, "group.id": "assigned-offsets"})
    assert group.committed([TopicPartition("assigned", 1)], 60)[0].offset == 3
    assert "assigned-cursors" in group.list_topics(timeout=60).topics


def test_a_file_is_read_in_records_of_a_fixed_length(tmp_path):
    put(tmp_path / "in", "file", "a\nbc")
    source = mp.FileSource(tmp_path / "in", existing_files=True, fixed_length=2)
    assert copied(tmp_path / "pond", source, Memory(), 2, bytes) == [b"a\n", b"bc"]
