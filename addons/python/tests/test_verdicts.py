"""The console does not say "Keeping up" while results are missing, and says it again afterwards."""

import itertools
import threading
import time
from pathlib import Path

import millpond as mp
import pytest
from conftest import LIMIT_SECONDS, until
from test_long_life import Store, application, processed, verdict

CONSOLE = {"console": "127.0.0.1:0"}


@pytest.fixture(autouse=True)
def in_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def outage_seconds(running):
    lines = running.prometheus().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("millpond_outage_seconds"))


class Log:
    """Gets 200 records in a second."""

    def __init__(self):
        self.began, self.answers = time.monotonic(), threading.Event()
        self.answers.set()

    def partitions(self):
        return ["only"]

    def ends(self, partition):
        return range(int((time.monotonic() - self.began) * 200))

    def fetch(self, partition, offset, limit):
        self.answers.wait(LIMIT_SECONDS)
        return [(number, number) for number in self.ends(partition)[offset:][:limit]]


def reading(log, **options):
    app, _, pushed = application(**CONSOLE)
    app.source("log", mp.PartitionedSource(lambda: log, **options), int).union(pushed).sink("out", mp.FileSink("out"))
    return app.start()


def test_a_fetch_that_hangs_is_named(caplog):
    with reading(log := Log()) as running:
        log.answers.clear()
        until("the verdict", lambda: verdict().startswith("Waiting for source `log`"))
        until("the log and the metric", lambda: "source `log`" in caplog.text and outage_seconds(running) > 0)
        log.answers.set()
        until("its end", lambda: not verdict().startswith("Waiting") and outage_seconds(running) == 0)


def test_input_that_piles_up_behind_a_limit_is_falling_behind():
    with reading(Log(), max_rate_per_partition=10):
        until("the verdict", lambda: verdict().startswith("Falling behind") and "records are waiting" in verdict())


def test_committed_output_that_does_not_reach_its_store_is_a_wait(tmp_path):
    app, channel, words = application(**CONSOLE)
    (tmp_path / "store").mkdir()
    words.sink("out", mp.FileSink((tmp_path / "store/out").as_uri(), object_interval=0.1))
    with app.start() as running:
        (tmp_path / "store").rename("aside")
        (tmp_path / "store").write_text("no directory")
        channel.push_blocking("a")
        until(
            "the verdict", lambda: verdict().startswith("Waiting for the store of sink `out`: ") and outage_seconds(running) > 0
        )
        (tmp_path / "store").unlink()
        Path("aside").rename("store")
        until("its end", lambda: not verdict().startswith("Waiting") and outage_seconds(running) == 0)
    assert [path.read_text() for path in tmp_path.glob("store/out/batches-*")] == ["a\n"]


def test_a_wait_of_a_function_is_one_recovery_and_does_not_quote_its_record():
    def later(word):
        if next(attempts) < 3:
            raise mp.RetryError("not yet")
        return word

    (app, channel, words), attempts = application(task_attempts=1, **CONSOLE), itertools.count()
    words.map(later).sink("out", mp.FileSink("out"))
    with app.start() as running:
        channel.push_blocking("secret")
        processed(running)
        assert not verdict().startswith("Keeps failing")
    assert b"not yet" in Path("pond/starts").read_bytes() and b"secret" not in Path("pond/starts").read_bytes()


def test_an_outage_shows_its_newest_reason_too():
    class Changing(Store):
        def read_cursor(self, key):
            if self.is_away:
                raise ConnectionError(self.is_away)
            return self.cursor

    (app, channel, words), store = application(**CONSOLE), Changing()
    words.sink("out", mp.TransactionalSink(lambda: store))
    with app.start():
        for store.is_away in "shutting down", "read-only":
            channel.push_blocking("a")
            until("the reason", lambda: store.is_away in verdict())
        assert "shutting down" in verdict()
        store.is_away = False
