"""The changes of tables in a real Postgres."""

import os
import random
import signal
import subprocess
import time as clock
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Annotated, NamedTuple, TypedDict
from uuid import UUID, uuid4

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import PACKAGE, server_of, until
from millpond._postgres import Rows, patched
from test_lake import database
from test_own_connectors import Memory, copied, copying

KILLS = int(os.environ.get("MILLPOND_KILLS", 4))


def psql(connection, sql):
    return subprocess.check_output(["psql", "-XqAt", connection, "-c", sql], text=True).splitlines()


@pytest.fixture(scope="module")
def server():
    with server_of("postgres") as server:
        yield server["connection"]


@pytest.fixture
def shop(server):
    psql(server, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active")
    psql(server, f"CREATE DATABASE {(name := 'shop_' + uuid4().hex[:8])}")
    return f"{server} dbname={name}"


def test_duckdb_reads_the_join_of_the_example_after_kills(shop, start, tmp_path):
    example, dice = PACKAGE / "examples/postgres_to_delta.py", random.Random(1)
    assert len(example.read_text().splitlines()) <= 30
    psql(
        shop,
        """CREATE TABLE customers (id uuid PRIMARY KEY, name text, since timestamptz DEFAULT now());
        CREATE TABLE orders (id serial PRIMARY KEY, customer uuid, price numeric(10, 2));
        INSERT INTO customers SELECT md5(n::text)::uuid, 'name ' || n FROM generate_series(0, 19) n;
        INSERT INTO orders (customer, price) SELECT md5((n % 25)::text)::uuid, n / 7.0 FROM generate_series(1, 300) n""",
    )

    def change():
        a, b, c, d = (f"md5('{dice.randrange(25)}')::uuid" for _ in range(4))
        psql(
            shop,
            f"""INSERT INTO customers VALUES ({a}, 'é {dice.random()}') ON CONFLICT (id) DO UPDATE SET name = excluded.name;
            DELETE FROM customers WHERE id = {b};
            INSERT INTO orders (customer, price) VALUES ({a}, 1.05), ({c}, 0), (NULL, 3);
            UPDATE orders SET customer = {d}, price = price + 0.01 WHERE id % 50 = {dice.randrange(50)};
            UPDATE orders SET id = -id WHERE id = {dice.randrange(300)};
            DELETE FROM orders WHERE id = {dice.randrange(300)}""",
        )

    def commits():
        return len(list(tmp_path.glob("sales/_delta_log/*.json")))

    def rows():
        columns = "concat_ws('|', id, name, price::decimal(10, 2)), sum(sign)"
        return dict(
            database().sql(f"SELECT {columns} FROM delta_scan('{tmp_path}/sales') GROUP BY ALL HAVING sum(sign) <> 0").fetchall()
        )

    for kill in range(KILLS):
        before, program = commits(), start(example, shop)
        change()
        # Every third kill can hit the recovery.
        program.until("a commit", lambda: kill % 3 == 2 or commits() > before or clock.sleep(0.2) or change())  # noqa: B023
        for _ in range(dice.randrange(1, 8)):
            change(), clock.sleep(dice.random() / 4)
        assert program.end(signal.SIGKILL) == -signal.SIGKILL, program.said()
    change()
    expected = dict.fromkeys(psql(shop, "SELECT o.id, name, price FROM orders o JOIN customers c ON c.id = customer"), 1)
    program = start(example, shop)
    program.until("the join", lambda: rows() == expected or clock.sleep(0.3))
    assert (program.end(), rows()) == (0, expected) and len(expected) > 50


VALUES = {
    "true": True,
    "9007199254740993": 9007199254740993,
    "0.1::float8": 0.1,
    "'-infinity'::float4": float("-inf"),
    "12345678901234567890.10": Decimal("12345678901234567890.10"),
    "'\\x00ff'::bytea": b"\0\xff",
    "'{\"a\", b}'::text": '{"a", b}',
    "NULL::int": None,
    "7::information_schema.cardinal_number": 7,
    "'2026-05-06'::date": date(2026, 5, 6),
    "'infinity'::date": "infinity",
    "'13:00:01.5+02'::timetz": time(13, 0, 1, 500_000, timezone(timedelta(hours=2))),
    "'2026-05-06 13:00:00.12'::timestamp": datetime(2026, 5, 6, 13, 0, 0, 120_000),
    "'2026-05-06 13:00+02'::timestamptz": datetime(2026, 5, 6, 11, tzinfo=UTC),
    "'1 day -2 minutes -3.000001 seconds'::interval": timedelta(1, -123, -1),
    "'1 month'::interval": "P1M",
    f"'{UUID(int=7)}'::uuid": UUID(int=7),
    "'{\"a\": [1.5, null]}'::jsonb": {"a": [1.5, None]},
    "ARRAY['NULL', '', ' \\']": ["NULL", "", " \\"],
}


def test_each_type_arrives_as_its_value_in_python_alone_and_in_an_array(shop, tmp_path):
    values = VALUES | {f"ARRAY[{sql}, {sql}]": [value, value] for sql, value in VALUES.items()} | {"'{}'::int[]": []}
    columns = ", ".join(f"{sql} AS c{number}" for number, sql in enumerate(values))
    psql(shop, f"CREATE TABLE t AS SELECT 1 AS id, 'x' AS secret, {columns}; ALTER TABLE t ADD PRIMARY KEY (id, c4)")
    store, source = Memory(), mp.PostgresSource(shop, "t", slot="own_name", skip_columns=["secret"])
    copied(tmp_path, source, store, 3)
    psql(shop, "UPDATE t SET id = 2")
    _, first, _, deleted, second = changes = copied(tmp_path, source, store, 5)
    assert [change.kind for change in changes] == ["copy_started", "copied", "copy_finished", "delete", "insert"]
    assert [repr(list(change.row.values())[1:]) for change in (first, second)] == [repr(list(values.values()))] * 2
    assert (deleted.key, deleted.table, deleted.lsn) == ((1, first.row["c4"]), "t", second.lsn)

    until("a free slot", lambda: psql(shop, "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'own_name' AND NOT active"))
    psql(shop, "SELECT pg_drop_replication_slot('own_name')")
    with pytest.raises(mp.Error, match='on_data_loss="skip"'):
        copied(tmp_path, source, store, 6)


@pytest.mark.parametrize("as_text", [False, True])
def test_a_copy_of_a_table_keeps_its_json(shop, tmp_path, as_text):
    documents = ['"123"', "123", '"dark"', '"[1]"', "[1]", "[[1], [2, 3]]", '{"a": "1"}', '""', "true", '"null"', "null"]
    rows = ", ".join(f"({id}, '{one}', ARRAY[nullif('{one}'::jsonb, 'null'), '7'], '{one}')" for id, one in enumerate(documents))
    psql(
        shop,
        f"""CREATE TABLE t (id int PRIMARY KEY, setting jsonb NOT NULL, history jsonb[], note text);
        CREATE TABLE copy (LIKE t); INSERT INTO t VALUES {rows}""",
    )
    app = mp.StreamingContext("copy", directory=tmp_path, batch_interval=0.02)
    changes = app.source("t", mp.PostgresSource(shop, "t"), dict[str, str | None] if as_text else dict)
    sink = mp.PostgresSink(shop, "copy", json_values=not as_text)
    changes.flat_map(lambda change: [change.row] if change.row else []).sink("copy", sink)
    with app.start():
        until("the copy", lambda: len(psql(shop, "TABLE copy")) == len(documents))
    assert psql(shop, "TABLE copy ORDER BY id") == psql(shop, "TABLE t ORDER BY id")


@dataclass(frozen=True)
class Plain:
    id: UUID
    price: Decimal | None
    large: str
    more: dict[str, Decimal]


class Model(pydantic.BaseModel):
    id: UUID
    price: Decimal | None = pydantic.Field(None, alias="Price")
    large: Annotated[str, pydantic.AfterValidator(lambda text: text[::-1])]
    more: dict[str, Decimal]


Named = NamedTuple("Named", Plain.__annotations__.items())
Keys = TypedDict("Keys", Plain.__annotations__)
Struct = msgspec.defstruct("Struct", list(Plain.__annotations__.items()), module=__name__)


@pytest.mark.parametrize("cls", [Plain, Model, Named, Keys, Struct])
def test_a_table_keeps_omitted_values_and_follows_a_truncate(shop, tmp_path, cls):
    id, exact = UUID(int=1), Decimal("0.12345678901234567890")
    psql(
        shop,
        f"""CREATE DOMAIN amount AS numeric; CREATE TABLE t (id uuid PRIMARY KEY, price amount, large text, more jsonb, other int);
        ALTER TABLE t ALTER large SET STORAGE EXTERNAL; INSERT INTO t VALUES ('{id}', NULL, repeat('ab', 5000), '{{"a": {exact}}}')""",
    )
    app = mp.StreamingContext("table", directory=tmp_path, batch_interval=0.02)
    app.table("t", mp.PostgresSource(shop, "t"), cls)
    with app.start() as running:
        rows = running.state("t.table")
        for price, sql in (None, "UPDATE t SET price = 1.50"), (Decimal("1.50"), "TRUNCATE t"):
            row = cls(id=id, large="ab" * 5000, more={"a": exact}, **{"Price" if cls is Model else "price": price})
            until("the row", lambda row=row: rows.get(id) == row)
            psql(shop, sql)
        until("the truncate", lambda: rows.get(id) is None)


def test_a_row_that_does_not_fit_names_its_column_and_can_be_skipped(shop, tmp_path):
    psql(shop, "CREATE TABLE t (id int PRIMARY KEY, day date); INSERT INTO t VALUES (1, 'infinity'), (2, '2026-01-01')")

    class Row(TypedDict):
        day: date

    store = Memory()
    with pytest.raises(mp.TaskFailed, match=r"(?s)column day: the value must be a date.*origin: table t"):
        copying(tmp_path, mp.PostgresSource(shop, "t"), store, Row).start().await_termination(120)
    changes = copied(tmp_path, mp.PostgresSource(shop, "t", skip_malformed=True), store, 3, Row)
    assert [change.key for change in changes if change.row] == [2]


def test_a_test_feeds_changes(pond):
    def build(app):
        changes = app.source("shop", mp.PostgresSource("unused", ["a", "public.b"]))
        with pytest.raises(ValueError, match="no table 'b'"):
            changes.as_table("b")
        changes.as_table("b", "public.b").differences().sink("out", mp.FileSink("out"))

    test = pond(build).feed("shop", [mp.Change("insert", 1, table, table) for table in ("public.b", "a")]).tick().crash()
    assert test.feed("shop", [mp.Change("delete", 1, table="public.b")]).tick().output("out") == [
        (1, (None, "public.b")),
        (1, ("public.b", None)),
    ]


def test_a_table_refuses_keys_of_another_type_until_it_is_copied_again(pond):
    def program(row_type, name="t"):
        def build(app):
            app.source("shop", mp.PostgresSource("unused", "t"), row_type).as_table(name)
            if name != "t":
                app.renamed("t", name)

        return build

    def run(build, *keys, generation=0):
        test.build = build
        test.feed("shop", [mp.Change("insert", key, {}, generation=generation) for key in keys]).tick().stop_gracefully()

    test = pond(program(dict))
    run(program(dict), date.min)
    run(program(dict), "infinity")
    run(program(dict[str, int]), 1, generation=1)
    with pytest.raises(mp.TaskFailed, match="has keys of the type int, but the annotation of its rows now makes them str"):
        run(program(dict[str, str], "u"), "1", generation=1)


def test_keys_of_json_keep_their_digits():
    assert [Rows(dict).key([("id", 3802, text)]) for text in ("0.1", f"1.{1:020}")] == [0.1, Decimal(f"1.{1:020}")]


def test_semicolons_divide_an_array_of_boxes():
    row = Rows(dict[str, list[str | None]]).row([("all", 1020, "{(1,1),(0,0);NULL;(2,2),(0,0)}")])
    assert row == {"all": ["(1,1),(0,0)", None, "(2,2),(0,0)"]}


@pytest.mark.parametrize(
    ("annotation", "type_id", "text", "value"),
    [
        (int, 1560, "0101", 5),
        (list[Decimal], 1563, "{11,100}", [3, 4]),
        (str, 1560, "0101", "0101"),
        (list[str], 4451, "{[1,3),(5,)}", ["[1,3)", "(5,)"]),
        (list[str], 70_000, '{["a b",c],[d,e)}', ['["a b",c]', "[d,e)"]),
        (list[str], 1009, "{[1,3)}", ["[1", "3)"]),
    ],
)
def test_bits_are_binary_and_a_multirange_is_a_list_of_ranges(annotation, type_id, text, value):
    assert Rows(dict[str, annotation]).row([("v", type_id, text)]) == {"v": value}


@pytest.mark.parametrize(("annotation", "type_id"), [(float, 1700), (object, 3802)])
def test_a_number_does_not_become_infinite(annotation, type_id):
    with pytest.raises(ValueError, match=r"column v: .* too large for a float"):
        Rows(dict[str, annotation]).row([("v", type_id, f"{10**400}.5")])


@pytest.mark.parametrize("columns", [{"likes": 1}, {"likes": 1, "size": 0}])
def test_no_field_is_derived_from_a_value_that_was_converted_twice(columns):
    @dataclass
    class Post:
        likes: int
        body: str
        size: int = 0

        def __post_init__(self):
            self.body = self.body.replace("&", "&amp;")
            self.size = len(self.body) + self.likes

    assert patched(Post(0, "a"), columns, ["body"]) == Post(1, "a")
    with pytest.raises(ValueError, match=r"Post\.size.*REPLICA IDENTITY FULL"):
        patched(Post(0, "&"), columns, ["body"])


def test_a_value_that_comes_from_the_table_instead_of_the_log_is_reported(shop, tmp_path, caplog):
    psql(shop, "CREATE TABLE t (id int PRIMARY KEY, large text); ALTER TABLE t ALTER large SET STORAGE EXTERNAL")
    psql(shop, "INSERT INTO t VALUES (1, repeat('a', 9000)), (2, repeat('b', 9000))")
    store, source = Memory(), mp.PostgresSource(shop, "t")
    copied(tmp_path, source, store, 4)
    psql(shop, "UPDATE t SET id = -id")
    assert [change.row["large"][0] for change in copied(tmp_path, source, store, 8)[4:] if change.row] == ["a", "b"]
    until("one warning", lambda: caplog.text.count("Set REPLICA IDENTITY FULL") == 1)
