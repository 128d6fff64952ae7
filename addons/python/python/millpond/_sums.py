"""Sums from which a value can be taken out again without a trace, not even in the type or the scale of the result."""

import decimal
import functools
from decimal import Decimal
from numbers import Integral

Total = tuple[str, dict[tuple[str, int | str], int]]
"""The exact sum of the finite values, and how many values there are of each type and exponent. Others have their text for that."""

# Any floats fit into 1,400 digits.
_EXACT = decimal.Context(prec=2000, traps=[decimal.Inexact])


def zero() -> Total:
    return "0", {}


def add(total: Total, value: object, weight: int) -> Total:
    if value is None:
        return total
    if not isinstance(value, Integral | float | Decimal):
        raise TypeError(
            f"sum needs an int, a float, a Decimal or None, but it got a {type(value).__name__}. Use aggregate for others"
        )
    (finite, kinds), number = total, Decimal(value if isinstance(value, float | Decimal) else int(value))
    of_type = "Decimal" if isinstance(value, Decimal) else "float" if isinstance(value, float) else "int"
    kind = of_type, str(number) if not number.is_finite() else number.as_tuple().exponent if of_type == "Decimal" else 0
    if count := kinds.pop(kind, 0) + weight:
        kinds[kind] = count
    return str(_EXACT.normalize(_EXACT.fma(number, weight, Decimal(finite)))) if number.is_finite() else finite, kinds


def result(total: Total) -> int | float | Decimal | None:
    finite, kinds = total
    types, exponents = {of_type for of_type, _ in kinds}, [exponent for _, exponent in kinds if isinstance(exponent, int)]
    exact = functools.reduce(_EXACT.add, (Decimal(text) for _, text in kinds if isinstance(text, str)), Decimal(finite))
    if "float" in types:
        return float(exact)
    if "Decimal" in types:
        return _EXACT.quantize(exact, Decimal((0, (1,), min(exponents)))) if exact.is_finite() else exact
    return int(exact) if types else None
