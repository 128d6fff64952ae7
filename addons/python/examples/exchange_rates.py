"""Converts each order at the rate of its time. It reads `orders.csv` and `rates.csv`, and needs a wheel with SQL."""

from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal

import millpond as mp

QUERY = """
select o.id, round(o.price * r.euros, 2) as euros
from orders o left join rates for system_time as of o.placed as r on r.key = o.currency
order by o.placed
"""


@dataclass
class Order:
    id: int
    placed: datetime
    price: Decimal
    currency: str


@dataclass
class Rate:
    currency: str
    since: datetime
    euros: Decimal


app = mp.StreamingContext("conversion", directory="conversion.pond")
rates = app.table("rates", mp.FileSource("rates.csv", format="csv"), Rate, key="currency")
orders = app.source("orders", mp.FileSource("orders.csv", format="csv"), Order)
timed = orders.event_time("order-time", lambda order: order.placed, out_of_orderness=60)
versions = rates.versioned(1, valid_from=lambda rate: rate.since)
for order in app.run_to_end(app.sql("converted", QUERY, orders=timed, rates=versions)):
    print(order["id"], order["euros"])
