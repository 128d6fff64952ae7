"""Work that is saved: batches without input, the wait during a backlog, and the scan of keys at a start."""

import contextlib
import re
import shutil
import signal
import time
from collections import namedtuple

import millpond as mp
import pytest
from conftest import LIMIT_SECONDS, lines_in, until
from test_changes import psql
from test_connectors import Reader, create, produce


@pytest.fixture
def app(tmp_path):
    return mp.StreamingContext(
        "idle", directory=tmp_path / "pond", batch_interval=0.01, checkpoint_interval=36_000, graceful_stop_timeout=60
    )


def batches(running):
    return int(re.search(r"^millpond_batches_total\S* (\d+)", running.prometheus(), re.MULTILINE)[1])


def await_sleep(running):
    def is_silent():
        before = batches(running)
        time.sleep(0.4)
        return 0 < before == batches(running)

    until("a silence", is_silent)


def test_python_functions_let_it_sleep_until_a_push_a_timer_or_a_reader_of_batches(app, tmp_path):
    def ring(key, at_ms, state):
        if at_ms is None:
            return key
        state.update(at_ms)
        state.set_timer(at_ms)
        return None

    channel = mp.Channel()
    rings = app.source("in", channel).filter(bool).map(lambda ms: ("a", ms)).map_with_state("rings", ring, timers=True)
    rings.sink("out", mp.FileSink(tmp_path / "out"))
    with app.start() as running:
        await_sleep(running)
        channel.push_blocking(int(time.time() * 1000) + 500)
        assert until("the timer", lambda: lines_in(tmp_path / "out")) == ["a"]
        await_sleep(running)
        before = batches(running)
        running.batches()
        until("empty batches", lambda: batches(running) > before + 20)


def test_a_function_for_each_batch_sees_the_empty_ones(app):
    times = []
    app.source("in", mp.Channel()).for_each_batch(lambda _, ms: times.append(ms))
    with app.start():
        until("empty batches", lambda: len(times) > 20)


def test_a_record_in_kafka_wakes_it(app, brokers, tmp_path):
    create(brokers, "idle-in", "idle-out")
    lines = app.source("in", mp.KafkaSource(brokers, "idle-in"))
    lines.sink("out", mp.KafkaSink(brokers, "idle-out"))
    lines.sink("files", mp.FileSink(tmp_path / "out"))
    with app.start() as running:
        await_sleep(running)
        now_ms = time.time() * 1000
        produce(brokers, "idle-in", ["a"])
        until("the record", Reader(brokers, "idle-out").read)
    # A heartbeat would have found it later.
    assert now_ms - 1000 < batch_ms(tmp_path) < now_ms + 25_000


def test_a_pipeline_that_is_fenced_in_its_sleep_commits_nothing_when_it_wakes(postgres, tmp_path):
    def started(directory):
        app = mp.StreamingContext("idle", directory=directory, batch_interval=0.01, checkpoint_interval=36_000)
        channel = mp.Channel()
        app.source("in", channel).map(lambda word: (word,)).sink("out", mp.PostgresSink(postgres, "words"))
        return app.start(), channel

    def commit(channel, word):
        channel.push_blocking(word)
        until("the row", lambda: psql(postgres, f"SELECT * FROM words WHERE word = '{word}'"))

    psql(postgres, "CREATE TABLE words (word text)")
    sleeper, stale = started(tmp_path / "first")
    commit(stale, "a")
    await_sleep(sleeper)
    rival, channel = started(shutil.copytree(tmp_path / "first", tmp_path / "second"))
    with rival:
        commit(channel, "b")
        # A heartbeat may have woken it already.
        with contextlib.suppress(mp.StoppedError):
            stale.push_blocking("refused")
        with pytest.raises(mp.Error, match="older than the sink.s output|this is the older copy"):
            sleeper.await_termination(LIMIT_SECONDS)
        commit(channel, "c")
    assert psql(postgres, "SELECT word FROM words ORDER BY word") == ["a", "b", "c"]


def batch_ms(directory):
    [part] = directory.glob("out/batch-*/*")
    return int(part.parent.name.removeprefix("batch-"))


LATE_PUSH = """
import os, signal, sys, time
import millpond as mp

channel, app = mp.Channel(), mp.StreamingContext("late", directory="pond", batch_interval=0.2, checkpoint_interval=36_000)
app.source("in", channel).sink("out", mp.FileSink("out"))
with app.start() as running:
    running.await_ready()
    if sys.argv[1:]:
        time.sleep(2)
        channel.push_blocking(str(time.time() * 1000))
        os.kill(os.getpid(), signal.SIGKILL)
"""


def test_a_push_just_before_a_kill_is_not_dated_back_to_the_start_of_the_silence(start, tmp_path):
    assert [start(LATE_PUSH, "push").wait(), start(LATE_PUSH).wait()] == [-signal.SIGKILL, 0]
    assert batch_ms(tmp_path) > float(*lines_in(tmp_path / "out")) - 1000


HOURLY = """
import sys
import millpond as mp

app = mp.StreamingContext("hourly", directory="pond", batch_interval=3600)
app.source("in", mp.KafkaSource(sys.argv[1], "hourly")).map(str.strip).sink("out", mp.FileSink("out"))
app.run()
"""


def test_a_backlog_in_kafka_does_not_wait_for_the_interval_and_counts_once_across_a_kill(brokers, start, tmp_path):
    create(brokers, "hourly")
    for first, awaited in [(0, 1), (40_000, 80_000)]:
        produce(brokers, "hourly", [str(number) for number in range(first, first + 40_000)])
        program = start(HOURLY, brokers)
        program.until("the backlog", lambda awaited=awaited: len(lines_in(tmp_path / "out")) >= awaited)
        program.end(signal.SIGKILL)
    assert sorted(map(int, lines_in(tmp_path / "out"))) == [*range(80_000)]


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_changed_class_is_noticed_in_a_single_key_from_a_later_run(pond, monkeypatch, is_killed):
    def define(name, fields):
        monkeypatch.setitem(globals(), name, namedtuple(name, fields))

    def build(app):
        ones = app.source("in", mp.Channel()).map(lambda number: (globals()["Card" if number else "Bank"](number), 1))
        ones.fold_state("counts", 0, int.__add__).map(lambda pair: pair[1]).sink("out", mp.FileSink("out"))

    define("Card", "number"), define("Bank", "number")
    test = pond(build).feed("in", range(1, 11_000)).tick().stop_gracefully().feed("in", [0, 1]).tick()
    (test.crash() if is_killed else test).tick().stop_gracefully().tick().stop_gracefully()
    define("Bank", "number region")
    with pytest.raises(mp.Error, match=r"Bank\(number, region\)"):
        test.tick()
