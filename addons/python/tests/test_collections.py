"""Collections as state, the operators on them, windows with several results, and joins of tables."""

import copy
import enum
import re
import subprocess
import sys
from collections import namedtuple
from dataclasses import make_dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal

import millpond as mp
import pytest
from conftest import ROOT
from hypothesis import given
from hypothesis import strategies as st
from millpond._order import ordered
from millpond.testing import Pond
from pipelines import collect, outputs, seeded, source
from test_event_time import timed

NUMBERS = (
    st.integers() | st.floats(allow_nan=False) | st.decimals(allow_nan=False) | st.sampled_from([1, 1.0, True, Decimal("1.0")])
)
TIMES = st.datetimes(timezones=st.integers(-12, 12).map(lambda hours: timezone(timedelta(hours=hours))))
TEXTS = st.text("\0a\xff😀", max_size=3)
KEYS = [NUMBERS, TIMES, st.dates(), st.uuids(), st.tuples(TEXTS, NUMBERS), st.lists(TEXTS, max_size=2).map(tuple)]
KEYS += [st.times(), st.builds(make_dataclass("Visit", ["who", "day"], frozen=True, order=True), TEXTS, st.dates())]


@seeded
@given(st.one_of(st.lists(keys, min_size=4) for keys in KEYS))
def test_the_bytes_of_keys_are_equal_and_ordered_like_the_keys(keys):
    assert sorted(keys, key=ordered) == sorted(keys)
    assert len(set(map(ordered, keys))) == len(set(keys))


def test_the_example_of_the_book_forgets_a_country_after_a_minute():
    example = {}
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs/write/state.md").read_text(), re.DOTALL)
    exec(next(block for block in blocks if "def alerts(" in block), example)
    with Pond(lambda app: collect(example["alerts"](source(app))), batch_interval=30) as pond:
        pond.feed("in", [(7, "DE"), (8, "DE")]).tick().feed("in", [(7, "FR"), (8, "FR"), (8, "BR")]).tick().crash()
        assert pond.feed("in", [(7, "BR")]).tick().output("out") == [8]
        countries = pond.running().state("countries")
        assert (countries.get(8), countries.read(7, list)) == (2, ["FR", "BR"])
        with pytest.raises(KeyError):
            countries.read(7, lambda seen: seen["DE"])
        with pytest.raises(RuntimeError, match="only be used in the call"):
            len(countries.read(7, lambda seen: seen))


@pytest.mark.parametrize("kind", [mp.Map, mp.SortedMap])
def test_a_value_that_is_changed_in_place_is_stored_and_migrated(kind):
    def add(_, count, lists):
        first = lists.setdefault(Decimal("0.0"), [])
        for number in range(count):
            lists.setdefault(number, []).append(count)
        first.append("last")
        yield from (len(lists), lists[0.0])

    with Pond(lambda app: collect(source(app).map_with_collection("s", kind, add))) as pond:
        pond.feed("in", [("a", 1100)]).tick().crash().feed("in", [("a", 2)]).tick().stop_gracefully()
        assert pond.output("out")[2:] == [1100, [1100, "last", 2, "last"]]
        pond.build = lambda app: collect(source(app).map_with_collection("s", kind, add).schema(2, len))
        assert pond.running().state("s").read("a", dict) == dict.fromkeys(range(1100), 1) | {0: 4, 1: 2}


def test_a_long_scan_keeps_only_the_values_with_a_part_that_can_still_be_changed():
    def tag(_, count, rows):
        rows.update({number: {"tags": ([],)} for number in range(count)})
        tags = rows[0]["tags"][0]
        tags.append(sum(len(row["tags"][0]) for row in rows.values()))
        return tags, len(rows._watched) < 1100

    found = outputs(lambda pairs: pairs.map_with_collection("s", mp.Map, tag), [("a", 1200)], [("a", 0)], [("a", 0)])
    assert found[2] == [([0, 1, 2], True)]


def test_a_list_does_what_a_list_of_python_does():
    def change(_, value, values):
        values.append(new := [value])
        values.insert(-2, [0])
        values[0].append(value)
        if value % 3 == 0:
            del values[1:3]
            values.pop(0)
            values[0], values[-1] = values[-1], values[0]
        new.append(len(values))
        return repr(values[:])

    model = []
    expected = [[change("a", value, model)] for value in range(1, 8)]
    assert outputs(lambda pairs: pairs.map_with_collection("s", mp.List, change), *([("a", n)] for n in range(1, 8))) == expected


def test_a_sorted_map_has_ranges_and_refuses_a_key_without_an_order():
    def add(_, day, days):
        days[day] = None
        return [day.day for day, _ in days.range(datetime(2026, 1, 2), day, reverse=True)], days.nth(-1)[0].day

    days = [[("a", datetime(2026, 1, day))] for day in (9, 1, 2, 3, 5)]
    assert outputs(lambda pairs: pairs.map_with_collection("s", mp.SortedMap, add), *days)[-1] == [([3, 2], 9)]
    with pytest.raises(mp.TaskFailed, match="a list cannot be the key"):
        outputs(lambda pairs: pairs.map_with_collection("s", mp.SortedMap, add), [("a", [])])


def test_distinct_counts_windows_by_count_and_the_best_values_span_batches():
    batches = [("a", 5), ("a", 9), ("a", Decimal("5.0"))], [("a", 7)]
    assert outputs(lambda pairs: pairs.count_distinct_by_key("s"), *batches) == [[("a", 2)], [("a", 3)]]
    assert outputs(lambda pairs: pairs.count_window("s", 2), *batches) == [[("a", [5, 9])], [("a", [5, 7])]]
    assert outputs(lambda pairs: pairs.top_by_key("s", 2), *batches)[1] == [("a", [9, 7])]


def test_windows_have_groups_best_values_distinct_counts_and_revisions():
    def results(compute):
        batches = [("a", 2, 8), ("a", 1, 7), ("a", 2, 9)], [("z", 0, 13)], [("a", 4, 1)], [("z", 0, 40)], [("a", 8, 1)]
        found = outputs(lambda records: compute(timed(records).tumbling(10)).hidden(), *batches)
        return [value for batch in found for (key, _), value in batch if key == "a"]

    assert results(lambda windows: windows.group("w")) == [[1, 2, 2]]
    assert results(lambda windows: windows.top("w", 2, by=lambda value: -value)) == [[1, 2]]
    assert results(lambda windows: windows.count_distinct("w")) == [2]
    revisions = results(lambda windows: windows.early_results().allowed_lateness(10).reduce("w", mp.sum))
    assert revisions == [(5, "early", []), (5, "on_time", []), (9, "late", [])]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, [[], [(1, (2, "x"))], [(1, None)]]),
        ({"how": "outer"}, [[(1, (2, None)), (2, (None, "y"))], [(1, (2, "x")), (2, None)], [(1, (None, "x"))]]),
        ({"on": int}, [[(1, (2, "y"))], [(1, None)], []]),
        ({"on": int, "how": "left"}, [[(1, (2, "y"))], [(1, (2, None))], [(1, None)]]),
    ],
)
def test_a_join_of_tables_follows_both_sides(options, expected):
    def join(left, right):
        return left.to_table("left").join("both", right.to_table("right"), **options).updates()

    assert outputs(join, [(1, 2)], [], [(1, None)], others=[[(2, "y")], [(1, "x"), (2, None)], []]) == expected


@pytest.mark.parametrize("kind", [mp.Map, mp.SortedMap])
def test_an_assignment_keeps_the_key_and_the_expiry_of_its_entry(kind):
    def change(_, is_first, counts):
        if is_first:
            counts.set(1, 0, until=counts.time_ms + 1)
            counts[1.0] += 1
            counts.update({2: 0, 3: 0})
            counts.set(2.0, counts.popitem())
        return repr(dict(counts))

    found = outputs(lambda pairs: pairs.map_with_collection("s", kind, change), [("a", True)], [("a", False)])
    assert found == [["{1: 1, 2: (3, 0)}"], ["{2: (3, 0)}"]]


def test_a_list_equals_a_list_and_is_not_reversed_under_its_expiries():
    def compare(_, value, values):
        values.append(value)
        with pytest.raises(TypeError, match="reversed"):
            values.reverse()
        return values == [1], values == [2], values == []

    assert outputs(lambda pairs: pairs.map_with_collection("s", mp.List, compare), [("a", 1)]) == [[(True, False, False)]]


@pytest.mark.parametrize("by", [None, lambda value: (0, value)])
@pytest.mark.parametrize("nan", [float("nan"), Decimal("NaN")])
def test_nan_does_not_displace_the_best_values(nan, by):
    found = outputs(lambda pairs: pairs.top_by_key("s", 2, by), [("a", 1), ("a", nan), ("a", 3)], [("a", 8)], [("a", 9)])
    assert found[2] == [("a", [9, 8])]


def after_a_change(operator, before, after):
    """Returns the output of two programs in a row. Each makes one value for the operator."""

    def program(make):
        return lambda app: collect(operator(source(app).map_values(lambda _: make())))

    with Pond(program(before)) as pond:
        pond.feed("in", [("a", 0)]).tick().stop_gracefully()
        pond.build = program(after)
        return pond.feed("in", [("a", 0)]).tick().output("out")


def counted(pairs, kind=mp.Map):
    def count(_, entry, counts):
        counts[entry] = counts.get(entry, 0) + 1
        return counts[entry]

    return pairs.map_with_collection("s", kind, count)


def route(*fields):
    return lambda: make_dataclass("Route", fields, frozen=True)(src=1, dst=2)


@pytest.mark.parametrize("base", [enum.Enum, enum.Flag])
@pytest.mark.parametrize(("member", "count"), [("OUT", 2), ("FEE", 1)])
def test_a_new_member_takes_no_entry_of_another(base, member, count):
    assert after_a_change(counted, lambda: base("Op", "IN OUT").OUT, lambda: base("Op", "IN FEE OUT")[member]) == [1, count]


@pytest.mark.parametrize("kind", [mp.Map, mp.SortedMap])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (route("src", "dst"), route("dst", "src")),
        (route("src", "dst"), route("src", "dst", ("via", int, 0))),
        (lambda: namedtuple("Leg", "src dst")(1, 2), lambda: namedtuple("Leg", "src dst via", defaults=[0])(1, 2)),
        (lambda: namedtuple("Leg", "src dst")(1, 2), lambda: namedtuple("Leg", "dst src")(1, 2)),
        (lambda: (0, enum.IntEnum("Op", "IN OUT").OUT), lambda: (0, enum.IntEnum("Op", "IN FEE OUT").FEE)),
    ],
)
def test_a_map_refuses_a_changed_class_of_its_keys(kind, before, after):
    with pytest.raises(mp.TaskFailed, match="has changed since"):
        after_a_change(lambda pairs: counted(pairs, kind), before, after)


def test_a_map_notices_a_renamed_member_between_others():
    def program(**members):
        return lambda app: collect(counted(source(app).map_values(enum.Enum("Op", members))))

    with Pond(program(IN=1, FEE=2, OUT=3)) as pond:
        pond.feed("in", [("a", 1), ("a", 2), ("a", 3)]).tick().stop_gracefully()
        pond.build = program(IN=1, CHARGE=2, FEE=2, OUT=3)
        with pytest.raises(mp.TaskFailed, match="has changed since"):
            pond.feed("in", [("a", 2)]).tick()


Level, Country = enum.IntEnum("Level", "LOW"), enum.Enum("Country", {"DE": "de"}, type=str)
Seat = namedtuple("Seat", "row number")


def in_windows(pairs):
    return timed(pairs.map(lambda pair: (*pair, 1))).tumbling(10).count_distinct("s")


@pytest.mark.parametrize("count", [lambda pairs: pairs.count_distinct_by_key("s"), in_windows])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (route("src", "dst"), route("src", ("dst", int, 2))),
        (route("src", ("dst", int, 1)), route("src", ("dst", int, 2))),
        (lambda: (0, enum.IntEnum("Tier", "LOW").LOW), lambda: (0, enum.IntEnum("Tier", "NONE LOW").LOW)),
        (lambda: enum.Enum("Op", "FEE").FEE, lambda: enum.Enum("Op", "CHARGE").CHARGE),
        (lambda: namedtuple("Pair", "a b")(a=1, b=2), lambda: namedtuple("Pair", "b a")(a=1, b=2)),
    ],
)
def test_a_distinct_count_refuses_a_class_whose_values_would_count_again(count, before, after):
    after_a_change(count, before, before)
    with pytest.raises(mp.TaskFailed, match="they would count again"):
        after_a_change(count, before, after)


def test_a_distinct_value_counts_once_with_new_or_reordered_fields():
    changed = route("dst", "src", ("via", int, 0))
    assert after_a_change(lambda pairs: pairs.count_distinct_by_key("s"), route("src", "dst"), changed) == [("a", 1)]


RENAMED = """
import dataclasses, sys
import millpond as mp
app, channel = mp.StreamingContext("distinct", directory="pond", batch_interval=0.02), mp.Channel()
app.source("in", channel).map_values(dataclasses.make_dataclass(sys.argv[1], ["id"], frozen=True)).count_distinct_by_key("s")
with app.start():
    channel.push_blocking(("a", 1))
"""


def test_a_distinct_count_refuses_a_renamed_class(tmp_path):
    def run(name):
        return subprocess.run([sys.executable, "-c", RENAMED, name], cwd=tmp_path, capture_output=True, text=True)

    run("User").check_returncode()
    assert "User, which is gone" in run("Visitor").stderr
    run("User").check_returncode()


def joined(on):
    return lambda left, right: left.to_table("left").join("both", right.to_table("right"), on=on).updates()


NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)


@pytest.mark.parametrize("on", [None, lambda row: row])
@pytest.mark.parametrize(("left", "right"), [(("a", 1), ("a", 1.0)), (NOON, NOON.astimezone(timezone(timedelta(hours=1))))])
def test_equal_numbers_and_instants_meet_in_a_join_of_tables(on, left, right):
    assert outputs(joined(on), [], [(left, left)], others=[[(right, "x")], []]) == [[], [(left, (left, "x"))]]


@pytest.mark.parametrize("on", [None, lambda row: row])
@pytest.mark.parametrize(("left", "right"), [(Decimal(1), 1), (Country.DE, "de"), (Seat(1, 2), (1, 2))])
def test_a_join_of_tables_refuses_equal_keys_that_would_not_meet(on, left, right):
    with pytest.raises(mp.TaskFailed, match="Convert one side"):
        outputs(joined(on), [], [(left, left)], others=[[(right, "x")], []])


def test_a_join_of_tables_takes_keys_of_several_types_that_are_never_equal():
    keys = [1, 1.5, "1", Seat(1, 2), NOON, NOON.replace(tzinfo=None)]
    found = outputs(joined(lambda row: row), list(enumerate(keys)), others=[[(key, "x") for key in keys]])
    assert found == [[(at, (key, "x")) for at, key in enumerate(keys)]]


def called_with(kind, function):
    return outputs(lambda pairs: pairs.map_with_collection("s", kind, lambda _, __, entries: function(entries)), [("a", 0)])[0]


@pytest.mark.parametrize(("kind", "expected"), [(mp.Map, ({0: [1]}, {0: []})), (mp.List, ([[1]], [[]]))])
def test_a_copy_of_a_collection_keeps_its_entries(kind, expected):
    def change(entries):
        entries.append([]) if kind is mp.List else entries.set(0, [])
        copies = copy.copy(entries), copy.deepcopy(entries)
        entries[0].append(1)
        entries.clear()
        return copies

    assert called_with(kind, change) == [expected]


@pytest.mark.parametrize("kind", [mp.Map, mp.SortedMap])
def test_a_loop_that_replaces_keys_fails_instead_of_skipping_some(kind):
    def postpone(due):
        due.update(dict.fromkeys([1, 2, 3]))
        for at in due:
            due[at + 10] = due.pop(at)

    with pytest.raises(mp.TaskFailed, match="during a loop"):
        called_with(kind, postpone)


@pytest.mark.parametrize("bound", [NOON.date(), NOON.replace(tzinfo=None), 1000])
@pytest.mark.parametrize("key", [lambda at: at, lambda at: ("a", at)])
def test_a_range_needs_bounds_that_compare_with_the_keys(bound, key):
    def scan(times):
        times.update({key(NOON): 1, key(None): 2})
        with pytest.raises(TypeError, match="cannot compare"):
            times.range(key(bound))
        return times.rank(key(NOON))

    assert called_with(mp.SortedMap, scan) == [1]


def test_a_sorted_map_does_not_ignore_the_order_of_a_class():
    bid = make_dataclass("Bid", ["price"], frozen=True, namespace={"__lt__": lambda one, other: one.price > other.price})
    with pytest.raises(mp.TaskFailed, match="an order of its own"):
        called_with(mp.SortedMap, lambda bids: bids.update({bid(1): 0, bid(2): 0}))


def test_a_distinct_count_has_no_migration():
    with pytest.raises(TypeError, match="does not keep its values"):
        outputs(lambda pairs: pairs.count_distinct_by_key("s").schema(2, str), [])


def test_a_top_sorts_its_initial_state():
    found = outputs(lambda pairs: pairs.top_by_key("s", 3).initial_state({"a": [1, 7, 9]}), [("a", 5)])
    assert found == [[("a", [9, 7, 5])]]
