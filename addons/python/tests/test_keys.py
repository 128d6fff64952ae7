"""Equal values are one key, and a start notices when the keys of a program no longer find their states."""

import dataclasses
import enum
import operator
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from zoneinfo import ZoneInfo

import millpond as mp
import pytest
from millpond import _codec
from pipelines import collect, outputs, source


@dataclasses.dataclass(frozen=True)
class Place:
    part: object


NIGHT = datetime(2025, 12, 31, 23, 30, tzinfo=UTC)
EQUAL = [
    (19.0, 19),
    (NIGHT.astimezone(ZoneInfo("Europe/Berlin")), NIGHT.astimezone(timezone(timedelta(hours=-5)))),
    (("a", Place(19.0)), ("a", Place(19))),
    (frozenset([1.0, 2, 2.5]), frozenset([1, 2.0, 2.5])),
]
equal_keys = pytest.mark.parametrize(("one", "other"), EQUAL, ids=["number", "time", "nested", "set"])
COUNTS = {
    "running_count": lambda keys: keys.running_count("kept"),
    "fold_state": lambda keys: keys.map(lambda key: (key, 1)).fold_state("kept", 0, operator.add),
    "window": lambda keys: keys.count_by_value_and_window("kept", 60, 1),
    "inverse": lambda keys: keys.map(lambda key: (key, 1)).reduce_by_key_and_window("kept", mp.sum, 60, 1, inverse=operator.sub),
}


@equal_keys
@pytest.mark.parametrize("count", COUNTS)
def test_equal_values_are_one_key_of_a_state_also_after_a_restart(pond, count, one, other):
    test = pond(lambda app: collect(COUNTS[count](source(app)))).feed("in", [one, other]).tick()
    assert test.new_output("out") == [(one, 2)]
    assert test.stop_gracefully().feed("in", [one]).tick().new_output("out") == [(one, 3)]


@equal_keys
def test_a_read_of_state_finds_an_equal_key(pond, one, other):
    state = pond(lambda app: source(app).running_count("kept")).feed("in", [one]).tick().state("kept")
    assert (state.get(one), state.get(other)) == (1, 1)


@equal_keys
def test_equal_values_are_one_key_within_a_batch(one, other):
    assert outputs(lambda keys: keys.count_by_value(), [one, other]) == [[(one, 2)]]
    assert outputs(lambda pairs: pairs.group_by_key(), [(one, 1), (other, 2)]) == [[(one, [1, 2])]]


@equal_keys
@pytest.mark.parametrize(
    "join",
    [
        lambda left, right: left.join(right),
        lambda left, right: left.join_table(right.to_table("rows")),
        lambda left, right: left.to_table("ours").join("both", right.to_table("rows")).updates(),
    ],
    ids=["batch", "table", "tables"],
)
def test_a_join_finds_an_equal_key(join, one, other):
    assert outputs(join, [(one, "a")], others=[[(other, "b")]]) == [[(one, ("a", "b"))]]


def test_truth_values_decimals_and_times_without_a_zone_stay_keys_of_their_own():
    keys = [1, True, Decimal(1), 1.5, NIGHT, NIGHT.replace(tzinfo=None)]
    assert [count for _, count in outputs(lambda keys: keys.running_count("kept"), keys)[0]] == [1] * 6


def counting(app):
    collect(source(app).running_count("kept").map(lambda pair: pair[1]))
    collect(app.dead_letters(), "letters")


def changed_type():
    return pytest.raises(mp.ConfigurationError, match="`kept` has stored keys of the types")


def accept_once(test, key):
    """Counts a key in a start that accepts the change, and returns its count after an ordinary start."""
    test.build = lambda app: (app.accept_changed_program(), counting(app))
    test.feed("in", [key]).tick().stop_gracefully().build = counting
    return test.feed("in", [key]).tick().output("out")[-1]


def test_keys_of_a_class_that_is_gone_refuse_starts_until_one_accepts_that(pond):
    till = dataclasses.make_dataclass("Till", ["id"])
    test = pond(counting).feed("in", [till(1)]).tick().stop_gracefully()
    del _codec._classes[_codec.name_of(till)]
    till.__qualname__ = "Register"
    with pytest.raises(mp.ConfigurationError, match="keys of the class .*Till, which this program does not know"):
        test.tick()
    assert accept_once(test, 1) == 2


def test_keys_with_a_renamed_member_refuse_starts_until_one_accepts_that(pond):
    test = pond(counting).feed("in", [enum.Enum("Country", {"DE": "de"}).DE]).tick().stop_gracefully()
    country = mp.register(enum.Enum("Country", {"GERMANY": "de", "DE": "de"}))
    with pytest.raises(mp.ConfigurationError, match="a member of .*Country that is gone"):
        test.tick()
    assert accept_once(test, country.GERMANY) == 2


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (1, "1"),
        ((1, None), ("1", None)),
        ((1, None), ("1", "a")),
        (frozenset([1]), frozenset(["1"])),
        ("0:00:01", timedelta(seconds=1)),
        (datetime(2026, 5, 6), datetime(2026, 5, 6, tzinfo=UTC)),
    ],
)
def test_keys_of_another_type_stop_the_pipeline_until_a_start_accepts_them(pond, old, new):
    test = pond(counting).feed("in", [old]).tick().stop_gracefully()
    with changed_type():
        test.feed("in", [new]).tick()
    assert accept_once(test, new) == 3


@pytest.mark.parametrize("options", [{"timers": True}, {"timeout": 1}])
def test_old_keys_that_are_due_hide_no_changed_type(pond, options):
    def remember(_, value, state):
        if value is not None:
            state.update(value)
            if "timers" in options:
                state.set_timer(state.time_ms + 1000)

    test = pond(lambda app: collect(source(app).map_with_state("kept", remember, **options)))
    test.feed("in", [(1, 80)]).tick().stop_gracefully().tick().tick().tick()
    with changed_type():
        test.feed("in", [("1", 80)]).tick()


@pytest.mark.parametrize(("old", "new"), [((1, None), (1, "a")), ((1, "a"), (None, "a")), (frozenset([1]), frozenset())])
def test_a_part_that_shows_no_type_is_no_change(pond, old, new):
    test = pond(lambda app: collect(source(app).running_count("kept").map(lambda pair: pair[1])))
    assert test.feed("in", [old]).tick().stop_gracefully().feed("in", [new]).tick().state("kept").get(new) == 1


@pytest.mark.parametrize("inverse", [None, operator.sub])
def test_a_window_commits_no_pane_with_another_key_type(pond, inverse):
    def counting(key):
        def build(app):
            ones = source(app).map(lambda word: (key(word), 1))
            collect(ones.reduce_by_key_and_window("kept", operator.add, 60, 4, inverse=inverse))

        return build

    test = pond(counting(int)).feed("in", [1]).tick().tick().tick().tick().stop_gracefully()
    test.build = counting(str)
    with changed_type():
        test.feed("in", [1]).tick()
    test.build = counting(int)
    assert test.tick().tick().tick().tick().output("out")[-1] == (1, 2)


def test_a_replay_hides_no_changed_type(pond):
    def counting(key):
        return lambda app: collect(source(app).map(key).running_count("kept").map(lambda pair: pair[1]))

    test = pond(counting(int)).feed("in", [1]).tick().stop_gracefully().feed("in", [2]).tick().crash()
    test.build = counting(str)
    with changed_type():
        test.feed("in", [1]).tick()


@pytest.mark.parametrize(
    ("old", "new"),
    [([1], [2**70]), ([1.0], [1.5]), ([1], [None]), ([("a", None)], [("a", 1)]), ([1, "a"], [2.5]), ([1], [*"guest", 1])],
)
def test_optional_and_mixed_keys_have_no_changed_type(pond, old, new):
    test = pond(lambda app: collect(source(app).running_count("kept"))).feed("in", old).tick().stop_gracefully()
    assert {key for key, _ in test.feed("in", new).tick().output("out")} == {*old, *new}
