"""Sources and sinks that are written in Python."""

import os
import random
import signal
import sqlite3
import threading
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import millpond as mp
import pandas
import pydantic
import pytest
from conftest import PACKAGE, until
from pipelines import outputs

KILLS = int(os.environ.get("MILLPOND_KILLS", 5))
VICTIM = """
import os, sqlite3, sys
import millpond as mp
from own_connectors import Counts, new_words

def at(place):
    if place == sys.argv[1]:
        os.kill(os.getpid(), 9)

def receive(position):
    for group in new_words(position):
        at("before-store")
        yield group
        at("after-store")

class Words:
    def __init__(self): self.db = sqlite3.connect("words.db")
    def partitions(self): return ["0", "1"]
    def ends(self, part):
        return range(self.db.execute("SELECT max(id) + 1 FROM words WHERE id % 2 = ?", [int(part)]).fetchone()[0])
    def fetch(self, part, offset, count):
        return self.db.execute("SELECT id, word FROM words WHERE id % 2 = ? AND id >= ? ORDER BY id LIMIT ?", [int(part), offset, count])

class Dying(Counts):
    def commit(self, new):
        at("before-commit" if new.records else "")
        is_stored = super().commit(new)
        at("after-commit" if new.records else "after-fence")
        return is_stored

app = mp.StreamingContext("own", directory="pond", batch_interval=0.05)
logged = app.source("log", mp.PartitionedSource(Words)).map("logged {}".format)
app.source("words", mp.ReceiverSource(receive)).union(logged).running_count("counts").sink("out", mp.TransactionalSink(Dying))
app.run()
"""


def add_words(directory, words):
    with closing(sqlite3.connect(directory / "words.db", timeout=60)) as db, db:
        db.execute("CREATE TABLE IF NOT EXISTS words (id INTEGER PRIMARY KEY, word)")
        db.executemany("INSERT INTO words (word) VALUES (?)", [[word] for word in words])


def counts_in(directory):
    with closing(sqlite3.connect(directory / "counts.db", timeout=60)) as db:
        return sorted(db.execute("SELECT * FROM counts")) if db.execute("SELECT * FROM sqlite_schema").fetchall() else []


def test_the_example_counts(start, tmp_path):
    add_words(tmp_path, ["a", "b", "a"])
    program = start(PACKAGE / "examples/own_connectors.py")
    assert program.until("the counts", lambda: counts_in(tmp_path)) == [("a", 2), ("b", 1)]
    assert (program.end(), program.said()) == (0, "")


def test_each_record_of_both_sources_reaches_the_sink_once_despite_kills(start, tmp_path):
    places, words = ["after-commit", "after-store", "before-commit", "after-fence", "before-store"], []
    for round, place in enumerate([*places, *random.Random(1).choices(places, k=KILLS - len(places)), "nowhere"]):
        words += (new := [f"{round}-{number}" for number in range(20)])
        add_words(tmp_path, new)
        program = start(VICTIM, place, PYTHONPATH=str(PACKAGE / "examples"), PYTHONDONTWRITEBYTECODE="1")
        assert place == "nowhere" or program.wait() == -signal.SIGKILL, program.said()
    program.until("all words", lambda: len(counts_in(tmp_path)) >= 2 * len(words))
    assert program.end() == 0, program.said()
    assert counts_in(tmp_path) == sorted((prefix + word, 1) for word in words for prefix in ("", "logged "))


class Memory:
    def __init__(self):
        self.cursors, self.records = {}, []

    def read_cursor(self, key):
        return self.cursors.get(key)

    def commit(self, new):
        if self.cursors.get(new.key) != new.previous:
            return False
        self.cursors[new.key] = new.cursor
        self.records += new.records
        return True


class Listed:
    def __init__(self, values, first=0):
        self.values, self.first = values, first

    def partitions(self):
        return ["only"]

    def ends(self, _):
        return range(self.first, len(self.values))

    def fetch(self, _, offset, count):
        return list(enumerate(self.values))[max(offset, self.first) :]


def logged(values, **options):
    return mp.PartitionedSource(lambda: Listed(values), **options)


def received(values, **options):
    return mp.ReceiverSource(lambda position: [(values, "")] if position is None else [], poll_interval=0.01, **options)


def copying(directory, source, store, *record_type):
    app = mp.StreamingContext("own", directory=directory, batch_interval=0.02)
    app.source("in", source, *record_type).sink("out", mp.TransactionalSink(lambda: store))
    return app


def copied(directory, source, store, count, *record_type):
    with copying(directory, source, store, *record_type).start() as running:
        until("the records", lambda: len(store.records) >= count or not running.is_running())
    return store.records


@dataclass
class Sale:
    price: Decimal


class Visit(pydantic.BaseModel):
    id: UUID
    at: datetime | None


@pytest.mark.parametrize("source", [logged, received])
def test_values_arrive_as_they_were_and_a_type_parses_them(tmp_path, source):
    values = [
        None,
        "",
        b"\xff",
        (1, 2),
        Sale(Decimal("1.50")),
        Visit(id=UUID(int=1), at=datetime(2026, 1, 1, tzinfo=UTC)),
    ]
    assert copied(tmp_path / "plain", source(values), Memory(), 6) == values
    texts = source(['{"price": 1.10}', "{", b'{"price": 2}', {"price": Decimal(3)}], skip_malformed=True)
    assert copied(tmp_path / "typed", texts, Memory(), 3, Sale) == [Sale(Decimal(price)) for price in ("1.10", 2, 3)]


def test_a_commit_whose_answer_is_lost_is_not_repeated_and_a_receiver_continues(tmp_path):
    class Flaky(Memory):
        failures = 0

        def read_cursor(self, key):
            if self.failures:
                self.failures -= 1
                raise TimeoutError
            return super().read_cursor(key)

        def commit(self, new):
            is_stored = super().commit(new)
            if 0 in new.records:
                self.failures = 2
                raise ConnectionResetError
            return is_stored

    def receive(position):
        if (number := position or 0) < 3:
            yield [number], number + 1
            raise LookupError

    assert sorted(copied(tmp_path, mp.ReceiverSource(receive, retry_on=LookupError, restart_delay=0.05), Flaky(), 3)) == [0, 1, 2]


def test_a_commit_that_arrives_after_the_recovery_is_fenced(tmp_path):
    class Delayed(Memory):
        late, outcome = None, None

        def commit(self, new):
            if new.records and not self.late:
                self.late = new
                raise TimeoutError
            if new.records:
                self.outcome = super().commit(self.late)
            return super().commit(new)

    assert (copied(tmp_path, received([1]), store := Delayed(), 1), store.outcome) == ([1], False)


def test_a_second_directory_is_refused_and_a_fenced_process_stops(tmp_path):
    store = Memory()
    first = copying(tmp_path / "first", mp.ReceiverSource(lambda _: [([1], None)], poll_interval=0.05), store).start()
    until("a record", lambda: store.records)
    with pytest.raises(mp.RestoreError, match="another directory"):
        copying(tmp_path / "second", received([2]), store).start()
    store.commit = lambda _: False
    with pytest.raises(mp.StoppedError, match="taken over"):
        first.await_termination(120)


@pytest.mark.parametrize(
    ("commit", "message"),
    [
        (lambda self, new: True, "does not return the cursor"),
        (lambda self, new: self.cursors.update({new.key: new.cursor}), "must return whether"),
        (lambda self, new: not self.cursors.update({new.key: new.cursor}), "two processes could"),
    ],
)
def test_a_store_that_would_not_be_exactly_once_is_refused_at_the_start(tmp_path, commit, message):
    with pytest.raises(mp.Error, match=message):
        copying(tmp_path, received([1]), type("Wrong", (Memory,), {"commit": commit})()).start()


@pytest.mark.parametrize(("cursor", "message"), [("1:0:1:4d5", "no cursor"), ("2:0:1:", "newer Millpond")])
def test_a_cursor_that_is_cut_or_newer_is_refused(tmp_path, cursor, message):
    (store := Memory()).cursors["own/out"] = cursor
    with pytest.raises(mp.Error, match=message):
        copying(tmp_path, received([1]), store).start()


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (mp.ReceiverSource(lambda _: [("text", 1)]), "must yield a list"),
        (mp.ReceiverSource(lambda _: 1 / 0), "ZeroDivisionError"),
        (received(["x" * 100], group_limit_bytes=10), "10"),
        (mp.PartitionedSource(lambda: type("Wrong", (Listed,), {"fetch": lambda *_: ["ab"]})([1])), "pairs of an offset"),
    ],
)
def test_a_mistake_in_a_source_stops_the_application(tmp_path, source, message):
    with pytest.raises(mp.Error, match=message):
        copied(tmp_path, source, Memory(), 1)


def test_deleted_records_stop_a_source_unless_it_skips_them(tmp_path):
    store = Memory()
    copied(tmp_path, logged("a"), store, 1)
    with pytest.raises(mp.RestoreError, match='on_data_loss="skip"'):
        copied(tmp_path, mp.PartitionedSource(lambda: Listed("abc", 2)), store, 2)
    assert copied(tmp_path, mp.PartitionedSource(lambda: Listed("abc", 2), on_data_loss="skip"), store, 2) == ["a", "c"]


def test_a_blocked_receiver_holds_up_no_stop_and_acknowledges_nothing_after_it(tmp_path):
    blocked, released, events = threading.Event(), threading.Event(), []

    def receive(_):
        try:
            blocked.set(), released.wait()
            yield [1], 1
            events.append("acknowledged")
        finally:
            events.append("closed")

    with copying(tmp_path, mp.ReceiverSource(receive), Memory()).start():
        blocked.wait()
    released.set()
    assert until("its end", lambda: events) == ["closed"]


@pytest.mark.parametrize("source", [mp.ReceiverSource, mp.PartitionedSource])
def test_the_fixture_replaces_them(pond, source):
    test = pond(lambda app: app.source("in", source(pytest.fail)).sink("out", mp.TransactionalSink(pytest.fail)))
    assert test.feed("in", [Sale(Decimal(1))]).tick().output("out") == [Sale(Decimal(1))]


class Lap(pydantic.BaseModel):
    took: timedelta
    number: int = pydantic.Field(0, alias="No")
    marks: dict[int, float] = {}


LAP = Lap(took=timedelta(seconds=2), No=5)


@pytest.mark.parametrize(
    ("annotation", "values", "expected"),
    [
        (Lap, [LAP, {"took": LAP.took, "No": 5}, {"took": "PT2S", "marks": {1: 2}}], [LAP, LAP, Lap(took=2, marks={1: 2})]),
        (tuple[Lap, set[date], float | None], [(LAP, {date.min}, float("inf"))], None),
        (list[Sale] | list[Lap], [[LAP], [Sale(Decimal(1))]], None),
        (str | date | None, ["null", None, date.min], None),
        (dict, [{1: b"a"}, Sale(Decimal(1))], [{1: b"a"}, {"price": Decimal(1)}]),
    ],
)
def test_a_type_does_not_change_the_values_that_have_it(tmp_path, annotation, values, expected):
    assert copied(tmp_path, received(values), Memory(), len(values), annotation) == (expected or values)


def test_a_number_for_a_duration_stops_the_source(tmp_path):
    with pytest.raises(mp.ConfigurationError, match="a number for a timedelta, and its unit is unknown"):
        copied(tmp_path, received([{"took": 2}]), Memory(), 1, Lap)


class Login(pydantic.BaseModel):
    user: str
    password: str = pydantic.Field(exclude=True)


@pytest.mark.parametrize("is_pushed", [True, False])
def test_a_dead_letter_has_no_excluded_field(tmp_path, is_pushed):
    record, store = (1, Login(user="ann", password="secret")), Memory()
    app, source = (
        mp.StreamingContext("dead", directory=tmp_path, batch_interval=0.02),
        mp.Channel() if is_pushed else logged([record]),
    )
    app.source("in", source).map(lambda pair: int(repr(pair))).print()
    app.dead_letters().sink("dead", mp.TransactionalSink(lambda: store))
    with app.start():
        if is_pushed:
            source.push_blocking(record)
        [letter] = until("the letter", lambda: store.records)
    assert letter.value == '[1,{"user":"ann"}]', letter
    assert "ann" in letter.error and "secret" not in letter.error


@pytest.mark.parametrize(
    ("fail", "says"),
    [
        (lambda one: int(one.password), "<excluded>"),
        (lambda one: {}[str(one)], "<excluded>"),
        (pydantic.TypeAdapter(int).validate_python, "(found Login)"),
    ],
)
@pytest.mark.parametrize("password", ["secret", "it's\n" + "a secret" * 50])
def test_the_text_of_an_exception_has_no_excluded_field(fail, says, password):
    [[failed]] = outputs(lambda logins: logins.map(fail).split_errors()[1], [Login(user="ann", password=password)])
    assert "secret" not in failed.error + failed.traceback and says in failed.error


def test_the_column_names_of_a_data_frame_are_not_taken_for_its_rows(tmp_path):
    frame = pandas.DataFrame({"a": [1, 2]})
    with pytest.raises(mp.TaskFailed, match="to_dict"):
        copied(tmp_path, received(frame), Memory(), 1)
    assert copied(tmp_path / "rows", received(frame.to_dict("records")), Memory(), 2) == [{"a": 1}, {"a": 2}]
