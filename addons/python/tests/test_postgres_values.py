"""The values that Postgres gets from a sink, and those that the rows of a source get from Postgres."""

from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import millpond as mp
import pydantic
import pytest
from conftest import LIMIT_SECONDS
from millpond._postgres import Rows
from test_altered_tables import shop  # noqa: F401
from test_changes import psql, server  # noqa: F401
from test_connectors import create
from test_mirrors import kept, send, wait
from test_registries import application

# ruff: noqa: F811


def write(shop, directory, *records, **options):
    """Starts the application anew, and returns the rows of the table."""
    app, channel = application(directory, "values"), mp.Channel()
    app.source("in", channel).sink("out", mp.PostgresSink(shop, "t", **options))
    with app.start():
        for record in records:
            channel.push_blocking(record)
    return psql(shop, "SET timezone = 'UTC'; TABLE t ORDER BY 1")


def test_an_upsert_of_dicts_replaces_its_row_after_a_restart_unless_it_patches(shop, tmp_path):
    psql(shop, "CREATE TABLE t (id int PRIMARY KEY, coupon text, note text); INSERT INTO t VALUES (1, NULL, 'kept')")
    assert write(shop, tmp_path, {"id": 1, "coupon": "X"}, upsert="id") == ["1|X|kept"]
    assert write(shop, tmp_path, {"id": 1}, upsert="id", patches=True) == ["1|X|kept"]
    assert write(shop, tmp_path, {"id": 1}, upsert="id") == ["1||kept"]


def test_the_tasks_of_a_cluster_and_of_its_successor_know_each_others_columns(brokers, shop, tmp_path):
    psql(shop, "CREATE TABLE t (id int PRIMARY KEY, name text, coupon text)")
    create(brokers, "coupons-in", partitions=2)

    def cluster(tasks):
        return mp.Cluster(brokers, checkpoints=str(tmp_path / f"store-{tasks}"), tasks=tasks, only=range(tasks))

    def life(tasks, *steps):
        app = application(tmp_path, f"coupons{tasks}", cluster=cluster(tasks), batch_interval=0.1)
        if tasks == 2:
            app.rescale_from("coupons1", cluster(1))
        app.source("in", mp.KafkaSource(brokers, "coupons-in"), dict).sink("out", mp.PostgresSink(shop, "t", upsert="id"))
        with app.start() as running:
            for partition, record in steps:
                send(brokers, "coupons-in", [(0, "1", {"id": 1} | record)], partition=partition)
                wait(running, "the row", lambda: psql(shop, "SELECT name FROM t") == [record["name"]])  # noqa: B023
        return psql(shop, "TABLE t")

    assert life(1, (0, {"name": "a", "coupon": "X"})) == ["1|a|X"]
    assert life(2, (1, {"name": "b"})) == ["1|b|"]
    psql(shop, "ALTER TABLE t ADD city text")
    assert life(2, (0, {"name": "c", "city": "Rome"}), (1, {"name": "d"})) == ["1|d||"]


def test_times_and_decimals_are_converted_by_their_columns(shop, tmp_path):
    psql(shop, "CREATE TABLE t (local timestamp, day date, price numeric(10, 2), ratio real, span interval hour)")
    late = datetime(2026, 3, 1, 23, tzinfo=timezone(timedelta(hours=-5)))
    row = late, late, Decimal("5.9381"), Decimal("1234567.89"), timedelta(minutes=90)
    assert write(shop, tmp_path, row) == ["2026-03-02 04:00:00|2026-03-01|5.94|1.2345679e+06|01:00:00"]


@pytest.mark.parametrize(("column", "value", "advice"), [("text", b"a", "Decode"), ("int", timedelta(0), "total_seconds")])
def test_a_value_without_a_meaning_in_its_column_stops_the_sink(column, value, advice, shop, tmp_path):
    psql(shop, f"CREATE TABLE t (v {column})")
    with pytest.raises(mp.ConfigurationError, match=f"column `v` of table t.*{advice}"):
        write(shop, tmp_path, {"v": value})


class Buyer(pydantic.BaseModel):
    full_name: str = pydantic.Field(alias="fullName")


@pytest.mark.parametrize("column", ["full_name", '"fullName"'])
def test_a_field_fills_the_column_of_its_name_or_of_its_alias(column, shop, tmp_path):
    psql(shop, f"CREATE TABLE t ({column} text PRIMARY KEY)")
    assert write(shop, tmp_path, Buyer(fullName="Ann"), upsert=column.strip('"')) == ["Ann"]


@pytest.mark.parametrize(
    ("annotation", "type_id", "text", "value"),
    [
        (Any, 1007, "[0:1]={7,8}", [7, 8]),
        (Any, 3802, '"123"', "123"),
        (Any, 3802, "null", None),
        (Any, 3802, "[1.000000000000000001]", [1.0]),
        (float, 20, "9007199254740993", 2.0**53),
        (float, 1700, "12345678901234567.89", 12345678901234568),
    ],
)
def test_a_column_is_read_as_by_psycopg(annotation, type_id, text, value):
    assert Rows(dict[str, annotation]).row([("v", type_id, text)]) == {"v": value}


@dataclass
class Call:
    v: timedelta
    note: str = "none"


class Rent(pydantic.BaseModel):
    v: timedelta


def test_a_field_without_a_column_keeps_its_default():
    assert Rows(Call).row([("v", 1186, "PT1S")]) == Call(timedelta(seconds=1))


@pytest.mark.parametrize(("cls", "column"), [(Call, "int DEFAULT 30"), (Rent, "interval DEFAULT '1 month'")])
def test_a_duration_without_a_unit_stops_a_source_that_skips_malformed_rows(cls, column, shop, tmp_path):
    psql(shop, f"CREATE TABLE {(table := cls.__name__.lower())} (id int PRIMARY KEY, v {column}); INSERT INTO {table} VALUES (1)")
    app = application(tmp_path)
    kept(app.source("in", mp.PostgresSource(shop, table, skip_malformed=True), cls))
    with pytest.raises(mp.ConfigurationError, match="column v is no timedelta"), app.start() as running:
        running.await_termination(LIMIT_SECONDS)


def test_money_is_no_decimal():
    with pytest.raises(ValueError, match=r"column v: money .* make the column a numeric"):
        Rows(dict[str, Decimal]).row([("v", 790, "$1.50")])
