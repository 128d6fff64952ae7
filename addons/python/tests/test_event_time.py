"""Operators over event time. Each record is a key, a value and its time in seconds."""

from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import millpond as mp
import pytest
from millpond import Window
from pipelines import collect, outputs, source


def timed(records, name="time"):
    return records.event_time(name, lambda record: record[2] * 1000, out_of_orderness=2).map(lambda record: record[:2])


def test_a_window_closes_when_the_watermark_passes_it():
    sums = outputs(
        lambda records: timed(records).tumbling(10).reduce("sums", mp.sum),
        [("a", 1, 9), ("a", 2, 11)],
        [("a", 4, 8), ("a", 8, 12)],
    )
    assert sums == [[], [(("a", Window(0, 10_000)), 5)]]


def test_sliding_windows_and_sessions_take_python_functions():
    records = [("a", 1, 7), ("a", 2, 8), ("a", 4, 14), ("z", 0, 60)]
    sliding = outputs(lambda records: timed(records).sliding(10, 5).reduce("w", lambda a, b: a + b), records)
    assert {window: total for (_, window), total in sliding[0]} == {(0, 10_000): 3, (5000, 15_000): 7, (10_000, 20_000): 4}
    sessions = outputs(lambda records: timed(records).session(3).reduce("w", mp.count), records)
    assert {window: count for (_, window), count in sessions[0]} == {(7000, 11_000): 2, (14_000, 17_000): 1}


def test_a_late_record_arrives_as_it_was_in_a_second_stream(pond):
    def build(app):
        counts, late = timed(source(app)).tumbling(10).reduce("counts", mp.count).split_late()
        collect(counts.with_time())
        collect(late, "late")

    test = pond(build).feed("in", [("a", "x", 5), ("a", "y", 20)]).tick().feed("in", [("a", "z", 6)]).tick()
    assert test.output("out") == [(9999, (("a", Window(0, 10_000)), 1))]
    assert test.output("late") == [mp.Late(("a", "z"), 6000, 18_000)]


def test_joins_find_partners_within_their_bounds():
    left, right = [("a", "ad", 10), ("b", "ad", 10), ("z", "", 60)], [("a", "click", 12), ("b", "click", 30), ("y", "", 60)]

    def join(name):
        return lambda ads, clicks: getattr(timed(ads), name)("j", timed(clicks, "other-time"), before=0, after=5)

    assert outputs(join("join_between"), left, others=[right]) == [[("a", ("ad", "click"))]]
    assert outputs(join("left_join_between"), left, others=[right]) == [[("a", ("ad", "click")), ("b", ("ad", None))]]


def test_duplicates_are_dropped_and_records_reach_state_in_the_order_of_their_times():
    def trail(key, value, state):
        state.update((state.get() or "") + value)
        return state.get()

    def pipeline(records):
        once = timed(records).drop_duplicates_within("once", lambda pair: pair[1], 10)
        return once.in_time_order("order").map_with_state("trails", trail).filter(lambda trail: len(trail) > 1)

    assert outputs(pipeline, [("a", "y", 2), ("a", "x", 1), ("a", "y", 2), ("z", "", 60)]) == [["xy"]]


def test_records_are_parsed_and_set_aside_before_they_get_their_time():
    def pipeline(lines):
        seconds, _ = lines.map(int).split_errors()
        return seconds.event_time("time", lambda second: second * 1000, out_of_orderness=0).with_time()

    assert outputs(pipeline, ["7", "seven"]) == [[(7000, 7)]]


def test_a_second_reader_gets_the_same_records(pond):
    def build(app):
        events = timed(source(app))
        collect(events)
        collect(events, "again")

    test = pond(build).feed("in", [("a", 7, 1)]).tick()
    assert test.output("out") == test.output("again") == [("a", 7)]


@pytest.mark.parametrize(
    ("marks", "late"),
    [
        ({"in_silence": "stand_still"}, 0),
        ({"in_silence": "keep_pace"}, 5),
        ({"in_silence": "stand_still", "at_most_ahead": timedelta.max}, 15),
    ],
)
def test_a_backlog_with_a_wrong_clock_and_a_pause(pond, marks, late):
    def build(app):
        events = source(app).event_time("time", lambda second: second * 1000, out_of_orderness=0, idle_after=1, **marks)
        collect(events.map(lambda _: ("a", 1)).tumbling(60).count("counts").split_late()[1])

    test = pond(build).feed("in", [7200, *range(55)]).tick(10).crash().feed("in", range(55, 70)).tick()
    assert len(test.output("out")) == late


@pytest.mark.parametrize(
    ("period", "hours"), [("day", [24, 25, 24]), ("week", [49, 168]), ("week_from_sunday", [24, 169]), ("month", [193])]
)
def test_calendar_windows_follow_the_clocks_of_their_zone(period, hours):
    zone = ZoneInfo("Europe/Berlin")
    start = int(datetime(2020, 10, 24, tzinfo=zone).timestamp())
    records = [("a", 1, start + hour * 3600) for hour in range(240)]
    [counts] = outputs(lambda records: timed(records).calendar(period, zone).count("hours"), records)
    assert [count for _, count in sorted(counts)][:3] == hours


def test_a_session_that_has_grown_ends_although_others_end_just_before_it():
    def count(records):
        return records.event_time("time", lambda record: record[1], out_of_orderness=2).session(3).reduce("w", mp.count)

    others = [(f"other {number}", 2000) for number in range(200)]
    sessions = outputs(count, [("a", 1000), *others], [("a", 2060)], [("z", 7030)], [("z", 60_000)])
    assert len(sessions[2]) == 200
    assert {key: count for (key, _), count in sessions[3]} == {"a": 2, "z": 1}
