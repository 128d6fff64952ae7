"""Views: their results through changes, crashes, kills and edits, and what reads them."""

import enum
import json
import random
import signal
import time
from collections import Counter
from dataclasses import make_dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from typing import NamedTuple
from uuid import UUID

import duckdb
import millpond as mp
import pytest
from clusters import Site
from confluent_kafka import Producer
from conftest import lines_in, put
from pipelines import collect, source
from test_changes import psql, server, shop  # noqa: F401
from test_connectors import create
from test_mirrors import context, wait
from test_sql import EVERYTHING, NOON, Everything, Order, Status

# ruff: noqa: F811

TURNOVER = "select shop, sum(price) as total from orders group by shop"


class Turnover(NamedTuple):
    shop: str
    total: Decimal | None


def orders_of(app):
    return app.source("orders", mp.Channel[Order]())


def rows_of(changes):
    return {key: row for key, row in dict(changes).items() if row is not None}


def test_views_of_changing_tables_equal_duckdb_after_each_batch_and_crash(pond):
    queries = [
        "select shop, count(price), sum(price), max(price) from orders group by shop",
        "select o.key, price, s.value from orders o left join shops s on shop = s.key",
        "select key, price from orders where price > 1 order by price desc, key limit 2",
        "select count(distinct price), sum(price) from orders",
    ]

    def build(app):
        orders = source(app, "orders").to_table("o").with_columns(Order, key_type=int)
        shops = source(app, "shops").to_table("s").with_columns(int, key_type=str)
        for at, query in enumerate(queries):
            collect(app.sql(f"table{at}", query, tuple, orders=orders, shops=shops).table().updates(), f"rows{at}")
        collect(app.sql("weighted", queries[1], tuple, orders=orders, shops=shops).weighted())

    test, draw, duck, weights = pond(build), random.Random(1), duckdb.connect(), Counter()
    duck.execute("create table orders (key int, shop text, price decimal(9, 2)); create table shops (key text, value int)")
    for batch in range(12):
        for _ in range(3):
            key, name, is_kept = draw.randrange(5), draw.choice("ab"), draw.random() < 0.7
            price = draw.choice([None, *map(Decimal, ["9.5", "9.50", "100", "-0.01"])])
            test.feed("orders", [(key, Order(name, price) if is_kept else None)])
            duck.execute(
                f"delete from orders where key = {key}; insert into orders select {key}, '{name}', {price or 'null'} where {is_kept}"
            )
        test.feed("shops", [(name, key or None)]).tick()
        duck.execute(f"delete from shops where key = '{name}'; insert into shops select '{name}', {key} where {key} > 0")
        if batch % 5 == 4:
            test.crash()
        expected = [Counter(duck.execute(query).fetchall()) for query in queries]
        assert [Counter(rows_of(test.output(f"rows{at}")).values()) for at in range(len(queries))] == expected
        weights.update(dict(test.new_output("out")))
        assert weights == expected[1]
    assert list(rows_of(test.output("rows3"))) == [()]


def test_each_type_passes_through_the_table_of_a_view(pond):
    def build(app):
        rows = source(app).to_table("rows").with_columns(Everything, key_type=int)
        collect(app.sql("copy", "select * from rows", Everything, rows=rows).table().updates())

    assert dict(pond(build).feed("in", enumerate(EVERYTHING)).tick().output("out")) == dict(enumerate(EVERYTHING))


def test_a_key_is_found_by_the_values_of_its_fields(pond):
    key = (UUID(int=1), Status.PAID, Decimal("2.50"), NOON, NOON.date())
    types = tuple(map(type, key))

    def build(app):
        query = "select *, count(*) from rows group by _1, _2, _3, _4, _5"
        app.sql("counts", query, tuple[(*types, int)], rows=source(app).with_columns(tuple[types])).table().served()

    assert pond(build).feed("in", [key, key]).tick().state("counts").get(key) == (*key, 2)


def test_a_view_feeds_views_tables_and_joins(pond):
    def build(app):
        orders = orders_of(app)
        turnover = app.sql("turnover", TURNOVER, Turnover, orders=orders).table()
        large = turnover.filter("large", lambda _, row: row.total > 1)
        collect(app.sql("least", "select min(total) from large", tuple, large=large).table().updates(), "least-out")
        collect(orders.map(lambda order: (order.shop, order.price)).left_join_table(turnover))

    test = pond(build).feed("orders", [Order("a", 2), Order("b", 5), Order("c", 1)]).tick().crash()
    assert test.feed("orders", [Order("a", 7)]).tick().output("least-out") == [((), (2,)), ((), (5,))]
    assert test.output("out")[-1] == ("a", (7, Turnover("a", 9)))


def test_a_window_closes_after_a_crash(pond):
    def build(app):
        orders = orders_of(app).event_time("time", lambda order: order.sold, out_of_orderness=0)
        query = "select window_start, sum(price) from tumble(orders, sold, interval '1 minute') group by window_start"
        collect(app.sql("minutes", query, tuple, orders=orders).stream())

    first, second, third = (Order("a", Decimal("0.1"), NOON + timedelta(seconds=seconds)) for seconds in (0, 59, 61))
    test = pond(build).feed("orders", [first]).tick().crash()
    assert test.output("out") == []
    assert test.feed("orders", [second, third]).tick(2).output("out") == [(NOON, Decimal("0.2"))]


def test_an_edit_keeps_the_state_or_is_refused(pond):
    def program(query, row_type=dict, name="turnover", before=lambda app: None):
        return lambda app: (before(app), app.sql(name, query, row_type, orders=orders_of(app)).table())

    def total(build, name="turnover"):
        test.stop_gracefully().build = build
        return test.feed("orders", [Order("a", 1)]).tick().running().state(name).get("a")["total"]

    test, edited = pond(program(TURNOVER)), TURNOVER.replace("sum", "max")
    assert total(test.build) == 1
    for build in program(edited), program(TURNOVER, Turnover), program(TURNOVER, {"shop": str, "total": float}):
        with pytest.raises(mp.Error, match="turnover.*another name"):
            total(build)
        test.build = program(TURNOVER)
    # The records of the refused starts have waited.
    assert total(program("SELECT sum(o.price) AS total, shop FROM orders o GROUP BY shop -- the same")) == 5
    assert total(program(TURNOVER, name="sales", before=lambda app: app.renamed("turnover", "sales")), "sales") == 6
    anew = program(edited, name="best", before=lambda app: (app.removed("sales"), app.accept_changed_program()))
    assert total(anew, "best") == 1


@pytest.mark.parametrize(
    ("query", "form", "message"),
    [
        (TURNOVER, mp.View.stream, "view `v`.*can change"),
        ("select shop from orders", mp.View.table, "needs a key"),
        ("select a.price from orders a join orders b using (shop)", mp.View.stream, "retain_forever"),
        ("select median(price) from orders", mp.View.table, "median"),
    ],
)
def test_the_start_refuses_what_a_view_cannot_do(pond, query, form, message):
    def build(app):
        result = form(app.sql("v", query, orders=orders_of(app)))
        collect(result.updates() if isinstance(result, mp.Table) else result)

    with pytest.raises(mp.ConfigurationError, match=message):
        pond(build)


def test_a_join_keeps_a_stream_and_a_named_key_is_checked(pond):
    def build(app):
        query = "select a.shop, b.price from orders a join orders b on a.shop = b.shop and a.price < b.price"
        collect(app.sql("rises", query, tuple, orders=orders_of(app)).retain_forever("orders").key("shop").table().updates())

    test = pond(build).feed("orders", [Order("a", 1)]).tick().feed("orders", [Order("a", 2)]).tick()
    assert test.output("out") == [("a", ("a", 2))]
    with pytest.raises(mp.TaskFailed, match="same key"):
        test.feed("orders", [Order("a", 3)]).tick()


def test_a_record_that_does_not_fit_becomes_a_dead_letter(pond):
    def build(app):
        collect(app.sql("turnover", TURNOVER, Turnover, orders=orders_of(app)).table().updates())
        collect(app.dead_letters(), "dead")

    test = pond(build).feed("orders", [Order("a", 1), Order("a", "much"), Order("a", 2)]).tick()
    assert test.output("out") == [("a", ("a", 3))] and len(test.output("dead")) == 1


def test_a_view_of_postgres_is_served_and_mirrored(shop, tmp_path):
    psql(shop, "CREATE TABLE sales (id int PRIMARY KEY, shop text, price numeric, sold timestamptz DEFAULT now())")
    psql(shop, "CREATE TABLE report (shop text PRIMARY KEY, total numeric(9, 2))")
    app = context(tmp_path)
    turnover = app.sql("turnover", TURNOVER, Turnover, orders=app.table("sales", mp.PostgresSource(shop, "sales"), Order)).table()
    turnover.served().mirror("out", mp.PostgresSink(shop, "report"))
    with app.start() as running:
        for change, report, row in [
            ("INSERT INTO sales VALUES (1, 'a', 9.50), (2, 'a', 0.5), (3, 'b', 1)", ["a 10.00", "b 1.00"], ("a", 10)),
            ("DELETE FROM sales WHERE id = 1; UPDATE sales SET shop = 'b'", ["b 1.50"], None),
            ("TRUNCATE sales; INSERT INTO sales VALUES (1, 'a', 3)", ["a 3.00"], ("a", 3)),
        ]:
            psql(shop, change)
            wait(running, change, lambda due=report: psql(shop, "SELECT shop || ' ' || total FROM report ORDER BY 1") == due)
            wait(running, "the served row", lambda due=row: running.state(turnover).get("a") == due)


def test_a_view_in_a_cluster_has_the_rows_of_all_tasks(brokers, tmp_path):
    site, producer = Site(brokers, tmp_path), Producer({"bootstrap.servers": brokers})
    app = site.app(2)
    turnover = app.sql("turnover", TURNOVER, tuple[str, float], orders=app.source("orders", site.source(), Order)).table()
    site.write(turnover.updates())
    with app.start() as running:
        running.await_ready()
        for number in range(8):
            producer.produce(site.input, json.dumps({"shop": "abcd"[number // 2], "price": 1.5}), partition=number % 2)
        producer.flush()
        site.until(running, lambda changes: dict(changes) == {name: [name, 3] for name in "abcd"})
        wait(running, "the state", lambda: running.state(turnover).get_many("abcd") == [(name, 3) for name in "abcd"])


def test_queries_by_time_have_the_rows_of_four_tasks(brokers, tmp_path):
    site, producer, begin_ms = Site(brokers, tmp_path, 4), Producer({"bootstrap.servers": brokers}), int(time.time() - 600) * 1000
    create(brokers, f"{site.name}-rates", partitions=4)
    for number, code in enumerate("abcd"):
        for second in 0, 10:
            producer.produce(f"{site.name}-rates", str(100 * number + second), code, timestamp=begin_ms + 1000 * second)
    sales = [("abcde"[second % 5], second) for second in range(20)]
    for at, (code, second) in enumerate([*sales, *[("z", 300)] * 4]):
        producer.produce(site.input, json.dumps({"shop": code, "n": second, "ms": begin_ms + 1000 * second}), partition=at % 4)
    producer.flush()
    rate = {shop: 100 * number for number, shop in enumerate("abcd")}
    rated = "select n, value from e left join r for system_time as of {} on shop = key"
    expected = {
        rated.format("ms"): [[n, rate[shop] + n // 10 * 10 if shop in rate else None] for shop, n in sales],
        rated.format("batch_time()"): [[n, rate[shop] + 10 if shop in rate else None] for shop, n in sales],
        "select n, lag(n) over (partition by shop order by ms) from e": [[n, n - 5 if n >= 5 else None] for _, n in sales],
        "select a.n, b.n from e a join e b on a.shop = b.shop and b.ms between a.ms + 1 and a.ms + 5000": [
            [n, n + 5] for n in range(15)
        ],
        "select a, b from e match_recognize (partition by shop order by ms measures A.n as a, B.n as b pattern (A B) define A as n < 99)": [
            [n, n + 5] for n in range(15) if n // 5 != 1
        ],
    }
    app, sale = site.app(4), make_dataclass("Sale", [("shop", str), ("n", int), ("ms", int)])
    e = app.source("e", site.source(), sale).event_time("time", lambda one: one.ms, out_of_orderness=30)
    r = app.table("r", mp.KafkaSource(brokers, f"{site.name}-rates"), int).versioned(1)
    for at, query in enumerate(expected):
        site.write(app.sql(f"v{at}", query, tuple, e=e, r=r).stream().filter(lambda row: row[0] < 300), f"out{at}")
    with app.start() as running:
        for at, (query, rows) in enumerate(expected.items()):
            assert sorted(site.results(running, len(rows), f"out{at}")) == rows, query


def test_half_of_an_update_does_not_become_a_dead_letter_in_a_cluster(brokers, tmp_path):
    site, producer = Site(brokers, tmp_path), Producer({"bootstrap.servers": brokers})
    app = site.app(2)
    parts = app.source("in", site.source()).map(lambda text: ("a", int(text))).to_table("parts").with_columns(int, key_type=str)
    site.write(app.sql("share", "select 6 % sum(value) from parts", tuple, parts=parts).table().updates())
    site.write(app.dead_letters(), "dead")
    with pytest.raises(mp.Error, match="by zero"), app.start() as running:
        for value, is_done in ("4", lambda changes: changes and changes[-1][1] == [2]), ("0", lambda _: site.read("dead")):
            producer.produce(site.input, value, partition=0)
            producer.flush()
            site.until(running, is_done)
    assert site.read("dead") == []


def test_a_row_without_an_added_field_has_its_default(pond):
    class Before(NamedTuple):
        shop: str

    class After(NamedTuple):
        shop: str
        fee: Decimal | None = Decimal("0.5")
        items: int = 1

    def build(app):
        rows = source(app, "rows").to_table("t").with_columns(After, key_type=int)
        collect(app.sql("sums", "select sum(fee), sum(items) from t", tuple, t=rows).table().updates())

    test = pond(build).feed("rows", [(1, Before("a")), (2, After("b", None, 3))]).tick()
    assert list(rows_of(test.output("out")).values()) == [(Decimal("0.5"), 4)]


def orders(high=2, fee=1, note="", **members):
    """Returns a pipeline with this version of the classes, and a row of them."""
    level = enum.IntEnum("Level", {"LOW": 1, "HIGH": high} | members)
    order = make_dataclass("Paid", [("level", level), ("fee", int, fee), ("note", str, note)])
    mp.register(level)
    mp.register(order)

    def build(app):
        rows = source(app, "rows").to_table("t").with_columns(order, key_type=int)
        collect(app.sql("sums", "select sum(level), sum(fee) from t", tuple, t=rows).table().updates())

    return build, order(level.HIGH)


@pytest.mark.parametrize(("change", "what"), [({"high": 3}, "HIGH in `t.level`"), ({"fee": 5}, "default of `t.fee`")])
def test_a_view_whose_rows_would_be_read_otherwise_is_refused(pond, change, what):
    build, row = orders()
    test = pond(build).feed("rows", [(1, row)]).tick().stop_gracefully()
    changed = test.build = orders(**change)[0]
    with pytest.raises(mp.ConfigurationError, match=what):
        test.tick()
    test.build = lambda app: (app.accept_changed_program(), changed(app))
    assert len(test.tick().output("out")) == 1


def test_a_new_member_and_an_unread_default_change_no_view(pond):
    build, row = orders()
    test = pond(build).feed("rows", [(1, row)]).tick().stop_gracefully().feed("rows", [(2, row)]).tick().crash()
    test.build, _ = orders(note="none", URGENT=9)
    test.feed("rows", [(1, None)]).tick()
    assert list(rows_of(test.output("out")).values()) == [(2, 1)]


def test_an_average_of_decimals_feeds_another_view(pond):
    def build(app):
        prices = source(app).with_columns(Decimal)
        means = app.sql("means", "select avg(value) from prices", tuple[Decimal | None], prices=prices).table()
        collect(app.sql("highest", "select max(_1) from means", tuple, means=means).table().updates())

    test = pond(build).feed("in", [Decimal(1), Decimal(2), Decimal(2)]).tick()
    assert list(rows_of(test.output("out")).values()) == [(Decimal("1." + "6" * 27 + "7"),)]


COUNTS = """
import millpond as mp

app = mp.StreamingContext("counts", directory="pond", batch_interval=0.1, checkpoint_interval=0.3, partitions=2)
words = app.source("words", mp.FileSource("in"))
counts = app.sql("counts", "select value, count(*) from words group by value", tuple, words=words).table()
counts.updates().map(lambda change: change[1]).sink("out", mp.FileSink("out"))
app.run()
"""


def test_each_change_is_written_once_through_kills(start, tmp_path):
    for round in range(1, 5):
        put(tmp_path / "in", f"file-{round}", "be\nbe\n")
        program = start(COUNTS)
        program.until("the count", lambda due=round: len(lines_in(tmp_path / "out")) >= due)
        program.end(signal.SIGKILL)
    assert lines_in(tmp_path / "out") == ["be\t2", "be\t4", "be\t6", "be\t8"]


class Reading(NamedTuple):
    value: int
    time: int


def test_a_row_that_fails_after_a_window_takes_no_other_row_with_it(pond):
    query = """select value from (select value, row_number() over (partition by window_start order by value) n
        from tumble(readings, time, interval '1 second')) where n <= 3"""

    def build(app):
        readings = app.source("in", mp.Channel[Reading]()).event_time("time", lambda one: one.time, out_of_orderness=0)
        collect(app.sql("top", query, readings=readings).stream().map(lambda row: 8 // row["value"]))
        collect(app.dead_letters(1), "letters")

    test = pond(build).feed("in", [Reading(value, 1000) for value in range(4)]).tick()
    test.feed("in", [Reading(1, 9000)]).tick(2).crash().tick()
    assert (sorted(test.output("out")), len(test.output("letters"))) == ([4, 8], 1)


def test_a_view_with_an_impossible_constant_is_refused_before_its_first_row(pond):
    with pytest.raises(mp.ConfigurationError, match="2026-02-30"):
        query = "select shop from orders where sold > '2026-02-30'"
        pond(lambda app: collect(app.sql("v", query, orders=orders_of(app)).stream())).tick()


@pytest.mark.parametrize("before", ["aa", "ba"])
@pytest.mark.parametrize(
    "query", ["select shop from x join y using (shop)", "select price from x union all select -price from y"]
)
def test_a_view_keeps_each_table_in_its_role(pond, query, before):
    def program(x, y, names="ab"):
        def build(app):
            tables = {name: app.table(name, mp.Channel(), Order) for name in names}
            if "c" in names:
                app.renamed("a", "c")
                app.renamed("a.table", "c.table")
            app.sql("v", query, x=tables[x], y=tables[y]).weighted().sink("out", mp.FileSink("out"))

        return build

    test = pond(program(*before))
    test.tick().stop_gracefully().build = program("a", "b")
    with pytest.raises(mp.ConfigurationError, match="accept_changed_program"):
        test.tick()
    test.build = program(*before.replace("a", "c"), names="cb")
    assert test.tick().output("out") == []


@pytest.mark.parametrize(("view", "sinks"), [("v", "ab"), ("w", "a")])
def test_the_changes_of_a_view_reach_a_reader_from_their_beginning(pond, view, sinks):
    def program(view, sinks):
        def build(app):
            if view != "v":
                app.removed("v")
            changes = app.sql(view, TURNOVER, orders=app.table("orders", mp.Channel(), Order)).weighted()
            for sink in sinks:
                changes.sink(sink, mp.FileSink(sink))

        return build

    test = pond(program("v", "a"))
    test.tick().stop_gracefully().build = program(view, sinks)
    with pytest.raises(mp.ConfigurationError, match="accept_changed_program"):
        test.tick()
    test.build = program("v", "a")
    assert test.tick().output("a") == []


class Sale(NamedTuple):
    sold: datetime


class Rate(NamedTuple):
    since: datetime
    euros: int


@pytest.mark.parametrize(
    ("renamed", "refusal"),
    [
        ("sales time total out", "view `converted` has read `sales`, and reads `sales2` now"),
        ("sales time total out converted", "`converted2` would join the old records of the new source `sales2`"),
        ("sales time total out converted rates", None),
    ],
)
def test_reading_a_stream_again_needs_new_views_and_new_versions(pond, renamed, refusal):
    class Row(NamedTuple):
        euros: int | None

    def program(renamed):
        def name(old):
            return old + "2" * (old in renamed)

        def build(app):
            for old in renamed + ["rates.table"] * ("rates" in renamed):
                app.removed(old)
            rates = (
                app.table(name("rates"), mp.Channel(), Rate)
                .with_columns(Rate, key_type=str)
                .versioned(0, valid_from=lambda rate: rate.since)
            )
            sales = app.source(name("sales"), mp.Channel[Sale]()).event_time(
                name("time"), lambda sale: sale.sold, out_of_orderness=1
            )
            query = "select r.euros from sales s left join rates for system_time as of s.sold as r on r.key = 'USD'"
            converted = app.sql(name("converted"), query, Row, sales=sales, rates=rates).events()
            collect(app.sql(name("total"), "select sum(euros) as euros from c", c=converted).table().updates(), name("out"))

        return build

    test = pond(program([]), start_ms=int((NOON + timedelta(days=1)).timestamp() * 1000))
    test.tick().stop_gracefully().build = program(renamed.split())
    if refusal is None:
        test.tick().feed("rates2", [("USD", Rate(NOON, 1)), ("USD", Rate(NOON + timedelta(hours=1), 2))]).tick()
        test.feed("sales2", [Sale(NOON + timedelta(minutes=minutes)) for minutes in (30, 90)]).tick()
        assert test.output("out2")[-1][1] == {"euros": 3}
        return
    with pytest.raises(mp.ConfigurationError, match=refusal):
        test.tick()
    test.build = program([])
    test.tick()


@pytest.mark.parametrize("outer", ["price", "sum(price)", "distinct price"])
def test_a_union_cannot_give_a_branch_the_table_of_its_neighbour(pond, outer):
    query = f"select {outer} from (select price from x union all select -price from y union all select price from z)"

    def program(roles):
        def build(app):
            tables = {name: app.table(name, mp.Channel(), Order) for name in "ab"}
            inputs = {role: tables[name] for role, name in zip("xyz", roles, strict=True)}
            app.sql("v", query, **inputs).weighted().sink("out", mp.FileSink("out"))

        return build

    test = pond(program("aab"))
    test.tick().stop_gracefully().build = program("abb")
    with pytest.raises(mp.ConfigurationError, match=r"`v.sql-[\w-]+` has the rows of the tables .* Give the view a new name"):
        test.tick()


def test_a_view_with_running_figures_keeps_its_event_time_for_a_window(pond):
    sale = make_dataclass("Sale", [("ms", int), ("cents", int)])

    def build(app):
        sales = source(app, "sales").with_columns(sale).event_time("time", lambda one: one.ms, out_of_orderness=100)
        totals = app.sql("totals", "select ms, sum(cents) over (order by ms) as cents from sales", sale, sales=sales).events()
        query = "select max(cents) from tumble(totals, ms, interval '1 minute') group by window_start"
        collect(app.sql("highest", query, int, totals=totals).stream())

    test = pond(build).feed("sales", [sale(70_000, 4), sale(20_000, 2)]).tick().crash()
    assert sorted(test.feed("sales", [sale(10_000, 1), sale(500_000, 0)]).tick(2).output("out")) == [3, 7]
