"""The pipelines of the fixtures, with their input. Each yields its results as streams."""

import operator
from datetime import datetime
from decimal import Decimal

import millpond as mp

from upgrade import api
from upgrade.structs import SALES, structs
from upgrade.values import VALUES, Account, Color, Point, can_be_key, show

INTERVAL = 3600
"""Seconds. No batch becomes due while a process runs, however slow the machine is."""
ZERO_MS = 1_704_067_200_000
"""The beginning of 2024."""
WINDOW = (6 * INTERVAL, INTERVAL)


def add(values, total):
    return sum(values) + (total or 0)


def book(values: list[int], account: Account | None) -> Account:
    visits = (account.visits["all"] if account else []) + [Point(value, 0.5) for value in values]
    return Account(sum(visit.x for visit in visits), Color.RED, {"all": visits})


def remember(key, value, state):
    if value is not None:
        state.update([*(state.get() or []), value])
    return key, state.get(), state.is_timing_out, state.timer_ms


def remind_after(delay_ms):
    def remind(key, value, state):
        if value is not None:
            state.set_timer(state.time_ms + delay_ms)
        return remember(key, value, state)

    return remind


def batch_time(pairs):
    words = pairs.map(lambda pair: pair[0])
    yield pairs.gather("gather").window("window", *WINDOW)
    yield pairs.count_by_window("count_by_window", *WINDOW)
    yield words.count_by_value_and_window("count_by_value_and_window", *WINDOW)
    yield pairs.reduce_by_key_and_window("window_in_rust", mp.max, *WINDOW, key_type=str)
    yield pairs.reduce_by_key_and_window("window_in_python", operator.add, *WINDOW)
    yield pairs.reduce_by_key_and_window("window_with_inverse", operator.add, *WINDOW, inverse=operator.sub)
    yield words.running_count("any_keys")
    yield words.running_count("str_keys", key_type=str).served()
    yield words.map(ord).running_count("int_keys", key_type=int).hidden()
    yield words.map(str.encode).running_count("bytes_keys", key_type=bytes)
    yield pairs.shuffle("shuffle").reduce_state("sum", mp.sum).initial_state({"a": 1000, "z": 2000})
    yield pairs.reduce_state("min", mp.min)
    yield pairs.reduce_state("product", operator.mul)
    yield pairs.fold_state("fold_state", (), lambda seen, value: (*seen, value))
    yield pairs.update_active_by_key("annotated", book)
    yield pairs.update_active_by_key("second_schema", add).schema(2, operator.neg)
    yield pairs.update_state_by_key("update_state_by_key", add)
    yield pairs.map_with_state("map_with_state", remember)
    yield pairs.map_with_state("timeout", remember, timeout=5 * INTERVAL)
    yield pairs.map_with_state("timers", remind_after(5 * INTERVAL * 1000), timers=True)


def event_time(pairs):
    def events(name):
        return pairs.event_time(f"time-{name}", lambda pair: pair[1] * 1000, out_of_orderness=10, idle_after=None)

    def odd(name):
        return events(name).filter(lambda pair: pair[1] % 2)

    counts, late = events(1).shuffle("shuffle").tumbling(5).count("tumbling").split_late()
    yield late
    for results in [
        counts,
        events(2).sliding(40, 20).reduce("sliding", mp.sum),
        events(3).session(15).reduce("session", operator.add),
        events(4).join_between("join_between", odd(5), before=30, after=30),
        events(6).left_join_between("left_join_between", odd(7), before=30, after=30),
        events(8).gather("gather").in_time_order("in_time_order"),
        events(9).drop_duplicates_within("drop_duplicates_within", lambda pair: pair[0], 30),
        events(10).map_with_state("map_with_state", remind_after(30_000)),
    ]:
        yield results.with_time().into_stream()


def calendar(pairs):
    events = pairs.event_time(
        "time", lambda pair: pair[1] * 3_600_000, out_of_orderness=36_000, idle_after=None, at_most_ahead=10**7
    )
    yield events.calendar("day", "Europe/Berlin").count("days").with_time().into_stream()


def entities(pairs, app):
    class Seen(mp.Entity):
        total: int = 0
        values: mp.List[int]
        digits: mp.Map[int, int]

    newest = pairs.to_table("newest").lookup()

    def show(call, seen):
        call.emit((call.key, call.timer_ms, seen.total, list(seen.values), dict(seen.digits)))

    def note(call, value, seen):
        seen.total += value + (call.row(newest, "a") or 0)
        seen.values.append(value)
        seen.digits[value % 10] = value
        call.set_timer(call.time_ms + 2 * INTERVAL * 1000)
        show(call, seen)

    yield app.entities("entities", Seen).on(pairs, note).on_timer(show).on_timeout(5 * INTERVAL, show).results(tuple)
    yield pairs.drop_duplicates("drop_duplicates", lambda pair: pair[0], 5 * INTERVAL)


def tables(updates):
    yield updates.map(lambda pair: ("e", pair)).left_join_table(updates.to_table("copy"))


def changes(pairs):
    def change(pair):
        key, number = pair
        if key == "z":
            return mp.Change("copy_finished", generation=1)
        return mp.Change("update", key, {"number": number}, generation=int(number > 20))

    yield pairs.map(change).as_table("rows").differences()


def long_lists(pairs):
    def events(name):
        timed = pairs.event_time(name, lambda pair: pair[1] * 1000, out_of_orderness=100, idle_after=None)
        return timed.flat_map(lambda pair: [("all", pair[1] * 100 + n) for n in range(20)])

    def remind(key, value, state):
        for number in range(20 if value else 0):
            state.update(0)
            state.set_timer(ZERO_MS + 6 * INTERVAL * 1000 - value * 100 - number)
        return state.timer_ms

    yield events("ordered").in_time_order("order").into_stream()
    some = events("right").filter(lambda pair: pair[1] % 300 == 0)
    yield events("left").left_join_between("join", some, before=0, after=0).into_stream()
    yield pairs.map(lambda pair: ("all", pair[1])).map_with_state("timers", remind, timers=True)


def collections(pairs):
    def count(key, value, seen):
        entry = (key, value % 3 / 2 - 0.5, None, b"\0", Color.RED)
        seen[entry] = seen.get(entry, 0) + 1
        return list(seen.items())

    def windows(name):
        return pairs.event_time(name, lambda pair: pair[1] * 1000, out_of_orderness=10, idle_after=None).tumbling(40)

    yield pairs.map_with_collection("map", mp.Map, count)
    yield pairs.map_with_collection("sorted", mp.SortedMap, count)
    yield pairs.map_values(lambda value: value % 3).count_distinct_by_key("distinct")
    yield pairs.count_window("last", 3, 1)
    yield pairs.top_by_key("top", 2)
    rows = pairs.to_table("rows")
    yield rows.join("joined", rows, on=lambda value: "ab"[value % 2]).updates()
    yield windows("a").group("group").into_stream()
    yield windows("b").top("best", 2).into_stream()
    yield windows("c").count_distinct("different").into_stream()
    yield windows("d").early_results().count("early").into_stream()


def groups(pairs):
    async def same(number):
        return number

    def note(key, value, seen):
        seen[value] = True
        return key, len(seen)

    def in_the_last_batch(key, value, state):
        """A record can wait for its table until after the next start."""
        seen, last_ms = [*(state.get() or []), *(value or [])], ZERO_MS + 13 * INTERVAL * 1000
        if state.time_ms == last_ms:
            return key, seen
        state.update(seen)
        state.set_timer(last_ms)

    rows = pairs.to_table("rows").filter("kept", lambda *_: True).map("twice", lambda _, row: 2 * row)
    values = rows.key_by("upper", lambda key, _: key.upper()).group_by(lambda _, row: ("all", row))
    for name in "count", "count_distinct", "sum", "min", "max":
        yield getattr(values, name)(name).differences()
    yield values.top("top", 2).differences()
    yield values.aggregate("own", 0, operator.add, operator.sub).differences()
    events = pairs.event_time("time", lambda pair: pair[1] * 1000, out_of_orderness=40, idle_after=None)
    events = events.map_async("asked", len, same).map_recorded("recorded", len, str).map(lambda one: one[0][0])
    versions = pairs.to_table("versions").versioned(0, valid_from=lambda row: row * 1000 + 1)
    joined = events.filter(lambda pair: pair[1] == 33).named("last").left_join_table(versions).into_stream()
    yield joined.map_with_state("held", in_the_last_batch, timers=True)
    yield events.map_with_collection("seen", mp.Map, note).into_stream()
    windows = events.tumbling(40).early_results()
    for results in windows.top("best", 2), windows.group("group"):
        yield results.into_stream()
    yield windows.count_distinct("different").to_table("counts").differences()


def views(pairs, app):
    sales = pairs.map(lambda pair: {"shop": pair[0], "price": Decimal(pair[1]) / 4}).with_columns({"shop": str, "price": Decimal})
    query = "select shop, sum(price) as total from sales group by shop"
    totals = app.sql("totals", query, tuple[str, Decimal], sales=sales).table()
    yield totals.updates()
    yield app.sql("best", "select _1 as shop, _2 as total from totals order by 2 desc limit 2", totals=totals).weighted()


def calls(pairs):
    async def double(number):
        return 2 * number

    def at_the_end(name, results):
        """An outcome can come in any batch, so results wait in state for the last record."""

        def collect(_, result, seen):
            if result == "z":
                return sorted(seen.get() or [])
            seen.update([*(seen.get() or []), result])

        end = pairs.map(lambda pair: pair[0]).filter("z".__eq__)
        return results.map(repr).union(end).key_by(lambda _: "all").map_with_state(name, collect)

    yield at_the_end("all-recorded", pairs.map_recorded("recorded", lambda pair: pair[0], str.upper))
    yield at_the_end("all-looked-up", pairs.map_async("looked_up", lambda pair: pair[1], double))
    outcomes = pairs.filter(lambda pair: pair[0] == "c").call_after_commit("called", lambda call: double(call.request))
    yield at_the_end("all-called", outcomes.map(lambda outcome: (outcome[0].request, outcome[1])))


def values(records):
    keys = records.filter(can_be_key)
    yield keys.running_count("keys").map(lambda pair: f"key {show(pair[0])} {pair[1]}")
    states = records.key_by(show).fold_state("states", [], lambda seen, value: [*seen, value])
    yield states.map(lambda pair: f"state {' '.join(map(show, pair[1]))}")
    recent = records.window("window", 6 * INTERVAL, INTERVAL)
    yield recent.transform(lambda seen: [len(seen), sorted(set(map(show, seen)))], **api.EVERY_BATCH)


def equal_keys(records):
    """The releases have kept these keys apart, and so must the operators that they have stored."""
    yield records.running_count("counts").map(repr)
    yield records.map(lambda key: (("in", key), 1)).fold_state("tuples", 0, operator.add).map(repr)


# A number is also an event time in seconds. The 2 and the 4 are late, and the 900 closes all windows.
PAIRS = [
    [("a", 1), ("b", 8), ("c", 6), ("a", 3)],
    [("a", 17), ("b", 12), ("d", 20)],
    [("b", 23), ("a", 2)],
    [("a", 25), ("e", 24)],
    [("b", 31), ("e", 29), ("a", 28)],
    [("d", 4), ("a", 33), ("b", 30), ("d", 27), ("z", 900)],
]
EQUAL_KEYS = [19, 19.0, 19.0, *map(datetime.fromisoformat, ["2024-01-01T12:00+00:00", *["2024-01-01T13:00+01:00"] * 2])]
PIPELINES = {
    **{
        one.__name__: (one, PAIRS)
        for one in [batch_time, event_time, calendar, long_lists, calls, changes, collections, groups, views, entities]
    },
    "equal_keys": (equal_keys, [EQUAL_KEYS] * 6),
    "structs": (structs, SALES),
    # Only the stored row shows that the last record changes nothing.
    "tables": (tables, [*PAIRS[:5], [("a", None), ("z", 1), ("c", 6)]]),
    "values": (values, [VALUES] * 6),
}
"""Each with the records of six batches."""


def streams_of(app, name, records):
    return PIPELINES[name][0](records, app) if name in ("views", "entities") else PIPELINES[name][0](records)


def describe(app, name, channel, on_batch=lambda time_ms: None):
    """Writes each result as a line that begins with the number of its stream."""
    records, lines = app.table("in", channel, int).updates() if name == "tables" else app.source("in", channel), None
    for number, results in enumerate(streams_of(app, name, records)):
        numbered = results.map(f"{number} {{}}".format)
        lines = numbered if lines is None else lines.union(numbered)
    lines.repartition(1).sink("out", mp.FileSink("out"))
    records.for_each_batch(lambda _, time_ms: on_batch(time_ms))
