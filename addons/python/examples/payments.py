"""Keeps what each card has spent, from Kafka to Kafka. Payments that cannot be read go to a topic of their own."""

import sys
from dataclasses import dataclass
from datetime import datetime

import millpond as mp


@dataclass(frozen=True)
class Payment:
    card: str
    cents: int
    at: datetime


@dataclass(frozen=True)
class Card:
    spent: int = 0
    last: datetime | None = None


def spend(card: Card, payment: Payment) -> Card:
    return Card(card.spent + payment.cents, payment.at)


def build(app: mp.StreamingContext, brokers: str = "localhost:9092") -> None:
    payments, errors = app.source("payments", mp.KafkaSource(brokers, "payments"), Payment).split_errors()
    cards = payments.key_by(lambda payment: payment.card).fold_state("cards", Card(), spend)
    cards.sink("cards-out", mp.KafkaSink(brokers, "cards"))
    errors.sink("errors-out", mp.KafkaSink(brokers, "bad-payments", format="json"))


if __name__ == "__main__":
    app = mp.StreamingContext("payments", directory="payments.pond", batch_interval=0.2)
    build(app, *sys.argv[1:])
    app.run()
