"""Annotations are evaluated only on demand, so they may name what exists only for a type checker."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import millpond as mp
from millpond.testing import Pond

if TYPE_CHECKING:
    from numbers import Rational


@dataclass
class Order:
    user: str
    cents: int
    discount: Rational | None = None
    replaces: Order | None = None


def test_classes_and_functions_may_name_types_that_are_not_imported():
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
