"""A timeout or a timer fires only after the input that had reached its sources when it was due."""

import json
import time
import urllib.request

import millpond as mp
import pytest
from clusters import Site
from conftest import lines_in, put, until
from millpond.testing import Pond
from test_changes import psql
from test_connectors import produce
from test_mirrors import wait

SECONDS = 5
KINDS = pytest.mark.parametrize("has_timers", [False, True], ids=["timeout", "timer"])


def unpaid(steps, has_timers):
    """Reports each order that is not paid within `SECONDS`, and each payment that finds no order."""

    def watch(order, step, placed):
        if step == "placed":
            placed.update(True)
            if has_timers:
                placed.set_timer(placed.time_ms + SECONDS * 1000)
            return None
        problem = f"unpaid {order}" if step is None else None if placed.exists() else f"unknown {order}"
        if step or has_timers:
            placed.remove()
        return problem

    return steps.map_with_state("placed", watch, **{"timers": True} if has_timers else {"timeout": SECONDS})


def steps(step, count):
    return [json.dumps([order, step]) for order in range(count)]


def pass_deadlines():
    time.sleep(SECONDS + 1)


def through_downtime(build, send, output):
    """Places 21 orders, and pays 20 of them while the program is down."""
    send("placed", 21)
    with build().start() as running:
        wait(running, "the orders", lambda: running.progress().records >= 21)
    send("paid", 20)
    pass_deadlines()
    with build().start() as running:
        wait(running, "the timeout", output)
    assert output() == ["unpaid 20"]


@KINDS
def test_the_backlog_of_kafka_comes_first(brokers, tmp_path, has_timers):
    site = Site(brokers, tmp_path)

    def build():
        app = mp.StreamingContext(site.name, directory=tmp_path / "pond", batch_interval=0.2)
        source = mp.KafkaSource(brokers, site.input)
        unpaid(app.source("steps", source, tuple[int, str]), has_timers).sink("out", mp.FileSink(tmp_path / "out"))
        return app

    through_downtime(build, lambda *which: produce(brokers, site.input, steps(*which)), lambda: lines_in(tmp_path / "out"))


@KINDS
def test_the_backlog_of_files_comes_first(tmp_path, has_timers):
    def build():
        app = mp.StreamingContext("orders", directory=tmp_path / "pond", batch_interval=0.2)
        source = mp.FileSource(tmp_path / "in", existing_files=True)
        unpaid(app.source("steps", source, tuple[int, str]), has_timers).sink("out", mp.FileSink(tmp_path / "out"))
        return app

    def send(step, count):
        put(tmp_path / "in", f"{step}.json", "\n".join(steps(step, count)) + "\n")

    through_downtime(build, send, lambda: lines_in(tmp_path / "out"))


def test_the_backlog_of_postgres_comes_first(postgres, tmp_path):
    def build():
        app = mp.StreamingContext("orders", directory=tmp_path / "pond", batch_interval=0.2)
        changes = app.source("steps", mp.PostgresSource(postgres, "steps"), dict)
        pairs = changes.filter(lambda change: change.row).map(lambda change: (change.row["number"], change.row["step"]))
        unpaid(pairs, has_timers=False).sink("out", mp.FileSink(tmp_path / "out"))
        return app

    def send(step, count):
        psql(postgres, f"INSERT INTO steps (step, number) SELECT '{step}', generate_series(0, {count - 1})")

    psql(postgres, "CREATE TABLE steps (id serial PRIMARY KEY, number int, step text)")
    through_downtime(build, send, lambda: lines_in(tmp_path / "out"))


@pytest.mark.parametrize("exchange", ["shuffle", "gather"])
def test_a_task_waits_for_the_backlog_of_another_one(brokers, tmp_path, exchange):
    site = Site(brokers, tmp_path)

    def start(tasks):
        app = site.app(2, disk=f"disk-{tasks[0]}", only=tasks)
        pairs = getattr(app.source("steps", site.source(), tuple[int, str]), exchange)("by-order")
        site.write(unpaid(pairs, has_timers=False))
        return app.start()

    # The second task reads the payments, and starts last.
    produce(brokers, site.input, steps("placed", 21), partition=0)
    with start(range(1)) as first:
        with start(range(1, 2)):
            wait(first, "the orders", lambda: first.progress().records >= 21)
        produce(brokers, site.input, steps("paid", 20), partition=1)
        pass_deadlines()
        with start(range(1, 2)):
            assert site.results(first, 1) == ["unpaid 20"]


class Log:
    """One partition, on a server that can be away."""

    def __init__(self):
        self.records, self.is_away = [], False

    def partitions(self):
        return ["only"]

    def ends(self, _):
        if self.is_away:
            raise ConnectionError("no route")
        return range(len(self.records))

    def fetch(self, partition, offset, _):
        return list(zip(self.ends(partition), self.records, strict=False))[offset:]


def test_deadlines_wait_for_a_source_that_is_away_and_the_status_says_so(tmp_path):
    log, app = Log(), mp.StreamingContext("orders", directory=tmp_path / "pond", batch_interval=0.2, console="127.0.0.1:0")
    log.records += [(order, "placed") for order in range(21)]
    unpaid(app.source("steps", mp.PartitionedSource(lambda: log)), has_timers=False).sink("out", mp.FileSink(tmp_path / "out"))
    with app.start() as running:
        wait(running, "the orders", lambda: running.progress().records >= 21)
        log.is_away = True
        log.records += [(order, "paid") for order in range(20)]
        status = f"http://{(tmp_path / 'pond/console').read_text()}/status"
        until("the wait", lambda: b"source `steps`, before its timers and timeouts fire" in urllib.request.urlopen(status).read())
        assert lines_in(tmp_path / "out") == []
        log.is_away = False
        wait(running, "the timeout", lambda: lines_in(tmp_path / "out"))
    assert lines_in(tmp_path / "out") == ["unpaid 20"]


def test_a_timer_comes_after_the_records_of_its_batch():
    def build(app):
        unpaid(app.source("steps", mp.Channel()), has_timers=True).sink("out", mp.FileSink("out"))

    with Pond(build) as pond:
        pond.feed("steps", [(0, "placed"), (1, "placed")])
        pond.tick(SECONDS)
        pond.feed("steps", [(0, "paid")])
        pond.tick()
        assert pond.output("out") == ["unpaid 1"]
