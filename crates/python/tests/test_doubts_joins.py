"""A join whose sides have keys of different types finds nothing, which must not pass in silence."""

import enum
from datetime import datetime, timezone
from decimal import Decimal
from typing import NamedTuple
from zoneinfo import ZoneInfo

import pytest
from pipelines import collect, in_time, source
from test_doubts import counted, refusal

NOON = datetime(2026, 5, 6, 12, tzinfo=timezone.utc)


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
def test_unlike_keys(pond, kind):
    build, place = joining(kind), JOINS[kind][1]
    shown = fed(fed(pond(build), [7], ["7"]), [8], ["8"])
    assert counted(shown) == [("unlike_keys", place, 1, False)]
    assert "`int` among keys of the type `str`" in shown.doubts()[0].detail
    with refusal("unlike_keys", place):
        fed(pond(build, edition=2), [7], ["7"])
    allowed = pond(lambda app: (app.allow("unlike_keys", place), build(app)), edition=2)
    assert counted(fed(allowed, [7], ["7"])) == [("unlike_keys", place, 1, True)]
    assert counted(fed(pond(build, edition=2), [7], [8])) == []


class Shop(NamedTuple):
    number: int


class Country(enum.Enum):
    DE = "de"


@pytest.mark.parametrize(
    ("left", "right"),
    [
        (7, 7.0),
        (7, Decimal(7)),
        (1, True),
        ("a", b"a"),
        (("a", 7), ("a", "7")),
        ((7,), Shop(7)),
        ("de", Country.DE),
        (NOON, NOON.replace(tzinfo=None)),
        (NOON, NOON.astimezone(ZoneInfo("Europe/Berlin"))),
    ],
)
def test_keys_that_look_alike_are_doubted(pond, left, right):
    with refusal("unlike_keys", "rows"):
        fed(pond(joining("table"), edition=2), [left], [right])


@pytest.mark.parametrize(
    ("left", "right"), [([None], [7]), (["guest", 7], [8]), ([7], [*"abcdef", 8]), ([2**70], [7]), ([("a", None)], [("a", 1)])]
)
def test_sides_with_a_common_type_or_with_none_are_not_doubted(pond, left, right):
    assert counted(fed(pond(joining("table"), edition=2), left, right)) == []


def test_a_corrected_program_joins_the_batch_that_was_stopped(pond):
    test = pond(joining("table"), edition=2)
    with refusal("unlike_keys", "rows"):
        fed(test, ["7"], [7])

    def corrected(app):
        orders = source(app).map(lambda order: (int(order[0]), order[1]))
        collect(orders.left_join_table(source(app, "other").to_table("rows")))
        collect(app.dead_letters(), "letters")

    test.build = corrected
    assert test.tick().output("out") == [(7, (1, "row"))]


@pytest.mark.parametrize(
    ("kind", "doubt", "place"),
    [("table", "unlike_keys", "rows"), ("between", "changed_key_type", "paid"), ("by time", "unlike_keys", "rows")],
)
def test_stored_keys_count_after_a_start(pond, kind, doubt, place):
    test = pond(joining(kind), edition=2).feed("other", [(7, "row")]).tick().stop_gracefully()
    with refusal(doubt, place):
        test.feed("in", [("7", 1)]).tick()


def test_the_stored_keys_of_a_table_rule_the_doubt_out(pond):
    test = pond(joining("table"), edition=2).feed("other", [(7, "row"), ("default", "row")]).tick().stop_gracefully()
    assert counted(fed(test, [8], ["guest"])) == []
