"""Tables from and into real servers: mirrors, and joins by time through downtime, kills and a rescale."""

import json
import random
import signal
import time
from dataclasses import dataclass
from decimal import Decimal

import millpond as mp
import pytest
from confluent_kafka import Producer
from conftest import BUILT, LIMIT_SECONDS, incidents, put, until
from test_changes import KILLS, psql, server, shop  # noqa: F401
from test_connectors import Reader, create
from test_lake import read
from test_table_lives import NOON, STEPS, chained, drawn_sales, nested, queried, turnover

# ruff: noqa: F811


def context(directory, name="mirrors", **options):
    options = {"batch_interval": 0.1, "task_attempts": 1, "graceful_stop_timeout": LIMIT_SECONDS} | options
    return mp.StreamingContext(name, directory=directory / name, **options)


def wait(running, what, look):
    return until(what, lambda: running.await_termination(0.05) or look())


def kept(stream):
    records = []
    stream.for_each_batch(lambda batch, _: records.extend(batch))
    return records


@dataclass
class Login:
    login: str


@pytest.mark.parametrize("way", ["mirror", "updates"])
def test_postgres_gets_deletions_new_keys_unique_values_that_change_hands_and_a_truncation(way, shop, tmp_path):
    psql(
        shop, "CREATE TABLE users (id int PRIMARY KEY, login text NOT NULL UNIQUE); CREATE TABLE copy (LIKE users INCLUDING ALL)"
    )
    rename = "UPDATE users SET login = '{1}' WHERE id = {0};".format
    for change in [
        "INSERT INTO users SELECT n, 'user ' || n FROM generate_series(1, 9) n",
        "DELETE FROM users WHERE id = 9; UPDATE users SET id = 0 WHERE id = 8;" + rename(2, "new") + rename(1, "user 2"),
        rename(3, "aside") + rename(4, "user 3") + rename(3, "user 4"),
        "TRUNCATE users; INSERT INTO users VALUES (5, 'user 6')",
    ]:
        psql(shop, change)
        app, users = context(tmp_path), mp.PostgresSource(shop, "users")
        if way == "mirror":
            app.table("users", users, dict).mirror("out", mp.PostgresSink(shop, "copy"))
        else:
            app.table("users", users, Login).updates().sink("out", mp.PostgresSink(shop, "copy", upsert="id"))
        with app.start() as running:
            wait(running, change, lambda: psql(shop, "TABLE copy ORDER BY id") == psql(shop, "TABLE users ORDER BY id"))


def test_a_swap_deletes_no_row_that_others_refer_to(shop, tmp_path):
    psql(
        shop,
        """CREATE TABLE users (id int PRIMARY KEY, login text UNIQUE); INSERT INTO users VALUES (1, 'a'), (2, 'b');
        CREATE TABLE notes (id int REFERENCES users ON DELETE CASCADE); INSERT INTO notes VALUES (1)""",
    )
    app, batches = context(tmp_path, recovery_attempts=0), mp.Channel()
    app.source("in", batches).flat_map(iter).to_table("rows").mirror("out", mp.PostgresSink(shop, "users"), shared=True)
    with app.start():
        batches.push_blocking([(1, "b"), (2, "a")])
    assert (psql(shop, "TABLE notes"), psql(shop, "TABLE users ORDER BY id")) == (["1"], ["1|b", "2|a"])


def test_an_upsert_that_deletes_keeps_the_order_of_a_key(shop, tmp_path):
    psql(shop, "CREATE TABLE stock (shop text, item int, count int NOT NULL, PRIMARY KEY (shop, item))")
    app, batches = context(tmp_path), mp.Channel()
    app.source("in", batches).flat_map(iter).sink("out", mp.PostgresSink(shop, "stock", upsert=["item", "shop"], deletes=True))
    with app.start():
        batches.push_blocking([(("a", 1), 1), (("a", 2), 2), (("a", 1), None), (("a", 2), None), (("a", 2), 3)])
    assert psql(shop, "TABLE stock") == ["a|2|3"]


@pytest.mark.parametrize("row", [(1, {"login": "a"}), (("a", mp.Window(0, 1)), {})])
@pytest.mark.parametrize("kind", ["postgres", "delta"])
def test_a_copy_with_another_key_than_its_table_is_refused(kind, row, shop, tmp_path):
    psql(shop, "CREATE TABLE copy (login text PRIMARY KEY, start_ms bigint, end_ms bigint)")
    sink = mp.PostgresSink(shop, "copy") if kind == "postgres" else mp.DeltaSink(tmp_path / "copy", Login, upsert="login")
    app, rows = context(tmp_path, recovery_attempts=0), mp.Channel()
    app.source("in", rows).to_table("rows").mirror("out", sink)
    with pytest.raises(mp.Error, match="key_by"), app.start():
        rows.push_blocking(row)


def test_a_copy_loses_a_field_with_its_row_and_a_removal_needs_only_the_key(shop, tmp_path):
    psql(shop, "CREATE TABLE copy (id numeric PRIMARY KEY, note text, old text)")
    key = Decimal("1.50")
    for changes in [(key, {"id": key, "note": "a"}), (2, {"old": "b"})], [(key, {"id": key}), (2, None)]:
        app, rows = context(tmp_path), mp.Channel()
        app.source("in", rows).flat_map(iter).to_table("rows").mirror("out", mp.PostgresSink(shop, "copy"))
        with app.start():
            rows.push_blocking(changes)
        psql(shop, "ALTER TABLE copy DROP IF EXISTS old")
    assert psql(shop, "TABLE copy") == ["1.50|"]


def test_delta_has_the_current_sums(tmp_path):
    for changes, right in [
        ([(1, ("north", 1)), (2, ("south", 2)), (3, ("west", 3))], {"north": 1, "south": 2, "west": 3}),
        ([(2, ("north", Decimal("0.5")))], {"north": Decimal("1.5"), "west": 3}),
    ]:
        app, orders = context(tmp_path), mp.Channel()
        sums = app.table("orders", orders, tuple).group_by(lambda _, row: row).sum("sums")
        sums.mirror("out", mp.DeltaSink(tmp_path / "sums", {"shop": str, "total": Decimal}, upsert="shop"))
        with app.start():
            for change in changes:
                orders.push_blocking(change)
        assert sorted(tuple(row.values()) for row in read(f"delta_scan('{tmp_path}/sums')")) == sorted(right.items())


def test_a_source_copies_its_joined_table_first(shop, tmp_path):
    psql(
        shop,
        """CREATE TABLE prices (id int PRIMARY KEY); INSERT INTO prices VALUES (1);
        CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders SELECT generate_series(1, 600)""",
    )
    app = context(tmp_path)
    changes = app.source("shop", mp.PostgresSource(shop, ["orders", "prices"], copy_range_rows=10))
    orders = changes.filter(lambda one: one.table == "orders" and one.row).key_by(lambda _: 1)
    joined = kept(orders.left_join_table(changes.as_table("prices")).map(lambda pair: pair[1][1]))
    with app.start() as running:
        wait(running, "the orders", lambda: len(joined) == 600)
    assert joined == [{"id": 1}] * 600


def test_the_gallery_has_the_same_turnover_live_after_downtime_and_after_kills(shop, start):
    dice, lives = random.Random(1), ["live", "down", "killed"]
    psql(
        shop,
        """CREATE TABLE prices (item bigint PRIMARY KEY, cents bigint); INSERT INTO prices VALUES (0, 100), (1, 200);
        CREATE TABLE orders (id serial PRIMARY KEY, region text, item bigint REFERENCES prices, pieces bigint, paid bigint)""",
    )

    def run(life):
        return start(BUILT / "hourly_turnover", shop, life)

    def sell():
        psql(
            shop, f"INSERT INTO orders (region, item, pieces, paid) SELECT '{dice.choice('NS')}', item, 2, 2 * cents FROM prices"
        )
        psql(shop, f"SELECT pg_sleep(0.002); UPDATE prices SET cents = {dice.randrange(1000)} WHERE item = {dice.randrange(2)}")

    def is_right(life):
        return psql(shop, f"SELECT region, sum(cents) FROM {life} WHERE region <> '' GROUP BY 1 ORDER BY 1") == psql(
            shop, "SELECT region, sum(paid) FROM orders WHERE region <> '' GROUP BY 1 ORDER BY 1"
        )

    for life in lives:
        psql(
            shop,
            f"CREATE TABLE {life} (region text, start_ms int8, end_ms int8, cents int8, PRIMARY KEY (region, start_ms, end_ms))",
        )
    programs = {life: run(life) for life in lives}
    # The service counts the orders after its copy, and these show when that is.
    for life, program in programs.items():
        probe = (
            f"INSERT INTO orders (region, item, pieces) VALUES ('', 0, 0); DO 'BEGIN PERFORM pg_sleep(0.2); END'; TABLE {life}"
        )
        program.until("its first row", lambda probe=probe: psql(shop, probe))
    assert programs["down"].end() == 0
    for _ in range(KILLS):
        for _ in range(dice.randrange(1, 12)):
            sell(), time.sleep(dice.random() / 4)
        assert programs["killed"].end(signal.SIGKILL) == -signal.SIGKILL, programs["killed"].said()
        programs["killed"] = run("killed")
    programs["down"] = run("down")
    for life, program in programs.items():
        program.until(f"the turnover of {life}", lambda life=life: is_right(life))
    live, down, killed = (psql(shop, f"SELECT * FROM {life} WHERE region <> '' ORDER BY 1, 2") for life in lives)
    assert live == down == killed != []


def send(brokers, topic, records, **options):
    """Records are (timestamp, key, value)."""
    producer = Producer({"bootstrap.servers": brokers, "enable.idempotence": True})
    for at, key, value in records:
        producer.produce(topic, None if value is None else json.dumps(value), key, timestamp=at, **options)
    assert producer.flush(60) == 0


def mirrored(reader):
    return {json.loads(key): json.loads(row) for key, row in dict(reader.read()).items() if row is not None}


def test_a_cluster_joins_by_time_and_aggregates_through_a_rescale_and_fills_a_new_mirror(brokers, tmp_path):
    create(brokers, "asof-prices", "asof-sales", settings={"retention.ms": "-1"})
    create(brokers, "asof-out", "asof-added", "asof-last", settings={"cleanup.policy": "compact"})
    (versions, sales, sql, tables), steps = drawn_sales(random.Random(1), NOON), [STEPS[8]]
    clusters = {n: mp.Cluster(brokers, checkpoints=str(tmp_path / f"store-{n}"), tasks=n, only=range(n)) for n in (2, 4)}
    readers = {name: Reader(brokers, f"asof-{name}") for name in ("out", "added", "last")}
    send(brokers, "asof-prices", versions)
    for count, (tasks, new) in enumerate([(2, slice(0, 20)), (2, slice(20, 20)), (4, slice(20, 40))], 1):
        sinks = list(readers)[:count]
        send(brokers, "asof-sales", [(sale[0], sale[1], sale) for sale in sales[new]])
        app = context(tmp_path, f"asof-{tasks}", cluster=clusters[tasks], partitions=1, batch_interval=0.5)
        if tasks == 4:
            app.rescale_from("asof-2", clusters[2])
        table = app.table("prices", mp.KafkaSource(brokers, "asof-prices"), int).versioned(1)
        events = app.source("sales", mp.KafkaSource(brokers, "asof-sales"), tuple[int, str, int])
        events = events.event_time("time", lambda sale: sale[0], out_of_orderness=1, in_silence="stand_still")
        results = chained(turnover(events.map(lambda sale: sale[1:]), table), steps)
        for sink in sinks:
            results.mirror(sink, mp.KafkaSink(brokers, f"asof-{sink}"))
        right = dict(queried(nested(sql, steps), **tables | {"sales": (tables["sales"][0], sales[: new.stop])}))
        with app.start() as running:
            wait(running, f"the rows of {tasks} tasks", lambda: all(mirrored(readers[sink]) == right for sink in sinks))  # noqa: B023
            assert incidents(running) == []
    for reader in readers.values():
        reader.consumer.close()


def test_a_key_that_two_rows_claim_is_counted_and_keeps_its_first_owner(brokers, tmp_path):
    create(brokers, "desks-in")
    create(brokers, "desks-out", settings={"cleanup.policy": "compact"})
    cluster, reader = (
        mp.Cluster(brokers, checkpoints=str(tmp_path / "store"), tasks=2, only=range(2)),
        Reader(brokers, "desks-out"),
    )
    app = context(tmp_path, "desks", cluster=cluster, partitions=1)
    users = app.table("users", mp.KafkaSource(brokers, "desks-in"), str)
    users.key_by("desks", lambda *_: 7).mirror("out", mp.KafkaSink(brokers, "desks-out", format="json"))
    with app.start() as running:
        send(brokers, "desks-in", [(0, "a", "Ada")])
        wait(running, "the first owner", lambda: reader.read())
        send(brokers, "desks-in", [(0, "b", "Brook")])
        assert [kind for kind, *_ in wait(running, "the incident", lambda: incidents(running))] == ["contested_key"]
        send(brokers, "desks-in", [(0, "a", None)])
        wait(running, "the second owner", lambda: len(reader.read()) == 2)
    assert [b"Ada" in row for _, row in reader.read()] == [True, False]
    reader.consumer.close()


def test_timestamps_decide_between_partitions_also_for_a_tombstone(brokers, tmp_path):
    create(brokers, "grown", settings={"retention.ms": "-1"})
    for partition, records in enumerate([[(9, "a", 2), (9, "b", None), (9, "c", 1), (8, "c", 2)], [(5, "a", 1), (5, "b", 1)]]):
        send(brokers, "grown", [*records, (10 + partition, "end", partition)], partition=partition)
        app = context(tmp_path)
        updates = kept(app.table("rows", mp.KafkaSource(brokers, "grown"), int).updates())
        with app.start() as running:
            wait(running, "the end", lambda: ("end", partition) in updates)  # noqa: B023
        assert dict(updates) == [{"a": 2, "c": 2, "end": 0}, {"end": 1}][partition]


def test_align_sources_orders_a_logged_table_and_lets_a_lone_partition_catch_up(brokers, tmp_path):
    create(brokers, "aligned-prices", "aligned-sales", partitions=1, settings={"retention.ms": "-1"})
    send(brokers, "aligned-prices", [(NOON + 10_000 * n, "tea", n) for n in range(4)])
    send(brokers, "aligned-sales", [(NOON + 10_000 * n + 5000, "tea", min(n, 3)) for n in range(2000)])
    app, sizes = context(tmp_path, align_sources=1), []
    table = app.table("prices", mp.KafkaSource(brokers, "aligned-prices"), int).without_waiting()
    sales = app.source("sales", mp.KafkaSource(brokers, "aligned-sales"), int).key_by(lambda _: "tea")
    sales.for_each_batch(lambda batch, _: sizes.append(len(batch)))
    joined = kept(sales.left_join_table(table))
    with app.start() as running:
        wait(running, "the sales", lambda: len(joined) == 2000)
    assert all(then == found for _, (then, found) in joined) and max(sizes) > 10


def test_a_quiet_table_of_files_lets_records_pass(tmp_path):
    put(tmp_path / "prices", "first", "tea 7\n")
    app, sales = context(tmp_path), mp.Channel()
    rows = app.source("prices", mp.FileSource(tmp_path / "prices", existing_files=True)).map(lambda line: tuple(line.split()))
    events = app.source("sales", sales).event_time("time", int, out_of_orderness=0, in_silence="stand_still")
    joined = kept(events.key_by(lambda _: "tea").join_table(rows.to_table("rows").versioned(0, valid_from=int)).into_stream())
    with app.start() as running:
        sales.push_blocking(at := int(time.time() * 1000) + 500)
        assert wait(running, "the sale", lambda: joined) == [("tea", (at, "7"))]
