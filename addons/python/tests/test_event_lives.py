"""Event time behind other operators: quiet branches, allowed lateness, calls, collections and several readers."""

import millpond as mp
import pytest
from conftest import incidents
from millpond.testing import Pond
from pipelines import collect, in_time, source
from test_table_lives import MINUTE, NOON, compared, prices, timed


@pytest.mark.parametrize("in_silence", ["stand_still", "keep_pace"])
@pytest.mark.parametrize("holder", ["window", "order"])
def test_a_quiet_branch_keeps_its_results_at_the_next_operator(in_silence, holder):
    def build(app):
        sales, refunds = (timed(app, name, 5, in_silence) for name in ("sales", "refunds"))
        held = refunds.in_time_order("held") if holder == "order" else refunds.tumbling(60).count("held")
        collect(sales.union(held).tumbling(60).reduce("both", mp.sum))

    with Pond(build, batch_interval=30, start_ms=NOON) as pond:
        for batch in range(34):
            at = NOON + batch * 30_000
            pond.feed("sales", [(at, "shop", 0)]).feed("refunds", [(at, "shop", 1)] * (batch % 10 == 0)).tick()
        early = [count for (_, window), count in pond.output("out") if window.end_ms <= NOON + 14 * MINUTE]
        assert (sum(early), incidents(pond.running())) == (3, [])


BEFORE = {
    "duplicates": lambda app, sales: sales.drop_duplicates_within("before", lambda pair: pair[1], 7200),
    "order": lambda app, sales: sales.in_time_order("before"),
    "join": lambda app, sales: sales.join_between("before", sales, before=0, after=0),
    "table": lambda app, sales: sales.left_join_table(prices(app).versioned(0)),
}


@pytest.mark.parametrize("before", BEFORE)
def test_an_operator_takes_what_a_later_window_allows(before):
    def build(app):
        passed = in_time(BEFORE[before](app, timed(app, "sales", 5)), "late-before")
        collect(in_time(passed.tumbling(120).allowed_lateness(60).count("counts")))

    with Pond(build) as pond:
        for second, key in (60, "k"), (150, None), (1, "k"), (300, None), (450, None):
            pond.feed("sales", [(NOON + second * 1000, key, second)]).tick()
        assert (pond.output("out")[-1][1].value, incidents(pond.running())) == (2, [])


def test_entries_expire_by_the_times_of_records_behind_calls():
    async def country(place):
        return place.upper()

    def check(card, country, seen):
        seen.set(country, None, until=seen.time_ms + MINUTE)
        return card if len(seen) >= 3 else None

    def build(app):
        located = timed(app, "payments").map_async("where", lambda pair: pair[1], country).map_recorded("ids", repr, len)
        collect(located.map(lambda one: (one[0][0][0], one[0][1])).map_with_collection("countries", mp.Map, check).with_time())

    payments = [(0, 1, "de"), (1, 2, "de"), (2, 2, "fr"), (3, 2, "br"), (30, 1, "fr"), (60, 1, "es"), (61, None, "")]
    records = [("payments", (NOON + second * 1000, card, place)) for second, card, place in payments]
    assert compared(build, records) == {"out": [(NOON + 3000, 2)]}


def test_windows_with_several_results_have_all_aggregates():
    def build(app):
        visits = timed(app, "visits", 5)
        collect(visits.calendar("day", "UTC").early_results().count_distinct("users"), "a")
        collect(visits.sliding(20, 10).early_results().allowed_lateness(5).count_distinct("sliding"), "b")
        collect(visits.session(3).early_results().count_distinct("sessions"), "c")
        collect(visits.session(3).early_results().group("all"), "d")
        collect(visits.tumbling(60).early_results().top("top", 2), "e")

    records = [("visits", (NOON + second * 1000, "page", user)) for second, user in [(0, 1), (4, 3), (2, 1), (11, 2)]]
    results = [[value for _, value in sorted(pairs)] for pairs in compared(build, records).values()]
    assert results == [[3], [2, 3, 1], [2, 1], [[1, 1, 3], [2]], [[3, 2]]]


def test_none_is_no_value_for_a_distinct_count():
    with Pond(lambda app: collect(source(app).count_distinct_by_key("users"))) as pond:
        assert pond.feed("in", [("page", "ada"), ("page", None)]).tick().crash().output("out") == [("page", 1)]


def test_the_id_of_a_late_record_decides_whether_it_is_a_duplicate():
    def build(app):
        collect(in_time(timed(app, "in").drop_duplicates_within("once", lambda pair: pair[0], 3600)))

    with Pond(build, start_ms=NOON) as pond:
        for key, ago in ("a", 10), ("b", 0), ("a", 10), ("c", 5), ("c", 5), ("c", 0):
            pond.feed("in", [(NOON - ago * MINUTE, key, 1)]).tick().crash()
        assert (pond.output("out"), [late.record for late in pond.output("late")]) == ([("a", 1), ("b", 1)], [("c", 1)])
