"""Measures keyed counts beside Bytewax, Pathway, Quix Streams and PySpark, alternately. `make bench ONLY=python` runs it.

usage: speed.py [--records N] [--rounds N] [--peers PYTHON] [memory | kafka | models ...]

Each run is a process of its own, which prints its records per second after it has checked its counts. `--peers` is a Python that has
the other systems; without it, only Millpond runs.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path

KEYS = 1_000_000
# What arrives in one second, at the speed that each kind is meant to reach.
BATCH_RECORDS = {"built-in": 5_000_000, "function": 1_500_000}
PEER_RECORDS = 2_000_000
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).resolve().parents[3] / "target"))


def keys(records):
    """Returns the same uniform integers to every system."""
    import numpy

    # As in `keyed-count`, they use all 64 bits.
    return numpy.random.default_rng(1).integers(KEYS, size=records) * -0x61C8864680B583EB


def add(ones, count):
    return (count or 0) + len(ones)


def count(pairs, kind, key_type):
    import millpond as mp

    if kind == "built-in":
        return pairs.reduce_state("counts", mp.count, key_type=key_type)
    return pairs.update_active_by_key("counts", add, key_type=key_type)


def millpond_in_memory(records, kind):
    """Includes the start, a checkpoint every second, and the last one. Like `keyed-count`, it does not wait for the clock."""
    import millpond as mp
    import pyarrow

    table, queue = pyarrow.table({"key": keys(records), "one": pyarrow.repeat(1, records)}), mp.Queue()
    for first in range(0, records, BATCH_RECORDS[kind]):
        queue.push_rows(table.slice(first, BATCH_RECORDS[kind]), tuple)
    app = mp.StreamingContext("count", directory="pond", batch_interval=0.05, checkpoint_interval=1, graceful_stop_timeout=600)
    counts = count(app.source("records", queue), kind, int)
    began = time.perf_counter()
    with app.start() as running:
        while queue.waiting():
            running.await_termination(0.01)
    took = time.perf_counter() - began
    with app.start() as running:
        assert sum(count for _, count in running.state(counts).items()) == records
    return records / took


def bytewax_in_memory(records):
    """One worker, no recovery store. It takes only texts as keys, and calls Python and emits a result for each record."""
    import bytewax.operators as op
    from bytewax.dataflow import Dataflow
    from bytewax.outputs import DynamicSink, StatelessSinkPartition
    from bytewax.testing import TestingSource, run_main

    seen = []

    class Partition(StatelessSinkPartition):
        def write_batch(self, items):
            seen.append(len(items))

    class Counting(DynamicSink):
        def build(self, *_):
            return Partition()

    flow = Dataflow("count")
    pairs = op.input("records", flow, TestingSource([(str(key), 1) for key in keys(records).tolist()], batch_size=10_000))
    op.output("out", op.stateful_map("counts", pairs, lambda count, one: ((count or 0) + one,) * 2), Counting())
    began = time.perf_counter()
    run_main(flow)
    assert sum(seen) == records
    return records / (time.perf_counter() - began)


def pyspark_in_memory(records):
    """`updateStateByKey` on `local[2]`, from the start of the stream until its last batch."""
    from pyspark import SparkConf, SparkContext
    from pyspark.streaming import StreamingContext

    spark = SparkContext(
        "local[2]", conf=SparkConf().set("spark.ui.enabled", "false").set("spark.ui.showConsoleProgress", "false")
    )
    pairs, totals, stream = [(key, 1) for key in keys(records).tolist()], [], StreamingContext(spark, 1)
    stream.checkpoint("checkpoints")
    size = BATCH_RECORDS["function"]
    batches = [spark.parallelize(pairs[first : first + size], 2).cache() for first in range(0, records, size)]
    [batch.count() for batch in batches]
    counts = stream.queueStream(batches).updateStateByKey(lambda ones, count: (count or 0) + len(ones), 2)
    counts.foreachRDD(lambda rdd: totals.append(rdd.values().sum()))
    began = time.perf_counter()
    stream.start()
    while records not in totals:
        stream.awaitTerminationOrTimeout(0.05)
    return records / (time.perf_counter() - began)


def millpond_on_kafka(records, kind, brokers, topic):
    """From the start until the batch with the last record is committed, as `kafka-count` measures it."""
    import millpond as mp

    app = mp.StreamingContext(topic_for(brokers), directory="pond", batch_interval=1, checkpoint_interval=1)
    words = app.source("in", mp.KafkaSource(brokers, topic))
    counts = (
        words.running_count("counts", key_type=str) if kind == "built-in" else count(words.map(lambda key: (key, 1)), kind, str)
    )
    counts.sink("out", mp.KafkaSink(brokers, topic_for(brokers)))
    began, done = time.perf_counter(), 0
    with app.start() as running:
        while done < records:
            running.await_termination(0.01)
            done = running.progress().records
        return records / (time.perf_counter() - began)


def quix_on_kafka(records, brokers, topic):
    """Exactly once, with its RocksDB state and changelog, and commits every second."""
    from quixstreams import Application

    app = Application(
        brokers,
        consumer_group=uuid.uuid4().hex,
        auto_offset_reset="earliest",
        processing_guarantee="exactly-once",
        commit_interval=1,
        loglevel="ERROR",
    )
    times = []

    def counted(_, state):
        if not times:
            times.append(time.perf_counter())
        state.set("count", count := state.get("count", 0) + 1)
        return str(count)

    rows = app.dataframe(app.topic(topic, value_deserializer="bytes"))
    rows.apply(counted, stateful=True).to_topic(app.topic(topic_for(brokers), value_serializer="str"))
    app.run(count=records, collect=False)
    return records / (time.perf_counter() - times[0])


def bytewax_on_kafka(records, brokers, topic):
    """One worker, without recovery and without transactions."""
    import bytewax.operators as op
    from bytewax.connectors.kafka import KafkaSink, KafkaSinkMessage, KafkaSource
    from bytewax.dataflow import Dataflow
    from bytewax.testing import run_main

    flow = Dataflow("count")
    words = op.key_on("words", op.input("in", flow, KafkaSource([brokers], [topic], tail=False)), lambda one: one.value.decode())
    counts = op.stateful_map("counts", words, lambda count, _: ((count or 0) + 1,) * 2)
    results = op.map("results", counts, lambda pair: KafkaSinkMessage(pair[0], str(pair[1])))
    op.output("out", results, KafkaSink([brokers], topic_for(brokers)))
    began = time.perf_counter()
    run_main(flow)
    return records / (time.perf_counter() - began)


def pathway_on_kafka(records, kind, brokers, topic):
    """One worker, without persistence and without transactions. It reads the topic in its static mode."""
    import pathway as pw

    @pw.reducers.stateful_many
    def counted(count: int | None, rows: list[tuple[list[str], int]]) -> int:
        return (count or 0) + sum(copies for _, copies in rows)

    settings = {"bootstrap.servers": brokers, "group.id": uuid.uuid4().hex, "auto.offset.reset": "earliest"}
    words = pw.io.kafka.read(
        settings, topic, format="plaintext", mode="static", autogenerate_key=True, autocommit_duration_ms=1000
    )
    counts = words.groupby(words.data).reduce(words.data, n=pw.reducers.count() if kind == "built-in" else counted(words.data))
    pw.io.kafka.write(counts, {"bootstrap.servers": brokers}, topic_for(brokers), format="json")
    began = time.perf_counter()
    pw.run(monitoring_level=pw.MonitoringLevel.NONE)
    return records / (time.perf_counter() - began)


def topic_for(brokers):
    from confluent_kafka.admin import AdminClient, NewTopic

    name, admin = uuid.uuid4().hex, AdminClient({"bootstrap.servers": brokers})
    admin.create_topics([NewTopic(name, 4, 1)])[name].result()
    return name


def fill(brokers, records):
    import numpy
    from confluent_kafka import Producer

    topic = topic_for(brokers)
    producer = Producer({"bootstrap.servers": brokers, "linger.ms": 50, "queue.buffering.max.messages": 0})
    for number in numpy.random.default_rng(1).integers(KEYS, size=records).tolist():
        producer.produce(topic, key := f"key{number:08}", key)
    producer.flush()
    return topic


def measure(python, function, *arguments):
    """The CPU time is that of the whole process, with its imports. The first argument is the number of records."""
    before = os.times()
    with tempfile.TemporaryDirectory() as place:
        command = [python, os.path.abspath(__file__), "--run", json.dumps([function.__name__, *arguments])]
        printed = subprocess.check_output(command, cwd=place, env=os.environ | {"PYSPARK_PYTHON": python}, timeout=900)
    kind = [argument for argument in arguments if argument in ("built-in", "function")]
    per_cpu = arguments[0] / (sum(os.times()[2:4]) - sum(before[2:4]))
    print(function.__name__, *kind, f"{float(printed.split()[-1]):,.0f} records/s, {per_cpu:,.0f} per CPU second", flush=True)


def in_memory(options):
    for _ in range(options.rounds):
        for kind in ("built-in", "function"):
            measure(sys.executable, millpond_in_memory, options.records, kind)
        if options.peers:
            measure(options.peers, bytewax_in_memory, min(options.records, PEER_RECORDS))
            measure(options.peers, pyspark_in_memory, min(options.records, PEER_RECORDS))


def on_kafka(options):
    with subprocess.Popen([TARGET / "debug/test_server", "kafka"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        brokers = json.loads(server.stdout.readline())["brokers"]
        topic = fill(brokers, options.records)
        for _ in range(options.rounds):
            rust = [TARGET / "release/millpond-benches", "kafka-count", "--value-bytes", "11", "--records", str(options.records)]
            print(
                f"Rust's kafka-count {json.loads(subprocess.check_output(rust))['records_per_second']:,.0f} records/s", flush=True
            )
            for kind in ("built-in", "function"):
                measure(sys.executable, millpond_on_kafka, options.records, kind, brokers, topic)
            if options.peers:
                measure(options.peers, quix_on_kafka, min(options.records, PEER_RECORDS // 10), brokers, topic)
                measure(options.peers, bytewax_on_kafka, options.records, brokers, topic)
                for kind in ("built-in", "function"):
                    measure(options.peers, pathway_on_kafka, options.records, kind, brokers, topic)


def with_models(options):
    subprocess.run([sys.executable, Path(__file__).with_name("models.py"), "--rounds", str(options.rounds)], check=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("workloads", nargs="*", default=["memory", "kafka", "models"])
    parser.add_argument("--records", type=int, default=10_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--peers")
    parser.add_argument("--run", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.run:
        name, *arguments = json.loads(options.run)
        print(globals()[name](*arguments), flush=True)
        # Spark's threads would keep the process alive.
        os._exit(0)
    for workload in options.workloads:
        {"memory": in_memory, "kafka": on_kafka, "models": with_models}[workload](options)
