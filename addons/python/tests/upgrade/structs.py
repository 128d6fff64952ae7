"""A pipeline with msgspec's classes as records, keys and state."""

from collections.abc import Iterator
from datetime import date
from decimal import Decimal
from typing import Any

import millpond as mp
import msgspec


class Shop(msgspec.Struct, frozen=True, array_like=True):
    name: str
    opened: date


class Sale(msgspec.Struct, tag=True, rename="camel"):
    at_shop: Shop
    net_price: Decimal


class Refund(Sale, kw_only=True, omit_defaults=True):
    reason: str | None = None


class Ledger(msgspec.Struct):
    entries: list[Sale | Refund] = []


def enter(new: list[Sale], ledger: Ledger | None) -> Ledger:
    return Ledger((ledger or Ledger()).entries + new)


def structs(sales: mp.DStream[Sale]) -> Iterator[mp.DStream[Any]]:
    yield sales.map(lambda sale: sale.at_shop).running_count("keys")
    yield sales.key_by(lambda sale: sale.at_shop.name).update_active_by_key("ledgers", enter)


NORTH, SOUTH = Shop("north", date(2020, 2, 29)), Shop("south", date(1999, 1, 1))
SALES = [[Sale(NORTH, Decimal(f"{n}.50")), Refund(SOUTH, Decimal(-n), reason="broken" if n % 2 else None)] for n in range(6)]
