"""The rows of Python in `make bench ONLY=wide`: each operator, source and sink on a small and a large input, beside a plain loop.

usage: wide.py [small | large] [ROW ...]
"""

import csv
import json
import logging
import os
import random
import subprocess
import sys
import tempfile
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, chdir
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

# The checks of types run without these packages.
mp, kafka, arrow, parquet = map(import_module, ["millpond", "confluent_kafka", "pyarrow", "pyarrow.parquet"])
SERVER = (Path(os.environ.get("CARGO_TARGET_DIR", "target")) / "debug/test_server").resolve()
LOADS = {"small": (30_000, 1000), "large": (300_000, 100_000)}
"""The numbers of orders and of users."""


@dataclass(frozen=True)
class Order:
    id: int
    user: str
    item: str
    cents: int
    at: datetime


@dataclass(frozen=True)
class Account:
    orders: int = 0
    spent: int = 0
    last: datetime | None = None


@dataclass(frozen=True)
class User:
    name: str
    tier: int


def write_input(records: int, users: int) -> None:
    draw, begin = random.Random(1), datetime(2026, 1, 1, tzinfo=UTC)
    for name in ("json", "csv", "users"):
        os.mkdir(name)
    with open("json/all", "w") as lines, open("csv/all", "w") as rows:
        print("id,user,item,cents,at", file=rows)
        for number in range(records):
            at = (begin + timedelta(milliseconds=20 * number + draw.randrange(500))).isoformat()
            user, item = f"user-{int(users * draw.random() ** 2)}", f"sku-{draw.randrange(5000)}"
            order = {"id": number, "user": user, "item": item, "cents": draw.randrange(10_000), "at": at}
            print(json.dumps(order), file=lines)
            print(*order.values(), sep=",", file=rows)
    Path("users/all").write_text("".join(json.dumps({"name": f"user-{n}", "tier": n % 4}) + "\n" for n in range(users)))


def parse(line: str | bytes) -> Order:
    fields = json.loads(line)
    fields["at"] = datetime.fromisoformat(fields["at"])
    return Order(**fields)


def orders() -> Iterator[Order]:
    with open("../json/all") as lines:
        yield from map(parse, lines)


def drain(results: Iterable[object]) -> None:
    deque(results, maxlen=0)


def spend(account: Account, order: Order) -> Account:
    return Account(account.orders + 1, account.spent + order.cents, order.at)


def watch(user: str, order: Order, state: Any) -> int | None:
    state.update(account := spend(state.get() or Account(), order))
    return account.spent if account.orders % 100 == 0 else None


def add(one: int, other: int) -> int:
    return one + other


def remember(user: str, order: Order, items: Any) -> None:
    items[order.item] = None


def each() -> None:
    drain(order.cents for order in orders())


def sums() -> None:
    totals: dict[str, int] = {}
    for order in orders():
        totals[order.user] = add(totals.get(order.user, 0), order.cents)


def accounts() -> None:
    known: dict[str, Account] = {}
    for order in orders():
        known[order.user] = spend(known.get(order.user) or Account(), order)


def groups() -> None:
    known = defaultdict(list)
    for order in orders():
        known[order.user].append(order)


def window_sums() -> None:
    totals: dict[tuple[str, float], int] = {}
    for order in orders():
        key = (order.user, order.at.timestamp() // 600)
        totals[key] = add(totals.get(key, 0), order.cents)


def look_ups() -> None:
    users = {user.name: user for user in (User(**json.loads(line)) for line in Path("../users/all").read_text().splitlines())}
    drain((order, users[order.user]) for order in orders())


def sums_of_rows() -> None:
    rows: dict[str, Order] = {}
    totals: dict[str, int] = defaultdict(int)
    for order in orders():
        if old := rows.get(order.user):
            totals[old.item] -= old.cents
        rows[order.user] = order
        totals[order.item] += order.cents


def read_csv() -> None:
    with open("../csv/all") as lines:
        next(rows := csv.reader(lines))
        drain(Order(int(id), user, item, int(cents), datetime.fromisoformat(at)) for id, user, item, cents, at in rows)


def to_json(order: Order) -> str:
    return json.dumps(vars(order) | {"at": order.at.isoformat()})


def write_json() -> None:
    with open("floor", "w") as out:
        out.writelines(to_json(order) + "\n" for order in orders())


def write_csv() -> None:
    with open("floor", "w") as out:
        csv.writer(out).writerows(vars(order).values() for order in orders())


def write_parquet() -> None:
    parquet.write_table(arrow.Table.from_pylist([vars(order) for order in orders()]), "floor")


class Program(NamedTuple):
    app: Any
    servers: ExitStack

    def orders(self) -> Any:
        return self.app.source("in", mp.FileSource("../json", existing_files=True), Order)

    def by_user(self) -> Any:
        return self.orders().key_by(lambda order: order.user)

    def cents(self) -> Any:
        return self.orders().map(lambda order: (order.user, order.cents))

    def events(self) -> Any:
        return self.orders().event_time("time", lambda order: order.at, out_of_orderness=1)

    def timed_cents(self) -> Any:
        return self.events().map(lambda order: (order.user, order.cents))

    def users(self) -> Any:
        users = self.app.source("users-in", mp.FileSource("../users", existing_files=True), User)
        return users.key_by(lambda user: user.name).to_table("users")

    def server(self, kind: str) -> Any:
        server = self.servers.enter_context(subprocess.Popen([SERVER, kind], stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert server.stdout
        return json.loads(server.stdout.readline())

    def postgres(self) -> Any:
        connection, columns = (
            self.server("postgres")["connection"],
            'id bigint, "user" text, item text, cents bigint, at timestamptz',
        )
        subprocess.run(["psql", "-Xq", connection, "-c", f"create table orders ({columns})"], check=True)
        return mp.PostgresSink(connection, "orders")

    def kafka(self) -> tuple[Any, Any]:
        brokers, admin = self.server("kafka")["brokers"], import_module("confluent_kafka.admin")
        client, producer = admin.AdminClient({"bootstrap.servers": brokers}), kafka.Producer({"bootstrap.servers": brokers})
        drain(created.result() for created in client.create_topics([admin.NewTopic(name, 4) for name in ("in", "out")]).values())
        for number, line in enumerate(Path("../json/all").read_bytes().splitlines()):
            producer.produce("in", line)
            if number % 50_000 == 0:
                producer.flush()
        producer.flush()
        return self.app.source("in", mp.KafkaSource(brokers, "in"), Order), mp.KafkaSink(brokers, "out", format="json")


def through_kafka(program: Program) -> None:
    source, sink = program.kafka()
    source.key_by(lambda order: order.user).fold_state("s", Account(), spend).sink("out", sink)


ROWS: dict[str, tuple[Callable[[], None], Callable[[Program], Any]]] = {
    "map": (each, lambda p: p.orders().map(lambda order: order.cents)),
    "filter": (each, lambda p: p.orders().filter(lambda order: order.cents > 5000)),
    "flat_map": (each, lambda p: p.orders().flat_map(lambda order: (order.user, order.item))),
    "reduce_by_key": (sums, lambda p: p.cents().reduce_by_key(add)),
    "group_by_key": (groups, lambda p: p.by_user().group_by_key()),
    "fold_state": (accounts, lambda p: p.by_user().fold_state("s", Account(), spend)),
    "update_state_by_key": (sums, lambda p: p.cents().update_state_by_key("s", lambda cents, total: (total or 0) + sum(cents))),
    "map_with_state": (accounts, lambda p: p.by_user().map_with_state("s", watch)),
    "Map": (groups, lambda p: p.by_user().map_with_collection("s", mp.Map, remember)),
    "window-reduce": (sums, lambda p: p.cents().reduce_by_key_and_window("s", add, 5, 1)),
    "tumbling": (window_sums, lambda p: p.timed_cents().tumbling(600).reduce("s", add).into_stream()),
    "sliding": (window_sums, lambda p: p.timed_cents().sliding(600, 120).reduce("s", add).into_stream()),
    "session": (window_sums, lambda p: p.timed_cents().session(60).reduce("s", add).into_stream()),
    "drop_duplicates": (window_sums, lambda p: p.events().drop_duplicates_within("s", lambda order: order.id, 60).into_stream()),
    "map_with_state-timed": (
        accounts,
        lambda p: p.events().key_by(lambda order: order.user).map_with_state("s", watch).into_stream(),
    ),
    "join_table": (look_ups, lambda p: p.by_user().join_table(p.users())),
    "group_by-sum": (
        sums_of_rows,
        lambda p: p.by_user().to_table("rows").group_by(lambda _, o: (o.item, o.cents)).sum("s").updates(),
    ),
    "from-csv": (read_csv, lambda p: p.app.source("in", mp.FileSource("../csv", existing_files=True, format="csv"), Order)),
    "to-json": (write_json, lambda p: p.orders().sink("out", mp.FileSink("out", format="json"))),
    "to-csv": (write_csv, lambda p: p.orders().sink("out", mp.FileSink("out", format="csv"))),
    "to-parquet": (write_parquet, lambda p: p.orders().sink("out", mp.ParquetSink("out", Order))),
    "to-delta": (write_parquet, lambda p: p.orders().sink("out", mp.DeltaSink("out", Order))),
    "to-postgres": (write_csv, lambda p: p.orders().sink("out", p.postgres())),
    "kafka-fold_state": (accounts, through_kafka),
}


def timed(work: Callable[[], None]) -> float:
    began = time.process_time()
    work()
    return time.process_time() - began


def in_millpond(describe: Callable[[Program], Any], records: int) -> float:
    with ExitStack() as servers:
        app = mp.StreamingContext("wide", directory="pond", graceful_stop_timeout=600)
        if (results := describe(Program(app, servers))) is not None:
            results.count().sink("out", mp.FileSink("out"))

        def run() -> None:
            with app.start() as running:
                while running.progress().records < records and running.is_running():
                    time.sleep(0.1)

        return timed(run)


def main() -> None:
    logging.disable(logging.WARNING)
    # The first conversion imports further modules.
    arrow.array([datetime.now(UTC)])
    sizes, names = [size for size in sys.argv[1:] if size in LOADS], [name for name in sys.argv[1:] if name not in LOADS]
    for size in sizes or LOADS:
        records, users = LOADS[size]
        with tempfile.TemporaryDirectory(dir=".") as home, chdir(home):
            write_input(records, users)
            for name in (name for name in ROWS if name in (names or ROWS)):
                os.mkdir(name)
                with chdir(name):
                    floor, describe = ROWS[name]
                    seconds = in_millpond(describe, records + users * (floor is look_ups)), timed(floor)
                ours, loop = (each * 1e9 / records for each in seconds)
                print(f"python {name:22} {size:5} {ours:7.0f} ns, floor {loop:6.0f} ns, ratio {ours / loop:5.1f}", flush=True)


if __name__ == "__main__":
    main()
