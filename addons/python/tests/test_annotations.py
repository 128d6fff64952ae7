"""Annotations are evaluated only on demand, so they may name what exists only for a type checker."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import millpond as mp
import pytest
from millpond.testing import Pond

if TYPE_CHECKING:
    from numbers import Rational


@dataclass
class Order:
    user: str
    cents: int
    replaces: Order | None = None


def test_a_class_may_name_itself_and_a_function_a_type_that_is_not_imported():
    def add(total: int, cents: Rational) -> int:
        return total + cents

    def build(app):
        orders = app.source("orders", mp.FileSource("orders"), Order)
        cents = orders.map(lambda order: (order.user, order.cents - order.replaces.cents))
        cents.fold_state("totals", 0, add).sink("out", mp.FileSink("out"))

    with Pond(build) as pond:
        pond.feed("orders", ['{"user": "ada", "cents": 5, "replaces": {"user": "ada", "cents": 2}}'])
        pond.tick()
        assert pond.output("out") == [("ada", 3)]


def test_a_source_says_which_field_names_a_type_that_is_not_imported():
    @dataclass
    class Offer:
        discount: Rational

    with pytest.raises(TypeError, match="Offer.discount names something that its module lacks"):
        Pond(lambda app: app.source("offers", mp.FileSource("offers"), Offer).print()).tick()
