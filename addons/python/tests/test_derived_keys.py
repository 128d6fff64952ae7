"""Keys that an operator derives itself are compared like all others."""

from decimal import Decimal

from pipelines import outputs
from test_event_time import timed


class Code(str):
    pass


def test_a_foreign_key_of_a_subclass_finds_its_row():
    def joined(left, right):
        return left.to_table("left").join("both", right.to_table("right"), on=Code).updates()

    assert outputs(joined, [(1, "a")], others=[[("a", 0)]]) == [[(1, ("a", 0))]]


def test_equal_decimals_are_one_key_in_the_distinct_count_of_a_window():
    records = [(Decimal(1), 1, 1), (Decimal("1.0"), 1, 1), (Decimal("1.00"), 2, 1)]
    later = [(Decimal(9), 0, 13)], [(Decimal(9), 0, 40)]
    found = outputs(lambda pairs: timed(pairs).tumbling(10).count_distinct("w"), records, *later)
    assert [count for batch in found for (key, _), count in batch if key == 1] == [2]
