"""`make bench ONLY=mirror`: a mirror beside Postgres's own subscriber, the bytes of a commit to Delta, and the memory of a large UPDATE."""

import argparse
import glob
import os
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import Any

# The checks of types run without these packages.
psycopg = import_module("psycopg")
LIMIT_SECONDS = 900
SETTINGS = "wal_level=logical shared_buffers=512MB max_wal_size=8GB wal_retrieve_retry_interval=100ms autovacuum=off"
SCHEMA = """CREATE TABLE customers (id bigint PRIMARY KEY, name text, since date);
    CREATE TABLE orders (id bigint PRIMARY KEY, customer bigint, total numeric(12, 2), placed timestamptz, status text, note text)"""
ORDERS = "INSERT INTO orders SELECT n, n % 9973, n * 0.07, clock_timestamp(), 'new', md5(n::text) FROM generate_series"
# A transaction of ten changes.
MIXED = f"""{ORDERS}(rows + 3 * i - 2, rows + 3 * i) n;
    UPDATE orders SET status = 'paid', total = total + 1 WHERE id = ANY (ARRAY(
        SELECT rows / 5 + 1 + (4 * i + k) * 7919 % (rows * 4 / 5) FROM generate_series(0, 3) k));
    UPDATE customers SET name = name || '.' WHERE id = 1 + i * 7919 % (rows / 10);
    DELETE FROM orders WHERE id IN (2 * i - 1, 2 * i)"""
DIGEST = "SELECT (SELECT sum(hashtext(o::text)) FROM orders o), (SELECT sum(hashtext(c::text)) FROM customers c)"


@contextmanager
def server() -> Iterator[Callable[[str], str]]:
    """Yields a function that creates a database and returns its address."""
    programs, user = max(glob.glob("/usr/lib/postgresql/*/bin")), "postgres" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as data:
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]

        def run(program: str, *arguments: str) -> None:
            subprocess.run([f"{programs}/{program}", *arguments], stdout=subprocess.DEVNULL, check=True, user=user, cwd="/")

        def create(name: str) -> str:
            run("createdb", "-h", "127.0.0.1", "-p", str(port), "-U", "postgres", name)
            return f"postgres://postgres@127.0.0.1:{port}/{name}"

        shutil.chown(data, user or os.geteuid())
        run("initdb", "-D", data, "-A", "trust", "-U", "postgres", "-N")
        options = f"-h 127.0.0.1 -p {port} -k {data} -c " + " -c ".join(SETTINGS.split())
        run("pg_ctl", "-D", data, "-w", "-l", f"{data}/log", "-o", options, "start")
        try:
            yield create
        finally:
            run("pg_ctl", "-D", data, "-w", "-m", "immediate", "stop")


def connect(address: str) -> Any:
    connection = psycopg.connect(address, autocommit=True)
    connection.execute("SET synchronous_commit = off")
    return connection


def until(condition: Callable[[], object], pause: float = 0.02) -> None:
    end = time.monotonic() + LIMIT_SECONDS
    while not condition():
        if time.monotonic() > end:
            raise TimeoutError(f"the mirror has not caught up in {LIMIT_SECONDS} s")
        time.sleep(pause)


def has_order(target: Any, where: str) -> bool:
    return bool(target.execute(f"SELECT 1 FROM orders WHERE {where}").fetchall())


@contextmanager
def millpond(place: str, source: str, target: str, memory_mib: int = 0) -> Iterator[int]:
    """Runs `pipeline` in another process, or the program in MIRROR_PROGRAM, and yields its id."""
    program = [path] if (path := os.environ.get("MIRROR_PROGRAM")) else [sys.executable, __file__, "--pipeline"]
    with subprocess.Popen([*program, place, source, target, str(memory_mib)]) as process:
        try:
            yield process.pid
        finally:
            process.send_signal(signal.SIGTERM)


def pipeline(place: str, source: str, target: str, memory_mib: str) -> None:
    mp = import_module("millpond")
    options: dict[str, Any] = {"memory_bytes": int(memory_mib) << 20} if int(memory_mib) else {}
    if target.startswith("postgres:"):
        sink = mp.PostgresSink(target, "public")
    else:
        sink = mp.DeltaSink(target, properties={"delta.enableDeletionVectors": "true"}, commit_interval=0)
        options["batch_interval"] = 0.01
    app = mp.StreamingContext("mirror", directory=f"{place}/pond", **options)
    app.tables("shop", mp.PostgresSource(source, schema="public")).mirror("copy", sink)
    app.run()


def into_postgres(rows: int, order: list[str], debezium: str | None) -> dict[str, list[float]]:
    """Returns the seconds that each side takes for the first copy, and for changes that were written while it was stopped."""
    with server() as create_source, server() as create_target, tempfile.TemporaryDirectory() as place:
        source, targets = create_source("shop"), {side: create_target(side) for side in order}
        shop, copies = connect(source), {side: connect(address) for side, address in targets.items()}
        for database in [shop, *copies.values()]:
            database.execute(SCHEMA)
        shop.execute(f"INSERT INTO customers SELECT n, md5(n::text), current_date FROM generate_series(1, {rows // 10}) n")
        shop.execute(f"{ORDERS}(1, {rows}) n; CREATE PUBLICATION peers FOR ALL TABLES")
        shop.execute("VACUUM ANALYZE")
        subscriber = copies["subscriber"]
        subscriber.execute(f"CREATE SUBSCRIPTION copy CONNECTION '{source}' PUBLICATION peers WITH (enabled = false)")

        @contextmanager
        def subscription() -> Iterator[None]:
            subscriber.execute("ALTER SUBSCRIPTION copy ENABLE")
            yield
            until(lambda: not subscriber.execute("SELECT FROM pg_subscription_rel WHERE srsubstate <> 'r'").fetchall())
            subscriber.execute("ALTER SUBSCRIPTION copy DISABLE")

        def catch_up(side: str, last_id: int) -> float:
            expected, copy = shop.execute(DIGEST).fetchone(), copies[side]
            for database in (shop, copy):
                database.execute("CHECKPOINT")
            began = time.monotonic()
            with subscription() if side == "subscriber" else millpond(place, source, targets[side]):
                until(lambda: has_order(copy, f"id = {last_id}"))
                while True:
                    # The digest reads all rows, and its time does not count.
                    took = time.monotonic() - began
                    if copy.execute(DIGEST).fetchone() == expected:
                        return took
                    assert took <= LIMIT_SECONDS, f"the copy of the {side} differs"

        times: dict[str, list[float]] = {}
        for changes in (0, rows):
            loop = f"FOR j IN 1..{changes // 10} LOOP i := j; {MIXED}; COMMIT; END LOOP"
            shop.execute(f"DO $$ DECLARE rows bigint := {rows}; i bigint; BEGIN {loop}; END $$")
            for side in order:
                times.setdefault(side, []).append(catch_up(side, rows + changes * 3 // 10))
            if debezium:
                seconds = subprocess.check_output([debezium, source, place, str(changes or rows + rows // 10)])
                times.setdefault("debezium", []).append(float(seconds))
        return times


def compare(options: argparse.Namespace) -> None:
    sides = ["millpond", "subscriber"]
    runs = [into_postgres(options.rows, sides[:: (-1) ** number], options.debezium) for number in range(options.rounds)]
    for at, part in enumerate(["first copy", "mixed changes"]):
        for side in runs[0]:
            ratio = statistics.median(run[side][at] / run["millpond"][at] for run in runs)
            print(f"{part}: {side} takes {ratio:.2f} of Millpond's time,", *(f"{run[side][at]:.1f} s" for run in runs))


class DeltaLog:
    def __init__(self, table: Path) -> None:
        self.table, self.version = table, 0

    def shows(self, status: str) -> bool:
        """Looks for a status in the statistics of the commits that it has not read yet."""
        while (entry := self.table / f"_delta_log/{self.version:020}.json").exists():
            self.version += 1
            if f'\\"{status}\\"' in entry.read_text():
                return True
        return False


def into_delta(rows: int, commits: int) -> None:
    with server() as create, tempfile.TemporaryDirectory() as place:
        source, table = create("shop"), Path(place, "lake/orders")
        shop = connect(source)
        shop.execute(f"SET synchronous_commit = on; {SCHEMA}; {ORDERS}(1, {rows}) n; SELECT setseed(0)")
        shop.execute(f"UPDATE orders SET status = 'the last' WHERE id = {rows}")
        log = DeltaLog(table)

        def change(number: int) -> None:
            ids = f"ARRAY(SELECT 1 + floor(random() * {rows})::bigint FROM generate_series(1, 10))"
            shop.execute(f"UPDATE orders SET status = 'z{number:06}' WHERE id = ANY ({ids})")
            until(lambda: log.shows(f"z{number:06}"), 0.002)

        def size(pattern: str) -> int:
            return sum(path.stat().st_size for path in table.glob(pattern))

        with millpond(place, source, f"{place}/lake"):
            until(lambda: log.shows("the last"))
            patterns, began = ["*.parquet", "**/*.bin", "_delta_log/*"], time.monotonic()
            before = [size(pattern) for pattern in patterns]
            for number in range(commits):
                change(number)
            took = (time.monotonic() - began) / commits
        data, vectors, entries = ((size(pattern) - old) / commits / 1024 for pattern, old in zip(patterns, before, strict=True))
        print(
            f"{rows} rows, {before[0] >> 20} MiB: {data + vectors + entries:.0f} KiB and {took * 1000:.0f} ms for each commit",
            end=" ",
        )
        print(f"({data:.0f} KiB of data, {vectors:.0f} of vectors, {entries:.0f} of log)")


def large_update(memory_mib: int, into: str) -> None:
    with server() as create, tempfile.TemporaryDirectory() as place:
        source, target, rows = create("shop"), create("copy"), 10 * 1024 * memory_mib
        shop, copy, log = connect(source), connect(target), DeltaLog(Path(place, "lake/orders"))
        copy.execute(SCHEMA)
        shop.execute(f"{SCHEMA}; {ORDERS}(1, 1) n")
        with millpond(place, source, target if into == "Postgres" else f"{place}/lake", memory_mib) as process:

            def peak_mib_at(status: str) -> int:
                until(lambda: has_order(copy, f"id = 1 AND status = '{status}'") or log.shows(status))
                return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process}/status").read_text())[0]) // 1024

            idle = peak_mib_at("new")
            shop.execute(f"{ORDERS}(2, {rows}) n; UPDATE orders SET status = 'open' WHERE id = 1")
            inserted = peak_mib_at("open") - idle
            shop.execute("UPDATE orders SET status = 'paid', note = repeat(note, 32)")
            began = time.monotonic()
            updated, took = peak_mib_at("paid") - idle, time.monotonic() - began
            assert not has_order(copy, "status <> 'paid'"), "a reader has seen a part of the transaction"
        print(f"into {into}, an UPDATE of {10 * memory_mib} MiB takes {took:.0f} s and {updated} of {memory_mib} MiB", end=" ")
        print(f"({inserted} MiB for the INSERT before it)")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", choices=["postgres", "delta", "memory"], help="default: all")
    parser.add_argument("--rows", type=int, default=1_000_000, help="of the first copy into Postgres, and the number of changes")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--debezium", help="benches/debezium/run adds Debezium's engine, which only counts the records")
    parser.add_argument("--delta-rows", type=int, nargs="+", default=[200_000, 2_000_000])
    parser.add_argument("--commits", type=int, default=4000, help="each changes ten rows")
    parser.add_argument("--memory", type=int, default=128, help="in MiB")
    parser.add_argument("--into", nargs="+", choices=["Postgres", "Delta"], default=["Postgres", "Delta"], help="for `memory`")
    options = parser.parse_args()
    parts = options.parts or ["postgres", "delta", "memory"]
    if "postgres" in parts:
        compare(options)
    for rows in options.delta_rows if "delta" in parts else []:
        into_delta(rows, options.commits)
    for into in options.into if "memory" in parts else []:
        large_update(options.memory, into)


if sys.argv[1:2] == ["--pipeline"]:
    pipeline(*sys.argv[2:])
else:
    main()
