"""Follows two Postgres tables, and appends each change of their join to a Delta table. The argument is a connection string."""

import sys
from dataclasses import dataclass
from decimal import Decimal
from typing import Any
from uuid import UUID

import millpond as mp


@dataclass
class Order:
    customer: UUID | None
    price: Decimal


def signed(difference: tuple[int, Any]) -> list[tuple[int, str, Decimal, int]]:
    id, (before, after) = difference
    return [(id, pair[1]["name"], pair[0].price, sign) for pair, sign in [(before, -1), (after, 1)] if pair]


app = mp.StreamingContext("sales", directory="sales.pond", batch_interval=0.2)
shop = app.source("shop", mp.PostgresSource(sys.argv[1], ["customers", "orders"]), {"customers": dict, "orders": Order})
sales = shop.as_table("orders").join("sales", shop.as_table("customers"), on=lambda order: order.customer)
delta = mp.DeltaSink("sales", {"id": int, "name": str, "price": Decimal, "sign": int}, commit_interval=1)
sales.differences().flat_map(signed).sink("delta", delta)
# In DuckDB: SELECT id, name, price FROM delta_scan('sales') GROUP BY ALL HAVING sum(sign) > 0
app.run()
