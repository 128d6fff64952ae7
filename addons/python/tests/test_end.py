"""Runs to the end of real files, and the recipes that need that."""

import json
import os
import signal
import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

import millpond as mp
import pytest
from conftest import PACKAGE, lines_in, put
from pipelines import collect

START_MS = 1_740_000_000_000 // 86_400_000 * 86_400_000


@dataclass
class Sale:
    shop: str
    ms: int


class Shop(NamedTuple):
    code: str
    town: str


def sales_in(place, name, *sales):
    put(place / "in", name, "".join(json.dumps({"shop": shop, "ms": START_MS + 1000 * second}) + "\n" for shop, second in sales))


def opened(place):
    app = mp.StreamingContext("end", directory=place / "pond", batch_interval=0.05)
    return app, app.source("sales", mp.FileSource(place / "in"), Sale)


def test_a_view_returns_its_last_rows_and_the_next_run_continues(tmp_path):
    def counts():
        app, sales = opened(tmp_path)
        query = "select shop, count(*) from sales group by shop"
        return sorted(app.run_to_end(app.sql("counts", query, tuple[str, int], sales=sales)))

    sales_in(tmp_path, "a", *[("a", 1)] * 3000, ("b", 2))
    assert counts() == [("a", 3000), ("b", 1)]
    sales_in(tmp_path, "b", ("b", 3))
    assert counts() == [("b", 2)]


def test_windows_close_whatever_the_order_of_the_files_and_later_input_is_refused(tmp_path):
    def days():
        app, sales = opened(tmp_path)
        timed = sales.event_time("time", lambda sale: sale.ms, out_of_orderness=60)
        return [count for _, count in app.run_to_end(timed.key_by(lambda _: "all").tumbling(86_400).count("days"))]

    for finished, day in enumerate((2, 0, 1)):
        sales_in(tmp_path, f"day-{day}", *[("a", day * 86_400 + row * 40) for row in range(2000 + day)])
        os.utime(tmp_path / f"in/day-{day}", (time.time() - 600 + finished,) * 2)
    assert sorted(days()) == [2000, 2001, 2002]
    sales_in(tmp_path, "late", ("a", 400_000))
    with pytest.raises(mp.ConfigurationError, match=r"`time` has run to its end.*new directory"):
        days()


HOURS = """
import millpond as mp

app = mp.StreamingContext("hours", directory="pond", batch_interval=0.05)
sales = app.source("sales", mp.FileSource("in"), dict).event_time("time", lambda sale: sale["ms"], out_of_orderness=3600)
sales.key_by(lambda _: "all").tumbling(3600).count("hours").map(lambda pair: pair[1]).sink("out", mp.FileSink("out"))
app.run_to_end()
"""


@pytest.mark.parametrize("point", ["plan-synced", "state-applied", "files-renamed"])
def test_each_window_is_written_once_however_late_the_run_is_killed(start, tmp_path, point):
    sales_in(tmp_path, "a", *[("a", 3600 * hour) for hour in (0, 1, 1, 2, 2, 2)])
    ends = []
    while 0 not in ends:
        ends.append(start(HOURS, MILLPOND_FAILPOINTS=f"{point}=kill@{len(ends) + 1}").wait())
        assert ends[-1] in (0, -signal.SIGKILL)
    assert len(ends) > 1 and sorted(lines_in(tmp_path / "out")) == ["1", "2", "3"]


def shop_of(sale: Sale) -> Shop:
    return Shop(sale.shop, "Ulm")


def pair_of(sale: Sale) -> tuple[str, Shop | None]:
    return sale.shop, shop_of(sale)


def test_tables_of_files_and_of_annotated_functions_have_columns(tmp_path):
    sales_in(tmp_path, "a", ("a", 1), ("b", 2))
    (tmp_path / "shops [new].csv").write_text("code,town\na,Bern\n")
    app, sales = opened(tmp_path)
    tables = {
        "listed": app.table("shops", mp.FileSource(tmp_path / "shops [new].csv", format="csv"), Shop, key="code"),
        "keyed": sales.map(shop_of).key_by(lambda shop: shop.code).to_table("keyed"),
        "paired": sales.map(pair_of).to_table("paired"),
    }
    query = """select l.town, k.town, p.town from sales s join listed for system_time as of batch_time() l on l.key = s.shop
        join keyed k on k.code = s.shop join paired p on p.key = s.shop"""
    shown = []
    view = app.sql("towns", query, tuple[str, str, str], sales=sales, **tables).retain_forever("sales").explain(shown.append)
    assert app.run_to_end(view) == [("Bern", "Ulm", "Ulm")]
    assert "towns.sql-1-look-up, by shop, keeps nothing\ntowns.sql-2-join, by shop, keeps all rows of both sides" in shown[0]


def test_an_order_gets_the_rate_of_its_time_and_none_after_a_removal(pond):
    def build(app):
        orders = app.source("orders", mp.KafkaSource("localhost:1", "orders"), Sale)
        orders = orders.event_time("time", lambda sale: sale.ms, out_of_orderness=100, at_most_ahead=timedelta.max)
        rates = app.table("rates", mp.KafkaSource("localhost:1", "rates"), int).versioned(1)
        query = "select o.ms, r.value from orders o left join rates for system_time as of o.ms r on o.shop = r.key"
        collect(app.sql("rated", query, tuple[int, int | None], orders=orders, rates=rates).stream())

    test = pond(build)
    for second, rate in (10, b"2"), (20, b"3"), (30, None), (40, b"7"):
        test.feed("rates", [mp.KafkaRecord(b"eur", rate, timestamp_ms=START_MS + 1000 * second)]).tick().crash()
    test.feed("orders", [{"shop": "eur", "ms": START_MS + 1000 * second} for second in (20, 5, 35, 40, 15)])
    assert [rate for _, rate in sorted(test.tick(4).output("out"))] == [None, 2, 3, None, 7]


def at(minute):
    return datetime(2025, 3, 4, 10, minute, tzinfo=UTC).isoformat()


def test_the_gallery_finds_a_takeover(start, tmp_path):
    logins = [("ann", minute, minute == 4) for minute in range(1, 5)] + [("bob", minute, minute == 9) for minute in (1, 2, 3, 9)]
    (tmp_path / "logins.csv").write_text("account,tried,is_accepted\n" + "".join(f"{a},{at(m)},{ok}\n" for a, m, ok in logins))
    program = start(PACKAGE / "examples/account_takeovers.py")
    assert (program.wait(), program.said()) == (0, "ann was entered at 10:04 after 3 failures\n")


def test_the_gallery_converts_orders(start, tmp_path):
    (tmp_path / "rates.csv").write_text(f"currency,since,euros\nusd,{at(10)},0.9\nusd,{at(20)},0.8\n")
    orders = "".join(f"{minute},{at(minute)},10.50,usd\n" for minute in (25, 5, 15))
    (tmp_path / "orders.csv").write_text("id,placed,price,currency\n" + orders)
    program = start(PACKAGE / "examples/exchange_rates.py")
    assert (program.wait(), program.said()) == (0, "5 None\n15 9.45\n25 8.40\n")
