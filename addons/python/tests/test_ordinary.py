"""Ordinary types come back from every place as they went in, and no result depends on where a batch ends."""

import functools
import itertools
import math
import signal
from collections import Counter, OrderedDict, defaultdict, deque
from decimal import Decimal
from pathlib import Path

import millpond as mp
import msgspec
import ordinary
import pydantic
import pytest
from conftest import lines_in
from hypothesis import given
from hypothesis import strategies as st
from millpond._millpond import decode, encode
from ordinary import Basket, Cents, Tally, Visitors, show
from pipelines import outputs, seeded


def test_the_table_of_types_survives_a_kill_in_every_place(start, tmp_path):
    survives_a_kill(start, tmp_path)


def survives_a_kill(start, directory, *brokers):
    for half, status in [("before", -signal.SIGKILL), ("after", 0)]:
        program = start(Path(ordinary.__file__), half, *brokers)
        assert program.wait() == status, program.said()
    assert set(lines_in(directory / "out")) == ordinary.expected()


def around(inner):
    entries = st.dictionaries(st.sampled_from(ordinary.KEYS), inner, max_size=3)
    maps = [entries.map(make) for make in (OrderedDict, Counter, Basket, functools.partial(defaultdict, set))]
    objects = [st.builds(Tally, inner), inner.map(lambda one: Visitors(more=one).visit(one))]
    return st.one_of(*maps, *objects, st.builds(deque, st.lists(inner, max_size=3), st.none() | st.integers(0, 3)))


@seeded
@given(st.recursive(st.sampled_from(ordinary.VALUES) | st.decimals(allow_nan=False), around, max_leaves=6))
def test_nested_values_come_back_with_their_classes_and_private_attributes(value):
    back = decode(encode(value))
    assert (back, show(back), encode(back)) == (value, show(value), encode(value))


def test_details_have_the_documented_bytes():
    stored = b"\x8b\x16detailed\0details\0value\x8a\x02\x85\x05class\x85\x11collections:deque\x85\x06maxlen\x83\x04\x88\x01\x80"
    assert (encode(deque([None], 2)), repr(decode(stored))) == (stored, "deque([None], maxlen=2)")


class Taxed(pydantic.BaseModel):
    items: list[str] = []

    def model_post_init(self, _):
        self.items.append("tax")


class Shipped(msgspec.Struct):
    items: list[str] = []

    def __post_init__(self):
        self.items.append("postage")


def tree():
    return defaultdict(tree)


@pytest.mark.parametrize(
    ("initial", "change"),
    [
        (Counter(), lambda state, word: state.update({word: 2})),
        (defaultdict(lambda: defaultdict(lambda: [0])), lambda state, word: state[word][len(state)].append(1)),
        (tree(), lambda state, word: state[word][len(state)][0]),
        (deque(maxlen=2), deque.append),
        (OrderedDict(a=1, b=2), OrderedDict.move_to_end),
        (Visitors(), Visitors.visit),
        (Tally(), lambda state, word: setattr(state, "total", state._seen.append(word) or len(state._seen))),
        (Taxed(), lambda state, word: state.items.append(word)),
        (Shipped(), lambda state, word: state.items.append(word)),
    ],
    ids=lambda one: type(one).__name__,
)
def test_a_fold_gives_what_a_plain_loop_gives(initial, change):
    def add(state, word):
        change(state, word)
        return state

    *_, [(_, state)] = outputs(lambda words: words.key_by(len).fold_state("state", initial, add), ["a"], ["b", "a"])
    assert state == functools.reduce(add, "aba", initial)


def test_none_removes_a_folded_state_also_in_the_middle_of_a_batch():
    def fold(pairs):
        return pairs.fold_state("state", 10, lambda total, value: value and total + value)

    assert outputs(fold, [("a", None), ("a", 1), ("b", None)], [("b", 1)]) == [[("a", 11)], [("b", 11)]]


def test_too_long_a_chain_of_attributes_is_refused():
    chain = [Tally() for _ in range(33)]
    for one, after in itertools.pairwise(chain):
        one._next = after
    with pytest.raises(RecursionError, match="more than 32 objects"):
        encode(chain[0])


@pytest.mark.parametrize("key_type", [None, int])
def test_keys_and_aggregations_see_the_plain_value_of_a_subclass(key_type):
    assert outputs(lambda pairs: pairs.reduce_state("sum", mp.sum, key_type=key_type), [(Cents(1), Cents(2)), (1, 3)]) == [
        [(1, 5)]
    ]


def test_equal_decimals_are_one_key():
    tens = [Decimal("10"), Decimal("10.0")], [Decimal("1E+1"), Decimal("10.00")]
    assert outputs(lambda amounts: amounts.running_count("counts"), *tens) == [[(10, 2)], [(10, 4)]]


@pytest.mark.parametrize(("function", "best"), [(mp.min, Decimal("0.5")), (mp.max, 2**70)])
def test_the_least_and_the_greatest_do_not_depend_on_the_order(function, best):
    orders = itertools.permutations([math.nan, None, 1.0, Decimal("0.5"), 2**70])
    pairs = [(key, value) for key, order in enumerate(orders) for value in order]
    assert {value for _, value in outputs(lambda pairs: pairs.reduce_by_key(function), pairs)[0]} == {best}


def test_a_sum_of_decimals_is_exact():
    assert outputs(lambda amounts: amounts.reduce(mp.sum), [Decimal("1E+40"), Decimal("0.01"), 1]) == [
        [Decimal(f"{10**40 + 1}.01")]
    ]


def test_none_has_no_partner_on_request():
    def joined(method, **option):
        return outputs(functools.partial(method, **option), [(None, 1), ("a", 2)], others=[[(None, 3), ("a", 4)]])[0]

    assert joined(mp.DStream.join) == [("a", (2, 4)), (None, (1, 3))]
    assert joined(mp.DStream.join, match_none=False) == [("a", (2, 4))]
    assert joined(mp.DStream.full_outer_join, match_none=False) == [("a", (2, 4)), (None, (1, None)), (None, (None, 3))]
