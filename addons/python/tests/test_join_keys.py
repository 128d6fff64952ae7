"""A join whose sides have keys of different types finds nothing, which must not pass in silence."""

import enum
from datetime import UTC, datetime
from typing import NamedTuple

import millpond as mp
import pytest
from pipelines import collect, in_time, source
from test_table_lives import counted

NOON = datetime(2026, 5, 6, 12, tzinfo=UTC)


def refusal(place):
    return pytest.raises(mp.ConfigurationError, match=f"the join at `{place}` looks for keys of the type")


def timed(stream, name):
    return stream.event_time(name, lambda _: NOON, out_of_orderness=0, in_silence="stand_still")


def between(left, right):
    return in_time(timed(left, "ours").left_join_between("paid", timed(right, "theirs"), before=1, after=1))


def by_time(left, right):
    rows = right.to_table("rows").versioned(0, valid_from=lambda _: NOON)
    return in_time(timed(left, "ours").left_join_table(rows))


JOINS = {
    "join": (lambda left, right: left.join(right), "in"),
    "without None": (lambda left, right: left.map(tuple).full_outer_join(right, match_none=False), "in"),
    "cogroup": (lambda left, right: left.cogroup(right), "in"),
    "table": (lambda left, right: left.left_join_table(right.to_table("rows")), "rows"),
    "window": (lambda left, right: left.window("last", 1, 1).left_join_table(right.to_table("rows")), "rows"),
    "between": (between, "paid"),
    "by time": (by_time, "rows"),
}


def joining(kind):
    def build(app):
        collect(JOINS[kind][0](source(app), source(app, "other")))
        collect(app.dead_letters(), "letters")

    return build


def fed(test, left, right):
    """The sides come in different batches."""
    return test.feed("other", [(key, "row") for key in right]).tick().feed("in", [(key, 1) for key in left]).tick()


@pytest.mark.parametrize("kind", JOINS)
def test_keys_of_different_types_stop_a_join(pond, kind):
    with refusal(JOINS[kind][1]) as stopped:
        fed(pond(joining(kind)), [7], ["7"])
    assert "`number` among keys of the type `str`" in str(stopped.value)
    assert fed(pond(joining(kind)), [7], [8]).output("letters") == []


@pytest.mark.parametrize("match_none", [True, False])
def test_a_join_counts_the_records_without_a_partner(pond, match_none):
    test = pond(lambda app: collect(source(app).join(source(app, "other"), match_none=match_none)))
    test.feed("in", [(1, "a"), (2, "b"), (2, "c")]).feed("other", [(1, "x"), (3, "y")]).tick()
    assert test.output("out") == [(1, ("a", "x"))]
    assert [(kind, count) for kind, _, count in counted(test)] == [("unmatched_records", 3)]


def test_a_word_that_comes_first_among_numbers_stops_nothing(pond):
    test = fed(pond(joining("table")), ["guest"], [7]).stop_gracefully()
    test.feed("in", [("guest", 2)]).tick().feed("in", [(7, 3)]).tick()
    assert test.output("out") == [("guest", (1, None)), ("guest", (2, None)), (7, (3, "row"))]


class Shop(NamedTuple):
    number: int


class Country(enum.Enum):
    DE = "de"


@pytest.mark.parametrize(
    ("left", "right"),
    [
        ("a", b"a"),
        (("a", 7), ("a", "7")),
        ((7,), Shop(7)),
        ("de", Country.DE),
        (NOON, NOON.replace(tzinfo=None)),
    ],
)
def test_keys_that_only_look_alike_stop_a_join(pond, left, right):
    with refusal("rows"):
        fed(pond(joining("table")), [left], [right])


@pytest.mark.parametrize(
    ("left", "right"), [([None], [7]), (["guest", 7], [8]), ([7], [*"abcdef", 8]), ([2**70], [7]), ([("a", None)], [("a", 1)])]
)
def test_sides_with_a_common_type_or_with_none_are_joined(pond, left, right):
    assert len(fed(pond(joining("table")), left, right).output("out")) == len(left)


def test_a_corrected_program_joins_the_batch_that_was_stopped(pond):
    test = pond(joining("table"))
    with refusal("rows"):
        fed(test, ["7"], [7])

    def corrected(app):
        orders = source(app).map(lambda order: (int(order[0]), order[1]))
        collect(orders.left_join_table(source(app, "other").to_table("rows")))
        collect(app.dead_letters(), "letters")

    test.build = corrected
    assert test.tick().output("out") == [(7, (1, "row"))]


@pytest.mark.parametrize("kind", ["table", "between", "by time"])
def test_stored_keys_count_after_a_start(pond, kind):
    test = pond(joining(kind)).feed("other", [(7, "row")]).tick().stop_gracefully()
    with pytest.raises(mp.ConfigurationError, match=f"`{JOINS[kind][1]}`.*(`number`.*`str`|`str`.*`number`)"):
        test.feed("in", [("7", 1)]).tick()


@pytest.mark.parametrize("kind", JOINS)
def test_none_and_a_second_type_stop_no_join_whose_sides_have_met(pond, kind):
    test = fed(fed(pond(joining(kind)), [None], [7]), [7], [None])
    assert fed(fed(test, ["guest"], [8]), [9], ["default"]).output("letters") == []


def test_none_and_a_second_type_stop_no_state_within_a_run(pond):
    test = pond(lambda app: collect(source(app).running_count("counts")))
    for key in 7, None, "guest", 7:
        test.feed("in", [key]).tick()
    assert test.output("out") == [(7, 1), (None, 1), ("guest", 1), (7, 2)]


def test_the_stored_keys_of_a_table_show_that_it_has_several_types(pond):
    test = pond(joining("table")).feed("other", [(7, "row"), ("default", "row")]).tick().stop_gracefully()
    assert fed(test, [8], ["9"]).output("out") == [(8, (1, None))]
