"""Aggregations that run in Rust, on all cores. They can stand wherever a function reduces two values to one."""

from dataclasses import dataclass
from typing import Final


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
"""The sum of floats, or of integers. A sum of integers beyond 64 bits fails its batch."""
min: Final = Aggregation("min")
"""The least number or text."""
max: Final = Aggregation("max")
"""The greatest number or text."""
