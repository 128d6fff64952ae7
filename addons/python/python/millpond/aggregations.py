"""Aggregations that run in Rust, on all cores. They can stand wherever a function reduces two values to one."""

import builtins
import decimal
import functools
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final


@dataclass(frozen=True)
class Aggregation:
    """One of `count`, `sum`, `min` and `max`."""

    name: str

    def __repr__(self) -> str:
        return f"millpond.{self.name}"


@dataclass(frozen=True, repr=False)
class Count(Aggregation):
    """The type of `count`, whose result is an `int` whatever it counts."""


count: Final = Count("count")
"""The number of values."""
sum: Final = Aggregation("sum")
"""The sum of floats, integers or decimals. Decimals stay exact up to 1,000 digits. A sum of integers beyond 64 bits fails its batch."""
min: Final = Aggregation("min")
"""The least number or text. NaN and None count only if there is nothing else."""
max: Final = Aggregation("max")
"""The greatest number or text. NaN and None count only if there is nothing else."""


def _choose(best: Callable[[Any, Any], Any], one: Any, other: Any) -> Any:
    return other if one != one else one if other != other else best(one, other)


# The native module leaves decimals and long integers to these.
_EXACT = {
    "sum": decimal.Context(prec=1000, traps=[decimal.Inexact, decimal.InvalidOperation]).add,
    "min": functools.partial(_choose, builtins.min),
    "max": functools.partial(_choose, builtins.max),
}
