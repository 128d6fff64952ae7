"""The table of ordinary types, and a program that takes it through every place where the engine keeps values.

usage: python ordinary.py before|after [BROKERS]      `before` ends with SIGKILL; with brokers, it runs as a cluster
"""

import dataclasses
import enum
import ipaddress
import os
import signal
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path, PurePosixPath
from typing import Literal, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import millpond as mp
import msgspec
import pydantic
from conftest import lines_in, put, until


class Status(enum.Enum):
    OPEN = "open"
    PAID = "paid"


class Right(enum.Flag):
    READ = 1
    WRITE = 2


class Line(NamedTuple):
    item: str
    price: Decimal | None = None


@dataclasses.dataclass(frozen=True)
class Deposit:
    kind: Literal["deposit"]
    amount: Decimal


@dataclasses.dataclass(frozen=True)
class Withdrawal:
    kind: Literal["withdrawal"]
    amount: Decimal


@dataclasses.dataclass
class Tally:
    total: int = 0

    def __post_init__(self):
        self._seen = [self.total]


class Visitors(pydantic.BaseModel, extra="allow"):
    page: pydantic.HttpUrl | None = None
    card: str = pydantic.Field("", exclude=True)
    _seen: list = pydantic.PrivateAttr(default_factory=list)

    def visit(self, user):
        self._seen.append(user)
        return self


class Order(msgspec.Struct, rename="camel", frozen=True):
    total_cents: int = 0
    note: str | msgspec.UnsetType = msgspec.UNSET


class Basket(dict):
    pass


class Cents(int):
    pass


KEYS = [
    *[Decimal("19.90"), 89490200001234567891, 89490200001234567892, 0.12379999458789825, UUID(int=7), timedelta(seconds=90)],
    *[datetime(2026, 3, 29, 2, 30, tzinfo=ZoneInfo("Europe/Berlin")), ipaddress.ip_address("::1"), PurePosixPath("a/b")],
    *[Status.PAID, Right.READ | Right.WRITE, Line("tea", Decimal("0.5")), Order(300)],
    *[Deposit("deposit", Decimal(100)), Withdrawal("withdrawal", Decimal(100))],
]
VALUES = [
    *KEYS,
    *[Counter("aab"), defaultdict(list, a=[1]), deque([1, 2], maxlen=2), OrderedDict(b=1, a=2), Basket(tea=1), Cents(5)],
    *[{date(2026, 3, 1): [None, {"a": b"\xff"}]}, Tally(3), Visitors(page="https://example.org/", card="0", more=1).visit("ada")],
]
PLACES = ["pushed", "state", "window", "reduced window", "event window", "event state"]


def show(value):
    """Returns a text with the type, the content and the private attributes of a value."""
    return f"{type(value).__name__} {value!r} {getattr(value, '_seen', '')} {sorted(getattr(value, 'model_fields_set', []))}"


def remember(key, values, state):
    state.update((state.get() or []) + values)
    return key, state.get()


def results(records):
    """A record is a time, a number and a value."""
    pairs = records.map(lambda record: (record[1], [record[2]])).shuffle("pairs")

    def events(name):
        timed = records.event_time(name, lambda record: record[0], out_of_orderness=0)
        return timed.map(lambda record: (record[1], [record[2]])).shuffle(f"{name}-pairs")

    yield pairs.map_values(lambda values: values * 2)
    yield pairs.reduce_state("state", list.__add__)
    yield pairs.gather("all").window("window", 600, 0.5).reduce_by_key(list.__add__)
    yield pairs.reduce_by_key_and_window("reduced", list.__add__, 600, 0.5)
    yield events("time").tumbling(60).reduce("tumbling", list.__add__).into_stream()
    yield events("clock").map_with_state("remembered", remember).into_stream()


def expected():
    return {f"{place}: {show(value)}" for place in PLACES for value in VALUES} | {f"key: {show(key)}" for key in KEYS}


def main(half, brokers=None):
    cluster = brokers and mp.Cluster(brokers, checkpoints="checkpoints", tasks=1, only=range(1))
    channel = mp.Channel(through=brokers and mp.KafkaTopic(brokers, "ordinary-in"))
    app = mp.StreamingContext(
        "ordinary", directory="pond", batch_interval=0.5, checkpoint_interval=0.5, partitions=2, cluster=cluster
    )
    records = app.source("in", channel)
    counts = records.filter(lambda record: record[1] < len(KEYS)).map(lambda record: record[2]).running_count("keys")
    # A line appears when a place has the value twice: from the checkpoint, and from the log.
    lines = counts.filter(lambda pair: pair[1] == 2).map(lambda pair: f"key: {show(pair[0])}")
    for place, pairs in zip(PLACES, results(records), strict=True):
        twice = pairs.flat_map(lambda pair: pair[1] if len(pair[1]) == 2 else []).filter(lambda value: value is not None)
        lines = lines.union(twice.map(lambda value, place=place: f"{place}: {show(value)}"))
    # A cluster refuses a sink for local files.
    Path("out").mkdir(exist_ok=True)
    lines.per_task().for_each_batch(lambda lines, time_ms: put(Path(f"out/batch-{time_ms}"), "part", "\n".join(lines)))

    def push(time_ms):
        for number, value in enumerate(VALUES):
            channel.push_blocking((time_ms, number, value))

    def has(place):
        return len({line for line in lines_in(Path("out")) if line.startswith(place)}) >= len(VALUES)

    with app.start() as running:
        if half == "before":
            push(1000)
            until("the pushed values", lambda: has("pushed"))
            committed_ms = running.progress().planned_ms
            until("a checkpoint", lambda: running.progress()[0] >= committed_ms)
            push(2000)
            os.kill(os.getpid(), signal.SIGKILL)
        channel.push_blocking((100_000, len(VALUES), None))
        until("all places", lambda: running.await_termination(0) or all(map(has, PLACES)))


if __name__ == "__main__":
    main(*sys.argv[1:])
