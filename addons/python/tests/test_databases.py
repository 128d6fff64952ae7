"""Mirrors of whole schemas, and of tables with the keys, triggers and types that real ones have."""

import json
import random
import signal
import subprocess
import time
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal

import millpond as mp
import pytest
from conftest import server_of
from test_changes import KILLS, psql, server, shop  # noqa: F401
from test_connectors import create
from test_lake import read
from test_mirrors import context, wait

# ruff: noqa: F811

SCHEMA = """
CREATE TYPE state AS ENUM ('new', 'paid', 'it''s gone');
CREATE DOMAIN cents AS numeric(12, 2) CHECK (VALUE >= 0);
CREATE TABLE stores (id int PRIMARY KEY, boss int, tags text[], edited timestamptz DEFAULT now());
CREATE TABLE staff (id int PRIMARY KEY, store int REFERENCES stores ON DELETE CASCADE, login text UNIQUE, settings jsonb, photo bytea);
ALTER TABLE stores ADD FOREIGN KEY (boss) REFERENCES staff ON DELETE SET NULL;
CREATE TABLE sales (id serial, day date, seller int REFERENCES staff ON DELETE CASCADE, state state, price cents, at timestamp,
    PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
CREATE TABLE old_sales PARTITION OF sales FOR VALUES FROM (MINVALUE) TO ('2026-01-01');
CREATE TABLE new_sales PARTITION OF sales DEFAULT;
CREATE TABLE balances (id int PRIMARY KEY, amount int);
CREATE TABLE reserves (id int PRIMARY KEY, amount int);
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.edited = clock_timestamp(); RETURN NEW; END';
CREATE TRIGGER stamp BEFORE UPDATE ON stores FOR EACH ROW EXECUTE FUNCTION stamp();
"""
TABLES = ["stores", "staff", "sales", "balances", "reserves"]
DOCUMENTS = ["'null'", "'\"dark\"'", "NULL", "jsonb_build_object('share', 1 / 3.0)", "'[1.50, {}]'"]
PROGRAM = """
import sys
import millpond as mp

app = mp.StreamingContext("mirror", directory="pond", batch_interval=0.05, checkpoint_interval=1)
shop = app.tables("shop", mp.PostgresSource(sys.argv[1], schema="public"))
shop.mirror("copy", mp.PostgresSink(sys.argv[2], "public"))
shop.mirror("lake", mp.DeltaSink("lake", commit_interval=0.5, properties={"delta.enableDeletionVectors": "true"}))
app.run()
"""


@pytest.fixture
def target(server, shop):
    name = shop.rpartition("=")[2] + "_copy"
    psql(server, f"CREATE DATABASE {name}")
    return f"{server} dbname={name}"


def rows(connection, *tables):
    return [psql(connection, f"SELECT t::text FROM {table} t ORDER BY 1") for table in tables]


def transaction(dice):
    store, other, person, cents = dice.randrange(5), dice.randrange(5), dice.randrange(12), dice.randrange(100)
    statements = [
        f"INSERT INTO stores VALUES ({store}, NULL, ARRAY['a,b', NULL, '{cents}']) ON CONFLICT (id) DO UPDATE SET tags = excluded.tags",
        f"""INSERT INTO staff SELECT {person}, id, md5(random()::text), {dice.choice(DOCUMENTS)},
            decode(repeat(md5('x'), {cents * 9}), 'hex') FROM stores LIMIT 1 ON CONFLICT (id) DO UPDATE SET settings = excluded.settings""",
        f"UPDATE stores SET boss = (SELECT max(id) FROM staff) WHERE id = {store}",
        f"""INSERT INTO sales (day, seller, state, price, at) SELECT date '2025-12-20' + id * 2, id, (enum_range(NULL::state))[id % 3 + 1],
            {cents} / 8.0, localtimestamp FROM staff""",
        f"UPDATE sales SET day = day + 9 WHERE id % 7 = {store}",
        f"UPDATE staff SET store = (SELECT min(id) FROM stores) WHERE store = {other}; DELETE FROM stores WHERE id = {other}",
    ]
    transfer = f"UPDATE balances SET amount = amount - {cents}; UPDATE reserves SET amount = amount + {cents}"
    return "; ".join([*statements[:2], *dice.sample(statements, 3), transfer])


def test_a_schema_with_cycles_triggers_and_partitions_is_copied_through_kills(shop, target, start, tmp_path):
    dice = random.Random(1)
    psql(shop, SCHEMA + "INSERT INTO balances VALUES (1, 0); INSERT INTO reserves VALUES (1, 0)")
    psql(target, SCHEMA)

    def change():
        psql(shop, transaction(dice))
        assert psql(target, "SELECT b.amount + r.amount FROM balances b, reserves r") in ([], ["0"])

    def in_lake():
        if not all(list(tmp_path.glob(f"lake/{table}/_delta_log/*.json")) for table in TABLES):
            return None
        sales = read(f"delta_scan('{tmp_path}/lake/sales')")
        staff = read(f"delta_scan('{tmp_path}/lake/staff')")
        return sorted(f"{one['id']}|{one['day']}|{one['state']}|{one['price']}" for one in sales), sorted(
            f"{one['id']}|{one['settings'] or ''}|{len(one['photo'])}" for one in staff
        )

    for kill in range(KILLS):
        before, program = rows(target, "reserves"), start(PROGRAM, shop, target)
        program.until("a commit", lambda: change() or kill % 3 == 2 or rows(target, "reserves") != before)  # noqa: B023
        for _ in range(dice.randrange(5, 20)):
            change(), time.sleep(dice.random() / 10)
        assert program.end(signal.SIGKILL) == -signal.SIGKILL, program.said()
    # The last transaction may have deleted all staff.
    psql(shop, "INSERT INTO stores (id) VALUES (9); INSERT INTO staff VALUES (99, 9, 'last', NULL, 'x')")
    psql(shop, "UPDATE stores SET boss = boss; INSERT INTO sales (day, state, price) VALUES ('2026-02-01', 'new', 1)")
    program, expected = start(PROGRAM, shop, target), rows(shop, *TABLES)
    program.until("the copy", lambda: rows(target, *TABLES) == expected or time.sleep(0.2))
    assert program.end() == 0 and all(expected)
    queries = "SELECT id, day, state, price FROM sales", "SELECT id, settings, length(photo) FROM staff"
    assert in_lake() == tuple(sorted(psql(shop, query)) for query in queries)


def test_single_mirrors_with_dicts_copy_the_same_schema(shop, target, tmp_path):
    dice, app = random.Random(2), context(tmp_path)
    psql(shop, SCHEMA), psql(target, SCHEMA)
    changes = app.source("shop", mp.PostgresSource(shop, schema="public"), dict)
    for table in TABLES:
        changes.as_table(table).mirror(f"{table}-copy", mp.PostgresSink(target, table))
    with app.start() as running:
        for _ in range(3):
            for _ in range(8):
                psql(shop, transaction(dice))
            wait(running, "the copy", lambda: rows(target, *TABLES) == rows(shop, *TABLES))


def test_a_lake_takes_a_transaction_that_is_larger_than_its_buffers(shop, target, tmp_path):
    psql(shop, "CREATE TABLE a (id int PRIMARY KEY, version int, note text); CREATE TABLE b (LIKE a INCLUDING ALL)")
    psql(shop, "INSERT INTO a VALUES (0, 0, ''); INSERT INTO b TABLE a")
    app = context(tmp_path, memory_bytes=64 << 20)
    tables = app.tables("shop", mp.PostgresSource(shop, schema="public"))
    tables.mirror("lake", mp.DeltaSink(tmp_path / "lake", commit_interval=3600))
    tables.mirror("copy", mp.PostgresSink(target, "public"))
    fill = "INSERT INTO {} SELECT n, 1, repeat(md5(n::text), 50) FROM generate_series(1, 4000) n;".format
    large = (
        fill("a") + fill("b") + "UPDATE a SET version = 2; DELETE FROM b WHERE id % 3 = 0; UPDATE b SET version = 3 WHERE id < 9"
    )
    summary = "SELECT count(*) || ' ' || sum(version) || ' ' || sum(length(note)) AS text FROM {}".format

    def summaries(connection):
        return [psql(connection, summary(table)) for table in "ab"]

    with app.start() as running:
        for change in ["SELECT 1", large, "ALTER TABLE b ADD extra int; UPDATE b SET extra = 7, version = 4 WHERE id = 1"]:
            psql(shop, change)
            wait(running, change, lambda: summaries(target) == summaries(shop))
    in_lake = {table: f"delta_scan('{tmp_path}/lake/{table}')" for table in "ab"}
    assert [[read(f"({summary(table)})")[0]["text"]] for table in in_lake.values()] == summaries(shop)
    assert read(f"(SELECT id, extra FROM {in_lake['b']} WHERE extra > 0)") == [{"id": 1, "extra": 7}]


def test_iceberg_gets_the_types_of_the_source(shop, tmp_path):
    psql(shop, "CREATE TABLE t (id int PRIMARY KEY, price numeric(6, 2), at timestamptz, days date[], ratio numeric)")
    psql(shop, "INSERT INTO t VALUES (1, 1.5, '2026-03-14 09:30Z', '{2026-01-02}', 0.10), (2, NULL, NULL, NULL, NULL)")
    with server_of("iceberg") as catalog:
        app, url = context(tmp_path), catalog["url"]
        app.tables("shop", mp.PostgresSource(shop, ["t"])).mirror("lake", mp.IcebergSink(url, "shop", commit_interval=0))

        def files():
            answer = json.loads(subprocess.check_output(["curl", "-s", f"{url}/v1/namespaces/shop/tables/t"]))
            snapshots = answer.get("metadata", {}).get("snapshots", [])
            has_rows = any(one["summary"].get("total-records") == "2" for one in snapshots)
            return has_rows and answer["metadata"]["location"].removeprefix("file://")

        with app.start() as running:
            wait(running, "a snapshot", files)
        found = sorted(read(f"read_parquet('{files()}/data/*.parquet')"), key=lambda row: row["id"])
    at = datetime(2026, 3, 14, 9, 30, tzinfo=UTC)
    assert found[0] == {"id": 1, "price": Decimal("1.50"), "at": at, "days": [date(2026, 1, 2)], "ratio": "0.10"}
    assert found[1:] == [dict.fromkeys(found[0]) | {"id": 2}]


@dataclass
class Visit:
    id: int
    at: datetime


def test_a_timestamp_without_a_zone_keeps_its_type_in_delta(shop, tmp_path):
    psql(shop, "CREATE TABLE visits (id int PRIMARY KEY, at timestamp); INSERT INTO visits VALUES (1, '2026-03-14 09:30')")
    app, sink = context(tmp_path), mp.DeltaSink(tmp_path / "visits", Visit, upsert="id", commit_interval=0)
    app.table("visits", mp.PostgresSource(shop, "visits"), Visit).mirror("copy", sink)
    with app.start() as running:
        wait(running, "a file", lambda: list(tmp_path.glob("visits/*.parquet")))
    assert read(f"delta_scan('{tmp_path}/visits')") == [{"id": 1, "at": datetime(2026, 3, 14, 9, 30)}]


def test_a_topic_that_is_not_compacted_must_be_shared(brokers, tmp_path):
    create(brokers, topic := "expiring-users")
    for shared in False, True:
        app = context(tmp_path)
        app.table("users", mp.Channel(), dict).mirror("copy", mp.KafkaSink(brokers, topic), shared=shared)
        if shared:
            app.start().stop()
        else:
            with pytest.raises(mp.ConfigurationError, match="cleanup.policy=compact.*shared=True"):
                app.start()
