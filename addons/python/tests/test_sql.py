"""SQL on each batch and over state, and the values that pass through any query."""

import enum
import json
import os
import runpy
import socket
import urllib.request
import zipfile
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from ipaddress import IPv4Address
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import PACKAGE
from pipelines import collect, outputs, source

NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)
Status = enum.Enum("Status", {"PAID": "paid", "OPEN": 2})
Level = enum.IntEnum("Level", {"LOW": 9, "HIGH": 10})
Rights = enum.Flag("Rights", ["READ", "WRITE"])


@dataclass
class Order:
    shop: str
    price: Decimal | None
    sold: datetime = NOON


class Point(NamedTuple):
    x: int
    day: date | None


class Keys(TypedDict):
    id: UUID


class Struct(msgspec.Struct, rename="camel"):
    unit_price: Decimal


class Model(pydantic.BaseModel):
    full_name: str = pydantic.Field("", alias="fullName")
    password: str = pydantic.Field("", exclude=True)


VALUES = [
    (bool, True),
    (int, -(2**63)),
    (float, 0.1),
    (str, "é\0"),
    (bytes, b"\xff"),
    (bytearray, bytearray(b"a")),
    (Decimal, Decimal("-12345678901234567890.123456789")),
    (Decimal, Decimal("1E+2")),
    (datetime, datetime(2026, 7, 1, 0, 0, 0, 1, ZoneInfo("Europe/Berlin"))),
    (datetime, datetime.max.replace(tzinfo=UTC)),
    (pydantic.NaiveDatetime, datetime.min),
    (date, date(1969, 12, 31)),
    (time, time.max),
    (timedelta, timedelta(days=-1, microseconds=1)),
    (UUID, UUID(int=255)),
    (Status, Status.PAID),
    (Status, Status.OPEN),
    (Level, Level.HIGH),
    (Rights, Rights.READ | Rights.WRITE),
    (Literal["a", "b"], "b"),
    (IPv4Address, IPv4Address("192.0.2.1")),
    (list[Decimal | None], [Decimal("1.5"), None]),
    (frozenset[str], frozenset("ab")),
    (tuple[int, ...], (1, 2)),
    (tuple[str, Point], ("a", Point(1, None))),
    (dict[int, list[Status]], {1: [Status.PAID], 2: []}),
    (list[Point], [Point(1, date.max)]),
    (Keys, {"id": UUID(int=1)}),
    (Struct, Struct(Decimal(2))),
    (Model, Model(fullName="Ada")),
    (dict, {"a": [1, None]}),
    (int | str, "1"),
]
Everything = make_dataclass("Everything", [(f"c{at}", annotation | None) for at, (annotation, _) in enumerate(VALUES)])
EVERYTHING = [Everything(*(value for _, value in VALUES)), Everything(*[None] * len(VALUES))]


def answer(query, records, row_type=tuple, of=Order, column_types=None, **tables):
    return outputs(lambda stream: stream.with_columns(of, column_types=column_types).sql(query, row_type, **tables), records)[0]


def test_each_type_comes_back_equal_and_with_its_class():
    empty, full = answer("select * from batch", EVERYTHING, Everything, Everything)
    assert [full, empty] == EVERYTHING
    assert list(map(type, vars(full).values())) == [type(value) for _, value in VALUES]


def test_money_and_times_compare_by_their_values():
    berlin = datetime(2026, 3, 2, 0, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    orders = [Order("a", Decimal("2.50"), berlin), Order("a", Decimal("100.00")), Order("a", Decimal("2.5")), Order("a", None)]
    query = """select max(price), count(distinct price), round(min(price) * 1.19, 2), max(sold), max(sold) - min(sold) from batch
        where sold between '2026-03-01 00:00:00' and '2026-03-01 23:59:59' group by shop"""
    assert answer(query, orders) == [(100, 2, Decimal("2.98"), berlin, timedelta(hours=11.5))]


def test_a_dict_has_plain_values_and_only_the_declared_columns():
    columns = {"id": UUID, "status": Status, "level": Level, "user": Model, "note": str | None}
    record = {"id": UUID(int=255), "status": Status.PAID, "level": Level.HIGH, "user": Model(password="secret"), "more": 1}
    rows = answer(f"select * from batch where id = '{UUID(int=255)}' and status = 'paid' and level > 9", [record], dict, columns)
    assert rows == [{"id": UUID(int=255), "status": "paid", "level": 10, "user": {"full_name": ""}, "note": None}]


def test_a_class_in_a_tuple_has_its_own_columns():
    pair = tuple[str, Point]
    assert answer("select day, upper(_1), x + 1 as x from batch", [("a", Point(1, None))], pair, pair) == [("A", (2, None))]


def test_declared_types_convert_texts_and_take_times_without_a_zone():
    types, local = {"_1": "decimal(5, 2)", "_2": "local_timestamp"}, datetime(2026, 3, 1)
    [(price, sold)] = answer("select * from batch", [("1.5", local)], tuple, tuple[str, datetime], types)
    assert (repr(price), sold) == ("Decimal('1.50')", local)
    with pytest.raises(mp.TaskFailed, match="column `_1`.* more places"):
        answer("select * from batch", [("1.505", local)], tuple, tuple[str, datetime], types)


@pytest.mark.parametrize(
    ("of", "record", "message"),
    [
        (Order, Order("a", 1, datetime(2026, 3, 1)), "table `batch`: column `sold`.* no time zone.*local_timestamp"),
        (Order, Order("a", 0.1), "column `price`: 0.1 is no decimal"),
        (Order, Order("a", Decimal("NaN")), "column `price`"),
        (Order, {"shopp": "a"}, "column `shop`: a value is None or missing"),
        (Order, ("a", 1), "no record of 3 fields"),
        (int, 2**63, "is no int64"),
        (float, 2**53 + 1, "is no float64"),
        (date, NOON, "is no date"),
        (time, NOON.timetz(), "is no time"),
    ],
)
def test_a_value_that_does_not_fit_its_annotation_fails_the_batch(of, record, message):
    with pytest.raises(mp.TaskFailed, match=message):
        answer("select * from batch", [record], of=of)


@pytest.mark.parametrize(
    ("columns", "row_type", "message"),
    [
        ("nothing", dict, "nothing"),
        ("random()", float, "random"),
        ("shop", Order, "does not fit Order: it has no column `price`"),
        ("shop, price", str, "too many columns"),
        ("price", int, "`price` is decimal, but the type needs int"),
        ("cast(price as double)", Decimal, "is float64, but the type needs Decimal"),
        ("shop", {"shop": Any}, "a text or JSON"),
        ("sum(price)", Decimal, "empty batch.*query `select sum.* is null"),
    ],
)
def test_the_start_refuses_a_query_or_a_result_that_does_not_fit(pond, columns, row_type, message):
    with pytest.raises(mp.ConfigurationError, match=message):
        pond(lambda app: collect(source(app).with_columns(Order).sql(f"select {columns} from batch", row_type)))


def test_columns_follow_annotations_through_filters_and_windows(pond):
    def point(line: str) -> Point:
        return Point(int(line), None)

    def build(app):
        points, errors = app.source("in", mp.Channel[str]()).sql("select trim(value) from batch", str).map(point).split_errors()
        collect(points.filter(lambda one: one.x > 1).window("recent", 2, 1).sql("select sum(x) from batch", int | None))
        for unknown in errors, points.map(lambda one: one), points.union(errors), points.count():
            with pytest.raises(TypeError, match="columns of `batch`.*with_columns"):
                unknown.sql("select * from batch")

    assert pond(build).feed("in", ["1", " 2", "x"]).tick().crash().feed("in", ["3"]).tick(3).output("out") == [2, 5, 3, None]


def test_a_query_joins_streams_files_and_lists(tmp_path):
    (tmp_path / "a.csv").write_text("x;rate\n1;1,250\n")
    (tmp_path / "b.json").write_text('{"x": 1, "name": "one"}')
    tables = {
        "a": mp.FileTable(tmp_path / "a.csv", "csv", decimal_mark="comma"),
        "b": mp.FileTable(tmp_path / "b.json", "json"),
        "c": [Point(1, date.max), Point(2, None)],
    }
    query = """select rate, name, day from batch join d using (value)
        join a on a.x = d.value join b on b.x = a.x join c on c.x = a.x"""
    [rows] = outputs(
        lambda one, other: one.with_columns(int).sql(query, tuple, d=other.with_columns(int), **tables), [1, 2], others=[[1]]
    )
    assert rows == [(Decimal("1.25"), "one", date.max)] and type(rows[0][0]) is Decimal


def test_a_query_keeps_to_its_memory_limit():
    with pytest.raises(mp.TaskFailed, match="memory"):
        answer("select * from batch a, batch b order by 1 desc", list(range(300)), of=int, memory_limit_bytes=100_000)


def test_state_is_queried_exported_and_mounted(tmp_path):
    def spend(new: list[int], old: Order | None) -> Order:
        return Order("a", Decimal(sum(new)) / 4)

    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    app, channel = mp.StreamingContext("shop", directory=tmp_path / "pond", batch_interval=0.1, console=address), mp.Channel()
    sales = app.source("sales", channel)
    sales.reduce_state("totals", mp.sum)
    sales.update_active_by_key("cards", spend)
    with app.start():
        for sale in ("apple", 9), ("pear", 100), ("=plum", 25):
            channel.push_blocking(sale)

    tables = mp.StateTables(tmp_path / "pond", attach={"same": tmp_path / "pond"})
    assert tables.query("select value from totals where key = 'apple'", row_type=int) == [9]
    assert tables.query("select * from totals order by value desc limit 1") == [{"key": "pear", "value": 100}]
    assert tables.query("select sum(value) from same.totals", row_type=int) == [134]
    assert tables.query("select sum(price) from cards where sold = $1", NOON, row_type=Decimal) == [Decimal("33.5")]
    assert tables.query("select * from cards where key = $1", "pear", row_type=Order) == [Order("a", 25)]
    assert tables.query("select * from cards where key = $1", None) == []

    tables.export("select * from totals", tmp_path / "all.parquet", "parquet")
    saved = mp.FileTable(tmp_path / "all.parquet", "parquet")
    assert answer("select key from batch join saved using (value)", [9], str, int, saved=saved) == ["apple"]
    for exact, line in (False, "'=plum"), (True, "=plum"):
        tables.export("select key from totals where value = 25", tmp_path / "one.csv", "csv", exact=exact)
        with pytest.raises(mp.ConfigurationError, match="nothing"):
            tables.export("select * from nothing", tmp_path / "one.csv", "csv")
        assert (tmp_path / "one.csv").read_text().splitlines() == ["key", line]

    with app.start() as running:
        tables.mount(running)
        assert json.load(urllib.request.urlopen(f"http://{address}/sql", b"select count(*) as n from totals")) == {"n": 3}
    with pytest.raises(mp.RetryError, match="time limit"):
        mp.StateTables(tmp_path / "pond", timeout=0.05).query("select max(value % 7) from range(1000000000000)")


def test_the_example_has_its_results(pond, tmp_path, monkeypatch):
    example = runpy.run_path(str(PACKAGE / "examples/turnover.py"))
    orders = [example["Order"](shop, Decimal(price)) for shop, price in [("north", "9.50"), ("south", "100"), ("west", "2.50")]]
    test = pond(example["build"]).feed("orders", orders).tick()
    assert test.state("turnover").get("north") == example["Turnover"]("north", Decimal("9.5"))
    assert example["best_shops"](test._directory.name, Decimal("9.5")) == ["south", "north"]
    monkeypatch.chdir(tmp_path)
    (tmp_path / "rates.csv").write_text("shop,rate\nwest,1.19\n")
    [[taxed]] = outputs(lambda stream: example["with_tax"](stream.with_columns(example["Order"])), orders)
    assert taxed.price == Decimal("2.98")


def test_without_the_feature_the_error_names_both_commands(monkeypatch, tmp_path):
    monkeypatch.delattr(mp._millpond, "StateTables")
    app = mp.StreamingContext("plain", directory=tmp_path)
    stream = source(app)
    for use in lambda: stream.sql("select 1"), lambda: app.sql("view", "select 1", a=stream), lambda: mp.StateTables(tmp_path):
        with pytest.raises(
            mp.ConfigurationError, match="`make wheel FEATURES=sql`.*`pip install .*--config-settings features=sql"
        ):
            use()


def test_the_wheel_has_the_licences_of_the_feature():
    with zipfile.ZipFile(os.environ["MILLPOND_WHEEL"]) as wheel:
        [text] = [wheel.read(name).decode() for name in wheel.namelist() if name.endswith("CRATES.txt")]
    assert all(f"\n{crate} " in text for crate in ["datafusion", "sqlparser", "alloc-stdlib"])


Fruit = enum.Enum("Fruit", {"APPLE": "apple"})
Size = enum.IntEnum("Size", {"LARGE": 10})


def test_a_member_of_an_enum_finds_itself_in_state(tmp_path):
    app, channel = mp.StreamingContext("shop", directory=tmp_path, batch_interval=0.1), mp.Channel()
    app.source("in", channel).to_table("sizes").served()
    with app.start():
        channel.push_blocking((Fruit.APPLE, Size.LARGE))
    query = "select count(*) from sizes where key = $1 and value = $2"
    assert mp.StateTables(tmp_path).query(query, Fruit.APPLE, Size.LARGE, row_type=int) == [1]
    with pytest.raises(TypeError, match=r"parameter \$1 is both a member and a text"):
        mp.StateTables(tmp_path).query(query, enum.Enum("Text", {"APPLE": "apple"}, type=str).APPLE, Size.LARGE)
