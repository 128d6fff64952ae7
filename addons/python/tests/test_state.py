"""State by key: its operators, its classes and their changes, and reading it."""

import dataclasses
import enum
import random
from datetime import UTC, datetime

import millpond as mp
import pytest
from pipelines import collect, outputs, source


@dataclasses.dataclass
class Card:
    spent: int
    last: datetime | None = None


def spend(new: list[int], old: Card | None) -> Card | None:
    spent = sum(new) + (old.spent if old else 0)
    return Card(spent) if spent else None


@pytest.mark.parametrize(("key_type", "key"), [(None, ("a", 1)), (str, "ü" * 40), (int, -7), (bytes, b"\xff")])
def test_counts_of_each_key_type_survive_crashes_and_can_be_read(pond, key_type, key):
    test = pond(lambda app: collect(source(app).running_count("counts", key_type=key_type)))
    assert test.feed("in", [key, key]).tick().crash().feed("in", [key]).tick().output("out") == [(key, 2), (key, 3)]
    counts = test.state("counts")
    assert (counts.get(key), counts.items()) == (3, [(key, 3)])


def test_a_dataclass_is_updated_until_none_removes_its_key():
    cards = outputs(
        lambda pairs: pairs.update_active_by_key("cards", spend), [("a", 5), ("a", 2), ("b", 1)], [("a", -7)], [("a", 1)]
    )
    assert cards == [[("a", Card(7)), ("b", Card(1))], [], [("a", Card(1))]]


def test_update_state_by_key_visits_keys_without_new_values():
    def age(new, old):
        return 0 if new else old + 1 if old < 1 else None

    assert outputs(lambda pairs: pairs.update_state_by_key("ages", age), [("a", 1)], [], []) == [[("a", 0)], [("a", 1)], []]


def test_initial_states_count_once():
    totals = outputs(lambda pairs: pairs.reduce_state("sums", mp.sum).initial_state({"a": 10}), [("a", 1)], [("a", 1)])
    assert totals == [[("a", 11)], [("a", 12)]]
    assert outputs(lambda words: words.running_count("counts", key_type=str).initial_state({"a": 10}), ["a"]) == [[("a", 11)]]


def test_each_key_folds_into_a_copy_of_the_initial_state():
    def append(seen, value):
        seen.append(value)
        return seen

    folded = outputs(lambda pairs: pairs.fold_state("seen", [], append), [("a", 1), ("b", 2)], [("a", 3)])
    assert folded == [[("a", [1]), ("b", [2])], [("a", [1, 3])]]


@pytest.mark.parametrize("function", [mp.max, max])
def test_a_state_is_reduced_in_rust_and_in_python(function):
    assert outputs(lambda pairs: pairs.reduce_state("top", function), [(1, "b"), (1, "c")], [(1, "a")]) == [
        [(1, "c")],
        [(1, "c")],
    ]


def test_more_keys_than_fit_into_a_chunk_are_all_updated():
    sums = outputs(
        lambda pairs: pairs.update_active_by_key("sums", lambda new, old: sum(new)), [(n % 20_000, n) for n in range(40_000)]
    )
    assert dict(sums[0]) == {n: 2 * n + 20_000 for n in range(20_000)}


def test_a_key_gets_a_last_call_when_it_times_out():
    def visit(user, page, state):
        if state.is_timing_out:
            return user, state.get()
        state.update([*(state.get() or []), page])

    visits = outputs(lambda pairs: pairs.map_with_state("visits", visit, timeout=1), [("a", "home"), ("a", "cart")], [], [], [])
    assert sum(visits, []) == [("a", ["home", "cart"])]


def test_a_timer_fires_unless_it_is_cancelled():
    def remind(order, event, state):
        if state.timer_ms is not None:
            state.remove()
            return order, state.timer_ms
        if event == "placed":
            state.update(state.time_ms + 2000)
            state.set_timer(state.get())
        else:
            state.cancel_timer(state.get())

    batches = [("a", "placed"), ("b", "placed")], [("b", "paid")], [], []
    assert outputs(lambda pairs: pairs.map_with_state("orders", remind, timers=True), *batches) == [[], [], [("a", 3000)], []]


def test_a_changed_class_is_refused_at_the_start_until_it_is_migrated(pond, monkeypatch):
    test = (
        pond(lambda app: collect(source(app).update_active_by_key("cards", spend)))
        .feed("in", [("a", 5)])
        .tick()
        .stop_gracefully()
    )
    newer = dataclasses.make_dataclass("Card", [("cents", int)])
    newer.__module__ = __name__
    monkeypatch.setitem(globals(), "Card", newer)

    def add(new, old):
        return newer(old.cents + sum(new))

    add.__annotations__["return"] = newer
    test.build = lambda app: collect(source(app).update_active_by_key("cards", add))
    with pytest.raises(mp.ConfigurationError, match=r"Card\(spent: int, last: None \| datetime\).*Card\(cents: int\).*schema\(2"):
        test.tick()
    test.build = lambda app: collect(source(app).update_active_by_key("cards", add).schema(2, lambda old: newer(old.spent)))
    assert test.feed("in", [("a", 1)]).tick().state("cards").get("a") == newer(6)


def test_a_changed_key_type_is_refused(pond):
    test = pond(lambda app: collect(source(app).running_count("counts", key_type=str))).feed("in", ["a"]).tick().stop_gracefully()
    test.build = lambda app: collect(source(app).running_count("counts", key_type=int))
    with pytest.raises(mp.ConfigurationError, match="keys of the type String"):
        test.tick()


def test_a_pickled_state_goes_on_where_it_was():
    mp.pickled(random.Random)

    def draw(key, _, state):
        dice = state.get() or random.Random(1)
        number = dice.random()
        state.update(dice)
        return number

    dice = random.Random(1)
    assert outputs(lambda pairs: pairs.map_with_state("dice", draw), [("a", 0)], [("a", 0)]) == [[dice.random()], [dice.random()]]


def test_state_without_a_sink_is_computed_and_read_in_several_forms(pond):
    noon = datetime(2026, 12, 25, 12, tzinfo=UTC)
    test = pond(lambda app: source(app).update_active_by_key("cards", lambda new, _: Card(sum(new), noon)).served())
    cards = test.feed("in", [("a", 1), ("b", 3), ("c", 2)]).tick().state("cards")
    assert cards.get_many(["b", "z"]) == [Card(3, noon), None]
    assert [card for card, _ in cards.top(2, by=lambda card: card.spent)] == ["b", "c"]
    assert cards.to_polars().sort("key").row(0, named=True) == {"key": "a", "spent": 1, "last": noon}
    assert len(cards.items(limit=2)) == 2
    with pytest.raises(mp.ConfigurationError, match="These have: cards"):
        test.state("card")


def test_a_class_that_a_notebook_defines_again_is_the_class_of_old_states(pond, monkeypatch):
    def define():
        monkeypatch.setitem(globals(), "Light", enum.Enum("Light", "OFF ON", module=__name__))

    def switch(_, old):
        lights = globals()["Light"]
        return lights.OFF if old is lights.ON else lights.ON

    define()
    test = pond(lambda app: source(app).update_active_by_key("lights", switch)).feed("in", [("a", 0)]).tick().stop_gracefully()
    define()
    assert test.feed("in", [("a", 0)]).tick().state("lights").get("a").name == "OFF"
