"""Distinct counts in a cluster, and under new names."""

import enum
from dataclasses import dataclass

import millpond as mp
import numpy as np
import pytest
from conftest import until
from millpond._order import ordered
from pipelines import collect, source
from test_connectors import Reader, create, produce
from test_event_time import timed

Color = enum.Enum("Color", ["RED", "BLUE"])


@dataclass(frozen=True)
class Visit:
    page: int


def test_counts_of_two_tasks_can_be_renamed_and_removed(brokers, tmp_path):
    create(brokers, "distinct-in", "distinct-out")
    reader = Reader(brokers, "distinct-out")

    def run(numbers, expected, name, declare):
        cluster = mp.Cluster(brokers, checkpoints=str(tmp_path / "store"), tasks=2, only=range(2))
        app = mp.StreamingContext("distinct", directory=tmp_path / "pond", batch_interval=0.1, cluster=cluster)
        records = app.source("in", mp.KafkaSource(brokers, "distinct-in"), int)
        pairs = records.flat_map(lambda n: [("a", n), ("a", Color(n % 2 + 1)), ("a", Visit(n))])
        pairs.shuffle("by-key").count_distinct_by_key(name).sink("out", mp.KafkaSink(brokers, "distinct-out"))
        declare(app)
        produce(brokers, "distinct-in", numbers)
        with app.start():
            until("the count", lambda: dict(reader.read()) == {b"a": expected})

    # Each count needs the last record of both partitions, so that none is left over for the next run.
    run("1123", b"8", "old", lambda app: None)
    run("3245", b"12", "new", lambda app: app.renamed("old", "new"))
    run("11", b"3", "other", lambda app: app.removed("new"))


def test_a_count_of_windows_can_be_renamed(pond):
    def build(app, name="old"):
        collect(timed(source(app)).tumbling(10).count_distinct(name))

    test = pond(build)
    test.feed("in", [("a", Visit(1), 1), ("a", Visit(2), 1)]).tick().stop_gracefully()
    test.build = lambda app: (build(app, "new"), app.renamed("old", "new"))
    test.feed("in", [("a", Visit(2), 2), ("a", Visit(3), 2), ("b", 0, 99)]).tick().tick()
    assert [count for _, count in test.output("out")] == [3]


@pytest.mark.parametrize("unit", ["ns", "s", "M", "Y"])
def test_a_duration_of_numpy_is_not_taken_for_a_number(unit):
    with pytest.raises(TypeError, match="a timedelta64 cannot be"):
        ordered(np.timedelta64(1, unit))
