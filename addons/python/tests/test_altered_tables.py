"""Tables that another program alters while a source reads them or a sink writes them."""

import json
import urllib.request
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from uuid import uuid4

import millpond as mp
import pytest
from conftest import until
from test_changes import psql, server  # noqa: F401
from test_lake import read
from test_mirrors import wait
from test_registries import application
from test_sinks_agree import catalog  # noqa: F401

# ruff: noqa: F811

NOON = datetime(2026, 1, 1, 12, 30)
SINKS = "appended", "upserted", "mirrored"


@pytest.fixture
def shop(server):
    """An empty schema, which is much cheaper than a database."""
    psql(server, "DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    return server


def around_alter(shop, directory, columns, first, alter, second, sinks=SINKS):
    """Returns the second row in the table of each sink. In `alter`, the table is `@`."""
    psql(shop, "".join(f"CREATE TABLE {name} (id int PRIMARY KEY, {columns});" for name in sinks))
    app, channel = application(directory), mp.Channel()
    rows = app.source("in", channel)
    for name in sinks:
        sink = mp.PostgresSink(shop, name, **({"upsert": "id"} if name == "upserted" else {}))
        rows.to_table("rows").mirror(name, sink) if name == "mirrored" else rows.sink(name, sink)
    with app.start() as running:
        channel.push_blocking((1, first))
        wait(running, "the first row", lambda: psql(shop, f"TABLE {sinks[0]}"))
        psql(shop, ";".join(alter.replace("@", name) for name in sinks))
        channel.push_blocking((2, second))
        return wait(
            running,
            "the second row",
            lambda: psql(shop, " UNION ALL ".join(f"SELECT * FROM {name} WHERE id = 2" for name in sinks)),
        )


RETYPE = "ALTER TABLE @ ALTER v TYPE "
FOLLOWED = {
    "scale": ("v numeric(10, 2)", 1, RETYPE + "numeric(12, 4)", Decimal("1.2345"), "1.2345"),
    "no rewrite": ("v numeric(10, 2)", 1, RETYPE + "numeric", Decimal("1.2345"), "1.2345"),
    "date": ("v date", NOON.date(), RETYPE + "timestamp", NOON, "2026-01-01 12:30:00"),
    "real": ("v real", 1, RETYPE + "float8", 16777217.5, "16777217.5"),
    "text": ("v int", 1, RETYPE + "text", "007", "007"),
    "bytes": ("v bytea", [1], RETYPE + "text[] USING NULL", [1, 2], "{1,2}"),
    "json": ("v int[]", [1], RETYPE + "jsonb USING to_jsonb(v)", [], "[]"),
    "added": ("v int", {"v": 1}, "ALTER TABLE @ ADD w text", {"v": 2, "w": "new"}, "2|new"),
    "dropped": ("u int, v int", {"v": 1}, "ALTER TABLE @ DROP u", {"v": 2}, "2"),
    "default": ("v int, w int DEFAULT 1", {"v": 1}, "ALTER TABLE @ ALTER w SET DEFAULT 7", {"v": 2}, "2|7"),
    "renamed": ("v int", {"v": 1}, "ALTER TABLE @ RENAME v TO old; ALTER TABLE @ ADD v text", {"v": "007"}, "|007"),
    "replaced": (
        "v int",
        {"v": 1},
        "ALTER TABLE @ RENAME TO old_@; CREATE TABLE @ (id int PRIMARY KEY, v text)",
        {"v": "007"},
        "007",
    ),
}


@pytest.mark.parametrize("case", FOLLOWED)
def test_postgres_gets_the_given_value_after_an_alter(case, shop, tmp_path):
    *life, wanted = FOLLOWED[case]
    assert around_alter(shop, tmp_path, *life) == [f"2|{wanted}"] * 3


@pytest.mark.parametrize("sink", SINKS[:2])
def test_a_column_that_loses_its_zone_gets_utc(sink, shop, tmp_path):
    row = around_alter(shop, tmp_path, "v timestamptz", f"{NOON}+02:00", RETYPE + "timestamp", f"{NOON}+02:00", [sink])
    assert row == ["2|2026-01-01 10:30:00"]


@pytest.mark.parametrize("sink", SINKS[:2])
def test_the_parts_of_a_tuple_do_not_slip_into_other_columns(sink, shop, tmp_path):
    try:
        row = around_alter(
            shop, tmp_path, "net int, tax int", (100, 19), "ALTER TABLE @ DROP net, ADD net bigint", (100, 19), [sink]
        )
        assert row == ["2|19|100"]
    except mp.Error as error:
        assert "column" in str(error) and psql(shop, f"SELECT id FROM {sink}") == ["1"]


@pytest.mark.parametrize(
    ("old", "new", "text", "wanted", "is_live"),
    [
        ("timestamp", "timestamptz", NOON, NOON.replace(tzinfo=UTC), True),
        ("timestamptz", "timestamp", NOON, NOON, False),
        ("int", "oid", -1, 2**32 - 1, False),
    ],
)
def test_a_source_copies_again_after_a_new_type_that_rewrites_no_file(old, new, text, wanted, is_live, shop, tmp_path):
    table = f"visits_{new}"
    psql(
        shop,
        f"SET timezone = 'UTC'; CREATE TABLE {table} (id int PRIMARY KEY, v {old}); INSERT INTO {table} VALUES (1, '{text}')",
    )
    alter, rows = (
        f"SET timezone = 'UTC'; ALTER TABLE {table} ALTER v TYPE {new}; INSERT INTO {table} SELECT 2, v FROM {table}",
        {},
    )

    def start():
        app = application(tmp_path, "visits")
        updates = app.table("in", mp.PostgresSource(shop, table), dict).updates()
        updates.for_each_batch(lambda batch, _: rows.update((key, row and row["v"]) for key, row in batch))
        return app.start()

    with start() as running:
        wait(running, "the copy", lambda: rows)
        if is_live:
            psql(shop, alter)
            wait(running, "the new type in all rows", lambda: rows == {1: wanted, 2: wanted})
            return
    psql(shop, alter)
    with start() as running:
        wait(running, "the new type in all rows", lambda: rows == {1: wanted, 2: wanted})


@pytest.mark.parametrize("alter", ["DROP tax, ADD discount int", "DROP tax", "ALTER made SET GENERATED BY DEFAULT"])
def test_a_tuple_fills_no_column_that_has_taken_the_place_of_another(alter, shop, tmp_path):
    columns = "made int GENERATED ALWAYS AS IDENTITY, net int, tax int" + (", other int" if alter == "DROP tax" else "")
    with pytest.raises(mp.ConfigurationError, match="columns"):
        around_alter(shop, tmp_path, columns, (100, 19), f"ALTER TABLE @ {alter}", (100, 19), ["appended"])
    assert psql(shop, "SELECT id FROM appended") == ["1"]


@pytest.mark.parametrize(
    ("alter", "is_mirror"),
    [
        ("DROP tax, ADD discount int", False),
        ("ALTER made SET GENERATED BY DEFAULT", False),
        ("DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (net)", True),
    ],
)
def test_columns_that_shift_in_a_downtime_need_a_confirmation(alter, is_mirror, shop, tmp_path):
    psql(shop, "CREATE TABLE t (id int PRIMARY KEY, gone int, made int GENERATED ALWAYS AS IDENTITY, net int, tax int)")
    psql(shop, "ALTER TABLE t DROP gone")

    def life(*keys, accepts=False):
        app, channel = application(tmp_path, "shifted"), mp.Channel()
        rows, sink = app.source("in", channel), mp.PostgresSink(shop, "t")
        rows.to_table("rows").mirror("out", sink) if is_mirror else rows.sink("out", sink)
        if accepts:
            app.accept_changed_program()
        with app.start():
            for key in keys:
                channel.push_blocking((key, (100 * key, 19)))

    life(1)
    psql(shop, f"ALTER TABLE t {alter}")
    life()
    with pytest.raises(mp.ConfigurationError, match=r"would get the values of another.*accept_changed_program"):
        life(2)
    assert psql(shop, "SELECT id FROM t") == ["1"]
    life(accepts=True)
    life(3)
    assert psql(shop, "SELECT count(*) FROM t") == ["3"]


def test_a_mirror_of_named_fields_can_lose_a_column_before_its_key(shop, tmp_path):
    psql(shop, "CREATE TABLE t (legacy int, name text, id int PRIMARY KEY)")
    app, channel = application(tmp_path), mp.Channel()
    app.source("in", channel).to_table("rows").mirror("out", mp.PostgresSink(shop, "t"))
    for key in 1, 2:
        with app.start():
            channel.push_blocking((key, {"name": "a"}))
        psql(shop, "ALTER TABLE t DROP IF EXISTS legacy")
    assert psql(shop, "TABLE t ORDER BY id") == ["a|1", "a|2"]


def await_row(shop, directory, table, wanted):
    app, rows = application(directory, table), {}
    app.table("in", mp.PostgresSource(shop, table), dict).updates().for_each_batch(lambda batch, _: rows.update(batch))
    with app.start() as running:
        wait(running, "the row", lambda: rows.get(wanted["id"]) == wanted)


def test_a_source_finds_the_values_of_a_new_column_after_a_vacuum(shop, tmp_path):
    psql(shop, "CREATE TABLE vacuumed (id int PRIMARY KEY, v text); INSERT INTO vacuumed VALUES (1, 'a')")
    await_row(shop, tmp_path, "vacuumed", {"id": 1, "v": "a"})
    psql(shop, "ALTER TABLE vacuumed ADD w int DEFAULT 3; ALTER TABLE vacuumed ALTER w DROP DEFAULT")
    psql(shop, "VACUUM FULL vacuumed")
    await_row(shop, tmp_path, "vacuumed", {"id": 1, "v": "a", "w": 3})


@pytest.mark.parametrize(
    ("table", "alter", "undo"),
    [
        ("retyped", "ALTER v TYPE oid", "ALTER v TYPE int"),
        ("renamed", "RENAME v TO w", "RENAME w TO v"),
        ("widened", "ADD w int DEFAULT 3", "DROP w"),
    ],
)
def test_a_source_copies_again_after_a_migration_that_was_undone_in_its_downtime(table, alter, undo, shop, tmp_path):
    psql(shop, f"CREATE TABLE {table} (id int PRIMARY KEY, v int); INSERT INTO {table} VALUES (1, -1)")
    await_row(shop, tmp_path, table, {"id": 1, "v": -1})
    for sql in f"ALTER TABLE {table} {alter}", f"INSERT INTO {table} VALUES (2, -1)", f"ALTER TABLE {table} {undo}":
        psql(shop, sql)
    await_row(shop, tmp_path, table, {"id": 2, "v": -1})


SWAP = "ALTER TABLE @ RENAME a TO c; ALTER TABLE @ RENAME b TO a; ALTER TABLE @ RENAME c TO b"
MIGRATIONS = {
    "redone": (["ALTER TABLE @ ADD w int", "UPDATE @ SET w = 5", "ALTER TABLE @ DROP w, ADD w int"], {"w": None}),
    "amended": (["ALTER TABLE @ ADD w int", "UPDATE @ SET w = -1", "ALTER TABLE @ ALTER w TYPE oid"], {"w": 2**32 - 1}),
    "swapped": ([SWAP, "UPDATE @ SET a = 7", SWAP], {"b": 7}),
}


@pytest.mark.parametrize("table", MIGRATIONS)
def test_a_source_follows_a_chain_of_migrations_in_its_downtime(table, shop, tmp_path):
    (steps, changes), row = MIGRATIONS[table], {"id": 1, "a": 2, "b": 3}
    psql(shop, f"CREATE TABLE {table} (id int PRIMARY KEY, a int, b int); INSERT INTO {table} VALUES (1, 2, 3)")
    await_row(shop, tmp_path, table, row)
    for sql in steps:
        psql(shop, sql.replace("@", table))
    await_row(shop, tmp_path, table, row | changes)


class Delta:
    def __init__(self, directory):
        self.path = directory / "table"

    def sink(self, columns, **options):
        return mp.DeltaSink(self.path, columns, commit_interval=0.05, **options)

    def actions(self, kind):
        lines = [line for file in sorted(self.path.glob("_delta_log/*.json")) for line in file.read_text().splitlines()]
        return [action[kind] for action in map(json.loads, lines) if kind in action]

    def count(self):
        return len(self.actions("add"))

    def values(self):
        return [row["v"] for row in read(f"delta_scan('{self.path}') WHERE v IS NOT NULL ORDER BY id")]

    def replace_column(self, of, name="v"):
        """Overwrites the table, as Spark's `overwriteSchema` does."""
        table = self.actions("metaData")[-1]
        schema = json.loads(table["schemaString"])
        schema["fields"][1] |= {"type": of, "name": name, "nullable": True}
        actions = [{"metaData": table | {"schemaString": json.dumps(schema)}}]
        actions += [{"remove": {"path": file["path"], "dataChange": True}} for file in self.actions("add")]
        (aside := self.path / "aside").write_text("\n".join(map(json.dumps, actions)))
        version = len(list(self.path.glob("_delta_log/*.json")))
        (self.path / f"_delta_log/{version:020}.json").hardlink_to(aside)


class Iceberg:
    def __init__(self, catalog):
        self.catalog, self.name = catalog, "altered_" + uuid4().hex[:8]

    def sink(self, columns, **options):
        return mp.IcebergSink(self.catalog, f"shop.{self.name}", columns, commit_interval=0.05, **options)

    def table(self, *updates):
        body = json.dumps({"requirements": [], "updates": updates}).encode() if updates else None
        request = urllib.request.Request(
            f"{self.catalog}/v1/namespaces/shop/tables/{self.name}", body, {"content-type": "application/json"}
        )
        with urllib.request.urlopen(request) as answer:
            return json.load(answer)["metadata"]

    def count(self):
        return sum(int(one["summary"].get("added-records", 0)) for one in self.table().get("snapshots", []))

    def values(self):
        """Finds the column by its id, as readers of Iceberg do."""
        table = self.table()
        column = table["schemas"][-1]["fields"][1]["id"]
        found = read(f"parquet_schema('{table['location']}/**/*.parquet') WHERE field_id = {column}")
        rows = [row for one in found for row in read(f"'{one['file_name']}'")]
        return [row["v"] for row in sorted(rows, key=lambda row: row["id"])]

    def replace_column(self, of):
        """Drops the column, and adds one with the same name."""
        schema = self.table()["schemas"][-1] | {"schema-id": 1}
        schema["fields"][1] |= {"id": 3, "type": of, "required": False}
        self.table(
            {"action": "add-schema", "schema": schema, "last-column-id": 3}, {"action": "set-current-schema", "schema-id": -1}
        )


@pytest.fixture(params=["delta", "iceberg"])
def lake(request, tmp_path):
    return Delta(tmp_path) if request.param == "delta" else Iceberg(request.getfixturevalue("catalog"))


def writing(directory, sink):
    app, channel = application(directory, "lake", recovery_attempts=0), mp.Channel()
    app.source("in", channel).sink("out", sink)
    return app, channel


def test_an_existing_decimal_column_needs_its_type_and_rounds_to_its_scale(lake, tmp_path):
    def write(key, price, **options):
        app, channel = writing(tmp_path, lake.sink({"id": int, "v": Decimal}, **options))
        with app.start():
            channel.push_blocking((key, Decimal(price)))

    cents = {"v": "decimal(10, 2)"}
    write(1, "19.990", column_types=cents)
    with pytest.raises(mp.ConfigurationError, match="column_types"):
        write(2, "19.999")
    write(3, "5.9381", column_types=cents)
    assert lake.values() == [Decimal("19.99"), Decimal("5.94")]


@pytest.mark.parametrize(("new", "wanted"), [("decimal(10,2)", [Decimal("1.25")]), ("decimal(10,1)", [])])
def test_a_replaced_column_of_a_lake_gets_the_given_value_or_the_rows_wait(new, wanted, lake, tmp_path, caplog):
    app, channel = writing(tmp_path, lake.sink({"id": int, "v": Decimal}, column_types={"v": "decimal(10, 2)"}))
    with app.start() as running:
        channel.push_blocking((1, Decimal("1.25")))
        wait(running, "the first commit", lake.count)
        lake.replace_column(new)
        channel.push_blocking((2, Decimal("1.25")))
    assert lake.values() == wanted
    until("the warning", lambda: wanted or "the table was changed" in caplog.text)


@pytest.mark.parametrize("is_live", [False, True])
def test_delta_gets_a_dropped_column_again_only_if_that_is_confirmed(is_live, tmp_path):
    lake = Delta(tmp_path)
    app, channel = writing(tmp_path, lake.sink({"id": int, "v": int}))
    # Whether the stop reports the refusal depends on when the rows are shipped.
    with suppress(mp.Error), app.start() as running:
        channel.push_blocking((1, 5))
        wait(running, "the first commit", lake.count)
        lake.replace_column("long", "other")
        if is_live:
            channel.push_blocking((2, 6))
    for program in app, writing(tmp_path, lake.sink({"id": int, "v": int, "more": int}))[0]:
        with pytest.raises(mp.Error, match="accept_changed_program"), program.start():
            pass
    assert lake.count() == 1
    app.accept_changed_program()
    with app.start():
        channel.push_blocking((3, 7))
    assert lake.values() == ([6, 7] if is_live else [7])
