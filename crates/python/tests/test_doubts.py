"""Each doubt about Python's values is shown, prevented by the edition, and allowed."""

import dataclasses
import enum
import itertools
import operator
import re
import threading
from collections import defaultdict
from datetime import datetime, timedelta, timezone
from typing import NamedTuple

import millpond as mp
import msgspec
import numpy
import pandas
import pydantic
import pytest
from conftest import lines_in, server_of, until
from millpond import _codec
from millpond.testing import Pond
from pipelines import collect, source
from test_changes import psql


def counted(of):
    return [(one.doubt, one.place, one.count, one.is_allowed) for one in of.doubts()]


def refusal(doubt, place):
    return pytest.raises(mp.Error, match=re.escape(f'call allow("{doubt}", "{place}")'))


def doubted(doubt, place, count, operator, records):
    """Returns the output. Dead letters must not take the records of a doubt that stops the pipeline."""

    def build(app):
        collect(operator(source(app)))
        collect(app.dead_letters(), "letters")

    with Pond(build) as old, Pond(build, edition=2) as new:
        assert counted(old.feed("in", records).tick().crash()) == [(doubt, place, count, False)]
        with refusal(doubt, place):
            new.feed("in", records).tick()
        assert new.output("out") == []
        new.build = lambda app: (app.allow(doubt, place), build(app))
        until("the output", lambda: new.running() and new.output("out"))
        assert counted(new.crash()) == [(doubt, place, count, True)]
        assert (new.output("out"), new.output("letters")) == (old.output("out"), [])
        return new.output("out")


@dataclasses.dataclass
class Guarded:
    number: int

    def __post_init__(self):
        self.lock = threading.Lock()


def test_lost_attribute():
    kept = doubted("lost_attribute", "in:Guarded.lock", 2, lambda numbers: numbers.map(Guarded).split_errors()[0], [1, 1])
    assert [vars(one) for one in kept] == [{"number": 1}] * 2


def test_lost_subclass():
    days = doubted("lost_subclass", "in:Timestamp", 2, lambda texts: texts.map(pandas.Timestamp), ["2026-03-01"] * 2)
    assert repr(days) == repr([datetime(2026, 3, 1)] * 2)


def test_lost_factory():
    def numbered(pairs):
        return pairs.update_active_by_key("ids", lambda *_: defaultdict(itertools.count().__next__))

    assert doubted("lost_factory", "ids", 1, numbered, [("a", 1)])[0][1].default_factory is None


class Login(pydantic.BaseModel):
    password: str = pydantic.Field("secret", exclude=True)


@pytest.mark.parametrize(
    ("place", "operator"),
    [
        ("out", lambda times: times.map(lambda time: time)),
        ("out", lambda times: times.map(lambda time: [time, Login()])),
        ("in", lambda times: times.running_count("counts")),
        ("in", lambda times: times.reduce(mp.max)),
        ("in", lambda times: times.map_batches(lambda rows: rows, int)),
    ],
)
def test_numpy_time_as_number(place, operator):
    assert len(doubted("numpy_time_as_number", place, 1, operator, [numpy.datetime64(5, "ns")])) == 1


def test_integers_as_floats():
    def texts(rows: pandas.DataFrame):
        return rows["value"].dropna().map(str)

    assert doubted("integers_as_floats", "in:value", 2, lambda rows: rows.map_batches(texts, str), [5, None, 6]) == ["5.0", "6.0"]


def test_skipped_empty_batches():
    assert doubted("skipped_empty_batches", "in", 1, lambda lines: lines.transform(lambda batch: [len(batch)]), []) == [0]


@pytest.mark.parametrize(
    "record",
    [
        pydantic.create_model("Wait", span=timedelta)(span=1),
        pydantic.RootModel[dict]({}),
        msgspec.defstruct("Pair", ["left"], array_like=True)(1),
    ],
)
def test_needs_own_json(pond, record):
    assert doubted("needs_own_json", f"out:{type(record).__name__}", 2, lambda same: same, [record] * 2) == [record] * 2
    chosen = pond(lambda app: source(app).sink("out", mp.FileSink("out", own_json=True)), edition=2)
    assert chosen.feed("in", [record]).tick().doubts() == []


def restarted(doubt, place, old, new, build):
    """Starts two stopped ponds with a changed program. The second one has the edition."""
    old.build = new.build = build
    assert counted(old.tick()) == [(doubt, place, 1, False)]
    with refusal(doubt, place):
        new.tick()
    new.build = lambda app: (app.allow(doubt, place), build(app))
    assert counted(new.tick()) == [(doubt, place, 1, True)]


def test_vanished_key_class(pond):
    def build(app):
        collect(source(app).running_count("kept").count())

    till = dataclasses.make_dataclass("Till", ["id"])
    both = [pond(build, edition=edition).feed("in", [till(1)]).tick().stop_gracefully() for edition in (1, 2)]
    del _codec._classes[_codec.name_of(till)]
    till.__qualname__ = "Register"
    restarted("vanished_key_class", "kept:Till", *both, build)


def test_a_key_with_a_renamed_member_is_doubted(pond):
    def build(app):
        collect(source(app).running_count("kept").count())

    key = None, enum.Enum("Country", {"DE": "de"}).DE
    both = [pond(build, edition=edition).feed("in", [key]).tick().stop_gracefully() for edition in (1, 2)]
    mp.register(enum.Enum("Country", {"GERMANY": "de", "DE": "de"}))
    restarted("vanished_key_class", "kept:Country", *both, build)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (1, "1"),
        (("a", 1), ("a", 1.0)),
        ((1, None), ("1", None)),
        ((1, None), ("1", "a")),
        (frozenset([1]), frozenset(["1"])),
        ("0:00:01", timedelta(seconds=1)),
        (datetime(2026, 5, 6), datetime(2026, 5, 6, tzinfo=timezone.utc)),
    ],
)
def test_changed_key_type(pond, old, new):
    def build(app):
        collect(app.dead_letters(), "letters")
        collect(source(app).running_count("kept"))

    shown, stopped = (pond(build, edition=edition).feed("in", [old]).tick().stop_gracefully() for edition in (1, 2))
    assert counted(shown.feed("in", [new]).tick()) == [("changed_key_type", "kept", 1, False)]
    with refusal("changed_key_type", "kept"):
        stopped.feed("in", [new]).tick()
    stopped.build = lambda app: (app.allow("changed_key_type", "kept"), build(app))
    assert stopped.tick().state("kept").get(new) == 1


@pytest.mark.parametrize("options", [{"timers": True}, {"timeout": 1}])
def test_old_keys_that_are_due_hide_no_changed_type(pond, options):
    def remember(_, value, state):
        if value is not None:
            state.update(value)
            if "timers" in options:
                state.set_timer(state.time_ms + 1000)

    test = pond(lambda app: collect(source(app).map_with_state("kept", remember, **options)), edition=2)
    test.feed("in", [(1, 80)]).tick().stop_gracefully().tick().tick().tick()
    with refusal("changed_key_type", "kept"):
        test.feed("in", [("1", 80)]).tick()


@pytest.mark.parametrize(("old", "new"), [((1, None), (1, "a")), ((1, "a"), (None, "a")), (frozenset([1]), frozenset())])
def test_a_part_that_shows_no_type_is_no_change(pond, old, new):
    test = pond(lambda app: collect(source(app).running_count("kept").map(lambda pair: pair[1])), edition=2)
    assert test.feed("in", [old]).tick().stop_gracefully().feed("in", [new]).tick().state("kept").get(new) == 1


@pytest.mark.parametrize("inverse", [None, operator.sub])
def test_a_window_commits_no_pane_with_another_key_type(pond, inverse):
    def counting(key):
        def build(app):
            ones = source(app).map(lambda word: (key(word), 1))
            collect(ones.reduce_by_key_and_window("kept", operator.add, 60, 4, inverse=inverse))

        return build

    test = pond(counting(int), edition=2).feed("in", [1]).tick().tick().tick().tick().stop_gracefully()
    test.build = counting(str)
    with refusal("changed_key_type", "kept"):
        test.feed("in", [1]).tick()
    test.build = counting(int)
    assert test.tick().tick().tick().tick().output("out")[-1] == (1, 2)


def test_a_replay_hides_no_changed_type(pond):
    def counting(key):
        return lambda app: collect(source(app).map(key).running_count("kept").map(lambda pair: pair[1]))

    test = pond(counting(int), edition=2).feed("in", [1]).tick().stop_gracefully().feed("in", [2]).tick().crash()
    test.build = counting(str)
    with refusal("changed_key_type", "kept"):
        test.feed("in", [1]).tick()


@pytest.mark.parametrize(
    ("old", "new"), [([1], [2**70]), ([1], [None]), ([("a", None)], [("a", 1)]), ([1, "a"], [2.5]), ([1], [*"guest", 1])]
)
def test_optional_and_mixed_keys_have_no_changed_type(pond, old, new):
    test = pond(lambda app: collect(source(app).running_count("kept")), edition=2).feed("in", old).tick().stop_gracefully()
    assert counted(test.feed("in", new).tick()) == []


def test_undecoded_state(pond):
    def build(app):
        return source(app).reduce_state("kept", max)

    pair = "a", enum.Enum("Shade", "GREY").GREY
    both = [pond(build, edition=edition).feed("in", [pair]).tick().stop_gracefully() for edition in (1, 2)]
    mp.register(enum.Enum("Shade", "GRAY"))
    restarted("undecoded_state", "kept", *both, lambda app: build(app).schema(2, str.lower))
    assert both[1].state("kept").get("a") == "grey"


@pytest.fixture(scope="module")
def calls():
    with server_of("postgres") as server:
        psql(
            server["connection"],
            """CREATE TABLE calls (id int PRIMARY KEY, length int, Caller text, note jsonb);
            INSERT INTO calls VALUES (1, 30, 'ann', '"a"'), (2, 40, 'bob', 'null')""",
        )
        yield server["connection"]


def rows_of(calls, directory, doubt, place, row_type, table="calls"):
    def application(edition):
        own = directory / str(edition)
        app = mp.StreamingContext(f"{doubt}-{edition}", directory=own / "pond", batch_interval=0.02, edition=edition)
        changes = app.source("in", mp.PostgresSource(calls, table, slot=f"{doubt}_{table}_{edition}"), row_type)
        rows = changes.flat_map(lambda change: [change.row] if change.row else [])
        rows.sink("out", mp.FileSink(own / "out", format="json", own_json=True))
        return app

    new = application(2)
    with refusal(doubt, place), new.start() as running:
        running.await_termination(60)
    assert lines_in(directory / "2/out") == []
    new.allow(doubt, place)
    with application(1).start() as shown, new.start() as allowed:
        until("the rows", lambda: len(lines_in(directory / "1/out")) == len(lines_in(directory / "2/out")) == 2)
    assert counted(shown) + counted(allowed) == [(doubt, place, 2, False), (doubt, place, 2, True)]
    return sorted(lines_in(directory / "2/out"))


def test_column_as_duration(calls, tmp_path):
    class Call(NamedTuple):
        length: timedelta

    assert rows_of(calls, tmp_path, "column_as_duration", "in:length", Call) == ['{"length":30}', '{"length":40}']


def test_pydantic_takes_no_month_for_thirty_days_unnoticed(calls, tmp_path):
    class Rent(pydantic.BaseModel):
        term: timedelta

    psql(calls, "CREATE TABLE rents (id int PRIMARY KEY, term interval); INSERT INTO rents VALUES (1, '1 month'), (2, '1 year')")
    assert len(rows_of(calls, tmp_path, "column_as_duration", "in:term", Rent, "rents")) == 2


def test_ambiguous_json_column(calls, tmp_path):
    assert rows_of(calls, tmp_path, "ambiguous_json_column", "in:note", dict)[1].endswith('"note":null}')


def test_rounded_json_number(calls, tmp_path):
    psql(
        calls,
        """CREATE TABLE costs (id int PRIMARY KEY, parts jsonb);
        INSERT INTO costs SELECT generate_series(1, 2), '[1.000000000000000001, 2.500000000000000000, 0.10000000000000001]'""",
    )
    assert rows_of(calls, tmp_path, "rounded_json_number", "in:parts", dict, "costs")[0] == '{"id":1,"parts":[1.0,2.5,0.1]}'


def test_field_without_column(calls, tmp_path):
    class Call(NamedTuple):
        Caller: str = "?"

    assert rows_of(calls, tmp_path, "field_without_column", "in:Call.Caller", Call) == ['{"Caller":"?"}'] * 2
