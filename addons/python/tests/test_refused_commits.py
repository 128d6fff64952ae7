"""No search finds what a sink refuses only in its commit, so an order must be able to name it."""

import json
import re
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import millpond as mp
import pytest
from conftest import lines_in
from test_long_life import Store, application, command, in_directory  # noqa: F401
from test_mirrors import wait


class Checked(Store):
    def commit(self, new):
        if "-1" in repr([record[-1] for record in new.records]):
            raise ValueError("a check has failed")
        return super().commit(new)


def run(build, store, count, *pushed, first=None):
    """Runs until the store has so many records. The sink `first` gets them too."""
    app, channel, records = application(task_attempts=1)
    results = build(app, records)
    if first:
        results.sink("first", first)
    results.sink("out", mp.TransactionalSink(lambda: store))
    with app.start() as running:
        for record in pushed:
            channel.push_blocking(record)
        wait(running, "the output", lambda: len(store.records) >= count)
    return store.records


def test_the_outcome_of_a_call_is_listed_and_given_up():
    ids, store = {}, Checked()

    async def charge(call):
        assert ids.setdefault(call.key, call.id) == call.id
        return call.request

    def build(_, pairs):
        outcomes = pairs.call_after_commit("charges", charge)
        return outcomes.map(lambda pair: (pair[0].key, "failed" if isinstance(pair[1], mp.CallFailed) else pair[1]))

    with pytest.raises(mp.TaskFailed, match="a check has failed"):
        run(build, store, 2, ("ada", "7"), ("bob", "-1"))
    command("records", "pond")
    with pytest.raises(mp.TaskFailed, match="a check has failed"):
        run(build, store, 2)
    (refused,) = (line for line in map(json.loads, command("records", "pond").splitlines()) if "-1" in line["value"])
    assert (refused["source"], refused["origin"]) == ("charges", ids["bob"])
    command("skip", "pond", "charges", ids["bob"])
    assert sorted(run(build, store, 2)) == [("ada", "7"), ("bob", "failed")]


def refusal(build, store, first, *pushed):
    with pytest.raises(mp.TaskFailed, match="a check has failed") as raised:
        run(build, store, 1, *pushed, first=first)
    return str(raised.value)


def push_and_skip(build, store, first):
    refusal(build, store, first, ("bob", "-1"))
    command("records", "pond")
    refusal(build, store, first)
    (refused,) = (line for line in map(json.loads, command("records", "pond").splitlines()) if "-1" in line["value"])
    command("skip", "pond", refused["source"], refused["origin"])


def skip_as_named(build, store, first):
    command(*re.search(r"`[^`]*millpond (skip [^`]*)`", refusal(build, store, first, ("bob", "-1")))[1].split())


def test_the_sink_commits_before_those_that_can_take_their_output_back(tmp_path):
    store = Checked()
    push_and_skip(lambda _, pairs: pairs, store, mp.FileSink("first"))
    assert run(lambda _, pairs: pairs, store, 1, ("ada", "7"), first=mp.FileSink("first")) == [("ada", "7")]
    assert lines_in(tmp_path / "first") == ["ada\t7"]


@pytest.mark.parametrize("has_call", [False, True])
def test_what_another_sink_has_committed_is_skipped_for_the_sink_that_refuses_it(has_call):
    store, other = Checked(), Store()
    first = mp.TransactionalSink(lambda: other)

    async def charge(call):
        return call.request

    def build(_, pairs):
        outcomes = pairs.call_after_commit("charges", charge) if has_call else pairs
        return outcomes.map(lambda pair: [pair[1]])

    skip_as_named(build, store, first)
    assert run(build, store, 1, ("ada", "7"), first=first) == [["7"]]
    assert run(build, store, 2, ("ada", "8"), first=first) == [["7"], ["8"]]
    assert other.records == [["-1"], ["7"], ["8"]]


def test_a_row_that_is_skipped_for_one_sink_keeps_its_call():
    store, other, calls = Checked(), Store(), []
    first = mp.TransactionalSink(lambda: other)

    async def charge(call):
        calls.append(call.request)

    def build(_, pairs):
        pairs.call_after_commit("charges", charge).sink("charged", mp.FileSink("charged"))
        return pairs

    skip_as_named(build, store, first)
    assert (run(build, store, 1, ("bob", "7"), first=first), sorted(set(calls))) == ([("bob", "7")], ["-1", "7"])


@dataclass
class Sale:
    shop: str
    till: int
    day: date
    price: Decimal
    sold: int


def sale_of(fields) -> Sale:
    return Sale(*fields)


@pytest.mark.parametrize(
    ("window", "columns", "key"),
    [
        ("tumble", "shop", "north"),
        ("session", "till", "1"),
        ("tumble", "shop, till, day", '["north", 1, "2026-05-06"]'),
    ],
)
def test_a_view_forgets_the_window_of_a_key(window, columns, key):
    query = f"select sum(price) as total from {window}(sales, sold, interval '1 second') group by {columns}, window_start"
    store, day, noon = Checked(), date(2026, 5, 6), 1_778_068_800_000

    def build(app, records):
        sales = records.map(sale_of).event_time("sold", lambda sale: sale.sold, out_of_orderness=0, in_silence="stand_still")
        return app.sql("totals", query, sales=sales).stream().map(lambda row: [row["total"]])

    run(build, store, 0, ("north", 1, day, Decimal(-1), noon), ("south", 2, day, Decimal(7), noon))
    with pytest.raises(mp.TaskFailed, match="a check has failed"):
        run(build, store, 1, ("south", 2, day, Decimal(8), noon + 9000))
    command("forget", "pond", "totals", key)
    with pytest.raises(mp.ConfigurationError, match=r"These do: `totals\.sql-1-window`"):
        run(build, store, 1)
    command("forget", "pond", "totals.sql-1-window", key)
    assert run(build, store, 1) == [[7]]
