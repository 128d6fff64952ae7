"""Scores orders with Polars, up to 65,536 at a time."""

from dataclasses import dataclass

import millpond as mp
import polars as pl


@dataclass
class Order:
    card: str
    cents: int


@dataclass
class Scored:
    card: str
    risk: float


def score(orders: pl.DataFrame) -> pl.DataFrame:
    return orders.with_columns(risk=(pl.col("cents") / 10_000).clip(0, 1))


def build(app: mp.StreamingContext) -> None:
    orders = app.source("orders", mp.FileSource("orders"), Order)
    orders.map_batches(score, Scored).sink("scores", mp.FileSink("scores", format="json"))
