"""Models that learn as keyed state."""

from collections import Counter, defaultdict

import millpond as mp
import pytest
from river import anomaly, datasets, forest, linear_model, naive_bayes, preprocessing, tree

MODELS = {
    "logistic": lambda: preprocessing.StandardScaler() | linear_model.LogisticRegression(),
    "softmax": lambda: preprocessing.StandardScaler() | linear_model.SoftmaxRegression(),
    "tree": lambda: tree.HoeffdingTreeClassifier(grace_period=10),
    "forest": lambda: forest.ARFClassifier(3, seed=1),
    "bayes": naive_bayes.GaussianNB,
    "half-space": lambda: anomaly.HalfSpaceTrees(height=4, window_size=20, seed=1),
}
CALLS = Counter()


class Seen:
    def __init__(self):
        self.values = []

    def __getstate__(self):
        CALLS["pickled"] += 1
        return vars(self)

    def __setstate__(self, fields):
        CALLS["unpickled"] += 1
        vars(self).update(fields)


def remember(_, value, state):
    if value is None:
        return state.get().values
    if value == "forget":
        return state.remove()
    if value == "look":
        return state.get().values
    seen = state.get() or Seen()
    seen.values.append(value)
    state.update(seen)


@pytest.fixture
def keyed(pond):
    def keyed(function, cls=Seen, **options):
        def build(app):
            pairs = app.source("in", mp.FileSource("in"), list).map(tuple)
            pairs.map_with_state("models", function, **options).sink("out", mp.FileSink("out", format="json"))

        mp.pickled(cls)
        return pond(build)

    return keyed


@pytest.mark.parametrize("new", MODELS.values(), ids=MODELS)
def test_a_river_model_has_rivers_own_numbers_across_restarts(keyed, new):
    rows = list(datasets.Phishing().take(180))

    def step(model, number):
        x, y = rows[number]
        if isinstance(model, anomaly.HalfSpaceTrees):
            result, _ = model.score_one(x), model.learn_one(x)
        else:
            result, _ = model.predict_proba_one(x).get(True, 0), model.learn_one(x, y)
        return number, float(result)

    def learn(_, number, state):
        model = state.get() if state.exists() else new()
        result = step(model, number)
        state.update(model)
        return result

    test, pairs, alone = keyed(learn, type(new())), [(number % 2, number) for number in range(180)], defaultdict(new)
    test.feed("in", pairs[:60]).tick().stop_gracefully().feed("in", pairs[60:120]).tick().crash().feed("in", pairs[120:]).tick()
    assert sorted(test.output("out")) == [step(alone[key], number) for key, number in pairs]


@pytest.mark.parametrize(("keys", "records"), [(3, 3000), (3000, 3)])
def test_a_state_is_read_and_written_once_for_each_key_and_batch(keyed, keys, records):
    test = keyed(remember).feed("in", [(key, -1) for key in range(keys)]).tick()
    CALLS.clear()
    test.feed("in", [(key, value) for value in range(records) for key in range(keys)]).tick()
    # Each new pickle is also read once, to check that a restart could read it.
    assert CALLS == {"unpickled": 2 * keys, "pickled": keys}
    assert test.state("models").get(1).values == list(range(-1, records))


@pytest.mark.parametrize("size", [1, 2, 3, 12])
def test_a_change_without_update_never_counts(keyed, size):
    def pay(card, cents, state):
        account = state.get() or Seen()
        account.values.append(cents)
        if sum(account.values) < 0:
            return card, "refused"
        state.update(account)
        return card, sum(account.values)

    test, payments = keyed(pay), [(card, cents) for cents in (10, -3, -50, -2, 1, -9) for card in "ab"]
    for first in range(0, len(payments), size):
        test.feed("in", payments[first : first + size]).tick()
    for card in "ab":
        assert [result for of, result in test.crash().tick().output("out") if of == card] == [10, 7, "refused", 5, 6, "refused"]
        assert test.state("models").get(card).values == [10, -3, -2, 1]


def test_a_state_never_shares_objects_with_a_template_or_within_itself(keyed):
    template = Seen()

    def shop(_, item, state):
        own = state.get() or {"seen": template, "cart": [], "saved": []}
        if item == "save":
            own["saved"] = own["cart"]
        elif item != "open":
            own["seen"].values.append(item)
            own["cart"].append(item)
        state.update(own)

    test = keyed(shop).feed("in", [(key, item) for key in "ab" for item in ("open", 1, "save", 2)]).tick()
    for own in map(test.state("models").get, "ab"):
        assert (own["seen"].values, own["saved"]) == ([1, 2], [1])


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="only a state that was updated stays an object")
def test_a_state_that_is_only_read_is_unpickled_once(keyed):
    test = keyed(remember).feed("in", [("a", 1)]).tick()
    CALLS.clear()
    assert test.feed("in", [("a", "look")] * 50).tick().output("out") == [[1]] * 50
    assert CALLS["unpickled"] == 1


def test_a_state_is_read_removed_and_begun_again_within_a_batch_and_then_times_out(keyed):
    test = keyed(remember, timeout=2).feed("in", [("a", value) for value in (1, "look", 2, "look", "forget", 3, "look")])
    assert test.feed("in", [("b", 1), ("b", "forget")]).tick().stop_gracefully().tick(4).output("out") == [[1], [1, 2], [3], [3]]


def test_a_batch_that_fails_half_way_teaches_nothing_twice(keyed):
    failures = [ConnectionError("once")]

    def fail_once(key, value, state):
        remember(key, value, state)
        if value == 3 and failures:
            raise failures.pop()

    test = keyed(fail_once).feed("in", [("a", 1)]).tick()
    with pytest.raises(mp.Error, match="once"):
        test.feed("in", [("a", 2), ("a", 3), ("a", 4)]).tick()
    assert test.tick().state("models").get("a").values == [1, 2, 3, 4]
