"""Sinks that commit behind the pipeline, and tables that are waited for once."""

import asyncio
import signal
import sqlite3

import millpond as mp
import pytest
from test_changes import psql, server  # noqa: F401

SERVICE = """
import os, sqlite3, sys, time
import millpond as mp

class Invoices:
    def __init__(self):
        if os.path.exists("away"):
            raise ConnectionError("the database is away")
        self.db = sqlite3.connect("invoices.db", check_same_thread=False)
        self.db.executescript("CREATE TABLE IF NOT EXISTS cursors (key PRIMARY KEY, value); CREATE TABLE IF NOT EXISTS totals (total)")

    def read_cursor(self, key):
        return (self.db.execute("SELECT value FROM cursors WHERE key = ?", [key]).fetchone() or [None])[0]

    def commit(self, new):
        if os.path.exists("away"):
            raise ConnectionError("the database is away")
        with self.db:
            if self.read_cursor(new.key) != new.previous:
                return False
            self.db.execute("REPLACE INTO cursors VALUES (?, ?)", [new.key, new.cursor])
            self.db.executemany("INSERT INTO totals VALUES (?)", [[total] for _, total in new.records])
        return True

def add(_, id, total):
    total.update((total.get() or 0) + 1)
    return id, total.get()

app, requests = mp.StreamingContext("billing", directory="pond", graceful_stop_timeout=60), mp.Requests(id_retention=3600)
totals = app.source("in", requests).map(lambda pair: ("all", pair[0])).map_with_state("total", add)
totals.sink("invoices", mp.TransactionalSink(Invoices).trailing())
totals.answer(requests)
with app.start():
    for id in range(1, int(sys.argv[1]) + 1):
        assert requests.ask_blocking(None, id=str(id), timeout=60) == id
    print("has answered", flush=True)
    while not os.path.exists("stop"):
        time.sleep(0.02)
"""


def test_answers_go_on_without_the_sink_through_a_kill_and_it_gets_each_record_once(start, tmp_path):
    first = start(SERVICE, "10")
    first.says("has answered")
    first.end(signal.SIGKILL)
    (tmp_path / "away").touch()
    second = start(SERVICE, "20")
    second.says("has answered")
    second.end(signal.SIGKILL)
    last = start(SERVICE, "30")
    last.says("has answered")
    (tmp_path / "away").unlink()

    def totals():
        db = sqlite3.connect(tmp_path / "invoices.db", timeout=60)
        has_table = db.execute("SELECT 1 FROM sqlite_master WHERE name = 'totals'").fetchone()
        return [total for (total,) in db.execute("SELECT total FROM totals ORDER BY rowid")] if has_table else []

    last.until("the invoices", lambda: len(totals()) >= 30)
    (tmp_path / "stop").touch()
    assert last.wait() == 0, last.said()
    assert totals() == [*range(1, 31)]


def test_a_start_needs_neither_the_database_of_a_loaded_table_nor_that_of_a_trailing_sink(server, tmp_path):  # noqa: F811
    def price_of(connection, id):
        app, requests = (
            mp.StreamingContext("app", directory=tmp_path / "pond", graceful_stop_timeout=60),
            mp.Requests(id_retention=60),
        )
        prices = app.table("prices", mp.PostgresSource(connection, "prices"), dict).loaded_once()
        answers = app.source("in", requests).map(lambda pair: (pair[1], pair[0])).join_table(prices)
        answers = answers.map(lambda pair: (pair[1][0], pair[1][1]["cents"]))
        answers.sink("invoices", mp.PostgresSink(connection, "invoices").trailing(limit_bytes=1 << 20))
        answers.answer(requests)
        with app.start() as running:
            price = requests.ask_blocking(1, id=id, timeout=60)
            if connection == server:
                asyncio.run(running.processed())
            return price

    psql(server, "CREATE TABLE prices (item int PRIMARY KEY, cents int); INSERT INTO prices VALUES (1, 5)")
    psql(server, "CREATE TABLE invoices (id text, cents int)")
    nowhere = f"host={tmp_path} dbname=postgres user=postgres"
    assert [price_of(server, "a"), price_of(nowhere, "b"), price_of(server, "c")] == [5, 5, 5]
    assert psql(server, "SELECT string_agg(id, '' ORDER BY id) FROM invoices") == ["abc"]


def test_the_limit_is_checked_and_the_sink_itself_stays_as_it_is():
    sink = mp.FileSink("out")
    with pytest.raises(ValueError, match="limit_bytes"):
        sink.trailing(limit_bytes=0)
    assert sink.trailing() is not sink
