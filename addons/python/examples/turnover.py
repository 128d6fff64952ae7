"""SQL as a view, on each batch, and over state. It needs a wheel with the feature `sql`."""

from dataclasses import dataclass
from decimal import Decimal

import millpond as mp


@dataclass
class Order:
    shop: str
    price: Decimal


@dataclass
class Turnover:
    shop: str
    total: Decimal


def build(app: mp.StreamingContext) -> None:
    orders = app.source("orders", mp.FileSource("orders"), Order)
    view = app.sql("turnover", "select shop, sum(price) as total from orders group by shop", Turnover, orders=orders)
    view.table().served().mirror("report", mp.KafkaSink("localhost:9092", "turnover"))


def with_tax(orders: mp.DStream[Order]) -> mp.DStream[Order]:
    query = "select shop, round(price * rate, 2) as price from batch join rates using (shop)"
    return orders.sql(query, Order, rates=mp.FileTable("rates.csv", "csv"))


def best_shops(directory: str, at_least: Decimal) -> list[str]:
    query = "select shop from turnover where total >= $1 order by total desc"
    return mp.StateTables(directory).query(query, at_least, row_type=str)


if __name__ == "__main__":
    app = mp.StreamingContext("shop", directory="shop.pond")
    build(app)
    app.run()
