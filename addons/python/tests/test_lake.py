"""Parquet, Delta and Iceberg. DuckDB reads what was written."""

import enum
import functools
import json
import subprocess
import sys
import urllib.request
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import duckdb
import duckdb_extension_delta
import millpond as mp
import pydantic
import pytest
from conftest import server_of


@functools.cache
def database():
    db = duckdb.connect(config={"autoinstall_known_extensions": False})
    db.load_extension(str(next(Path(duckdb_extension_delta.__path__[0]).glob("extensions/*/delta.duckdb_extension"))))
    return db


def read(table):
    return database().sql(f"FROM {table}").to_arrow_table().to_pylist()


def write(directory, sink, *rows):
    app, channel = mp.StreamingContext("lake", directory=directory / "pond", batch_interval=0.02, task_attempts=1), mp.Channel()
    app.source("in", channel).sink("out", sink)
    with app.start():
        for row in rows:
            channel.push_blocking(row)


Color = enum.Enum("Color", ["RED"])


class Line(NamedTuple):
    price: Decimal
    day: date | None


@dataclass
class Sale:
    id: UUID
    at: datetime
    price: Decimal
    note: str | None
    lines: list[Line]
    stock: dict[str, float]
    color: Color
    kind: Literal["new", "used"]
    took: timedelta
    scan: bytes
    more: Any


AT, CENTS = datetime(2026, 7, 1, 12, 0, 0, 5, ZoneInfo("Europe/Berlin")), Decimal("12345678901234567.89")
SALE = Sale(
    UUID(int=7), AT, CENTS, None, [Line(CENTS, AT.date())], {"a": 1}, Color.RED, "new", timedelta(0, 1), b"\xff", {"a": [1]}
)
ROW = vars(SALE) | {"id": str(SALE.id), "stock": [("a", 1.0)], "color": "RED", "took": 10**6, "more": '{"a":[1]}'}
ROW |= {"lines": [{"price": CENTS, "day": AT.date()}]}


def test_delta_has_the_types_of_the_annotations_and_continues_after_a_restart(tmp_path):
    for _ in range(2):
        write(tmp_path, mp.DeltaSink(tmp_path / "table", Sale, partition_by="kind", properties={"owner": "us"}), SALE)
    assert read(f"delta_scan('{tmp_path}/table')") == [ROW, ROW]
    log = "".join(file.read_text() for file in tmp_path.glob("table/_delta_log/*.json"))
    assert '"partitionColumns":["kind"]' in log and '"owner":"us"' in log


def test_iceberg_has_them_too_and_takes_a_transform(tmp_path):
    with server_of("iceberg") as catalog:
        write(tmp_path, mp.IcebergSink(catalog["url"], "shop.sales", Sale, partition_by=["day(at)"]), SALE)
        table = json.load(urllib.request.urlopen(f"{catalog['url']}/v1/namespaces/shop/tables/sales"))["metadata"]
        assert read(f"read_parquet('{table['location']}/**/*.parquet', hive_partitioning = false)") == [ROW]
    assert [field["type"].replace(" ", "") for field in table["schemas"][0]["fields"][:3]] == [
        "uuid",
        "timestamptz",
        "decimal(38,18)",
    ]
    assert table["partition-specs"][0]["fields"][0]["transform"] == "day"
    assert table["snapshots"][-1]["summary"]["added-records"] == "1"


def test_parquet_takes_objects_dicts_and_tuples(tmp_path):
    rows = Line(CENTS, None), {"price": CENTS}, (CENTS, None)
    write(tmp_path, mp.ParquetSink(tmp_path / "files", {"price": Decimal, "day": date | None}), *rows)
    assert read(f"'{tmp_path}/files/**/*.parquet'") == [{"price": CENTS, "day": None}] * 3


class Model(pydantic.BaseModel):
    price: Decimal = pydantic.Field(max_digits=6, decimal_places=2)
    local: pydantic.NaiveDatetime
    third: Decimal
    secret: str = pydantic.Field("hidden", exclude=True)


def test_a_model_and_column_types_choose_the_columns(tmp_path):
    model = Model(price="1.5", local=datetime(2026, 1, 1), third=Decimal(1) / 3)
    write(tmp_path, mp.DeltaSink(tmp_path / "table", Model, column_types={"third": "decimal(4, 3)"}), model)
    assert repr(read(f"delta_scan('{tmp_path}/table')")) == repr(
        [{"price": Decimal("1.50"), "local": model.local, "third": Decimal("0.333")}]
    )


@pytest.mark.parametrize(
    ("annotation", "value", "message"),
    [
        (datetime, datetime(2026, 1, 1), "local_timestamp"),
        (int, None, "cell"),
        (int, 2**63, "64 bits"),
        (int, "1", "cell"),
        (int | float, 2**53 + 1, "without rounding"),
        (Decimal, Decimal(10**20), "38 digits"),
    ],
)
def test_a_value_that_does_not_fit_is_refused(tmp_path, annotation, value, message):
    with pytest.raises(mp.TaskFailed, match=message):
        write(tmp_path, mp.DeltaSink(tmp_path / "table", {"cell": annotation}), (value,))
    assert read(f"delta_scan('{tmp_path}/table')") == []


def test_mistakes_in_columns_are_refused_at_their_line():
    for row_type, types, message in [(dict, {}, "row_type"), (Line, {"x": "date"}, "no such"), (Line, {"day": "x"}, "types are")]:
        with pytest.raises((TypeError, ValueError), match=message):
            mp.DeltaSink("unused", row_type, column_types=types)


STAGING = """
import asyncio, os, signal, sys, time
import millpond as mp
name, row, end = sys.argv[1:]
app, channel = mp.StreamingContext("lake", directory="pond", batch_interval=0.1, checkpoint_interval=0.2), mp.Channel()
app.source("in", channel).sink(name, mp.DeltaSink(os.path.abspath("table"), {"row": str}))
with app.start() as running:
    channel.push_blocking({"row": row})
    asyncio.run(running.processed())
    if end == "kill":
        committed = running.progress().committed_ms
        while running.progress().snapshot_ms < committed:
            time.sleep(0.02)
        os.kill(os.getpid(), signal.SIGKILL)
"""


def test_a_sink_cannot_be_renamed_while_its_committed_rows_are_staged(tmp_path):
    def run(*arguments):
        return subprocess.run([sys.executable, "-c", STAGING, *arguments], cwd=tmp_path, capture_output=True, text=True)

    assert run("old", "a", "kill").returncode == -9
    assert "sink `old` is not in the program any more, and has not uploaded" in run("new", "x", "stop").stderr
    run("old", "b", "stop").check_returncode()
    run("new", "c", "stop").check_returncode()
    assert sorted(found["row"] for found in read(f"delta_scan('{tmp_path}/table')")) == ["a", "b", "c"]


def test_an_int_fits_a_column_of_decimals(tmp_path):
    sink = mp.DeltaSink(tmp_path / "table", {"sum": Decimal, "lines": list[Line]}, column_types={"sum": "decimal(4, 2)"})
    write(tmp_path, sink, (sum([]), [Line(7, None)]))
    assert read(f"delta_scan('{tmp_path}/table')") == [{"sum": 0, "lines": [{"price": 7, "day": None}]}]


def test_an_offset_can_have_seconds(tmp_path):
    rows = [{"at": datetime(1890, 1, 1, tzinfo=ZoneInfo(zone))} for zone in ("Europe/Berlin", "Africa/Monrovia")]
    write(tmp_path, mp.DeltaSink(tmp_path / "table", {"at": datetime}), *rows)
    assert read(f"delta_scan('{tmp_path}/table') ORDER BY 1") == rows


def test_unions_of_exact_numbers_and_of_texts_have_no_quotes(tmp_path):
    sink = mp.DeltaSink(tmp_path / "t", {"sum": int | Decimal, "id": str | UUID | Color, "day": date | datetime | None})
    write(tmp_path, sink, (0, "a", date(2026, 1, 2)), (Decimal("1.5"), UUID(int=1), None), (2, Color.RED, None))
    rows = [tuple(row.values()) for row in read(f"delta_scan('{tmp_path}/t') ORDER BY sum")]
    assert rows == [(0, "a", "2026-01-02"), (Decimal("1.5"), str(UUID(int=1)), None), (2, "RED", None)]


@pytest.mark.parametrize(
    ("kind", "text"), [("date", "31-12-25"), ("local_timestamp", "25-12-31T10:00:00"), ("timestamp", " 5-1-3 10:00:00Z")]
)
def test_a_year_needs_four_digits(tmp_path, kind, text):
    with pytest.raises(mp.Error, match="such as 2026-05-06"):
        write(tmp_path, mp.DeltaSink(tmp_path / "t", {"at": str}, column_types={"at": kind}), {"at": text})


@pytest.mark.parametrize("number", [1_700_000_000, 1_700_000_000_000_000])
def test_a_timestamp_refuses_seconds_and_microseconds(tmp_path, number):
    with pytest.raises(mp.Error, match="counts milliseconds") as caught:
        write(tmp_path, mp.DeltaSink(tmp_path / "t", {"at": int}, column_types={"at": "timestamp"}), {"at": number})
    assert str(number) not in str(caught.value)


@pytest.mark.parametrize(
    ("annotation", "kind", "value", "wanted"),
    [
        (Decimal, "decimal(10, 2)", Decimal("5.9381"), Decimal("5.94")),
        (Decimal, "decimal(10, 2)", Decimal("-0.005"), Decimal("-0.01")),
        (Decimal, None, Decimal(2) / 3, Decimal("0.666666666666666667")),
        (str, "local_timestamp", "2026-12-01T10:00:00.123456789", datetime(2026, 12, 1, 10, 0, 0, 123456)),
        (float, None, 2**53 + 1, 2.0**53),
        (Any, None, "a", '"a"'),
        (Any, None, [float("nan")], "[null]"),
    ],
)
def test_a_value_gets_the_form_of_its_column(tmp_path, annotation, kind, value, wanted):
    write(tmp_path, mp.ParquetSink(tmp_path / "t", {"v": annotation}, column_types=kind and {"v": kind}), {"v": value})
    assert read(f"'{tmp_path}/t/*.parquet'") == [{"v": wanted}]


def test_a_duration_does_not_fit_a_float(tmp_path):
    with pytest.raises(mp.Error, match=r"total_seconds\(\)"):
        write(tmp_path, mp.DeltaSink(tmp_path / "t", {"v": float}), {"v": timedelta(seconds=90)})


class Level(enum.IntEnum):
    LOW = 1
    HIGH = 3


def test_an_int_enum_gets_numbers_in_a_new_column_and_names_in_one_of_text(tmp_path):
    write(tmp_path / "a", mp.DeltaSink(tmp_path / "t", {"old": str}, upsert="old"), {"old": "HIGH"})
    columns = {"old": Level, "new": Level | None, "all": list[Level], "text": Level}
    sink = mp.DeltaSink(tmp_path / "t", columns, upsert="old", column_types={"text": "text"})
    write(tmp_path / "a", sink, (Level.HIGH, Level.HIGH, [Level.LOW], Level.LOW))
    assert read(f"delta_scan('{tmp_path}/t')") == [{"old": "HIGH", "new": 3, "all": [1], "text": "LOW"}]
