"""Tokens, secrets, settings as they come out of the environment, and text that a sink has to keep."""

import csv
import dataclasses
import http.client
from contextlib import closing
from datetime import date
from decimal import Decimal
from pathlib import Path

import millpond as mp
import pytest
from conftest import until


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def start(source=None, sink=None, **settings):
    app = mp.StreamingContext("app", **{"directory": "pond", "batch_interval": 0.05} | settings)
    app.source("in", source or mp.Channel()).sink("out", sink or mp.FileSink("out"))
    return app.start()


def write(records, **options):
    with start(channel := mp.Channel(), mp.FileSink("out", **options)):
        for record in records:
            channel.push_blocking(record)
    return [path.read_text() for path in sorted(Path("out").glob("batch-*/*"))]


def status(target, host="localhost"):
    with closing(http.client.HTTPConnection(Path("pond/console").read_text(), timeout=30)) as connection:
        connection.request("GET", target, headers={"Host": host})
        return connection.getresponse().status


def test_an_empty_variable_opens_no_console(monkeypatch, caplog):
    monkeypatch.setenv("MILLPOND_CONSOLE_TOKEN", "")
    with start(console="127.0.0.1:0", console_token="correct horse\n", console_host="pond.internal"):
        assert [status("/?token="), status("/?token=correct%20horse", "pond.internal"), status("/", "other")] == [401, 303, 421]
    until("the warning", lambda: "MILLPOND_CONSOLE_TOKEN is empty" in caplog.text)
    with pytest.raises(mp.ConfigurationError, match="token is empty"):
        start(console="127.0.0.1:0")


@pytest.mark.parametrize(
    ("settings", "error", "text"),
    [
        ({"directory": "~/pond"}, mp.ConfigurationError, "begins with `~`"),
        ({"directory": ""}, mp.ConfigurationError, "`directory` is an empty text"),
        ({"sink": mp.FileSink(Path("s3://bucket/out"))}, mp.ConfigurationError, "both slashes"),
        ({"memory_bytes": 512}, mp.ConfigurationError, "memory_bytes"),
        ({"batch_interval": "1"}, TypeError, "batch_interval must be a number"),
        ({"checkpoint_interval": float("inf")}, ValueError, "checkpoint_interval must be whole"),
    ],
)
def test_a_near_miss_is_refused_by_name(settings, error, text):
    with pytest.raises(error, match=text):
        start(**settings)


@pytest.mark.parametrize(("role", "connector"), [("source", mp.FileSource), ("sink", mp.FileSink)])
def test_a_secret_in_a_url_is_refused_and_not_stored(role, connector):
    # Without the guard, the unknown setting would stop it before any request.
    files = connector("s3a://id:sesame@shop/orders", settings={"unknown": 1})
    with pytest.raises(mp.ConfigurationError, match="must not contain credentials") as raised, start(**{role: files}) as running:
        running.await_termination(30)
    assert "sesame" not in str(raised.value)
    assert not [path for path in Path("pond").rglob("*") if path.is_file() and b"sesame" in path.read_bytes()]


def test_a_tab_in_a_key_is_escaped():
    assert write([("tea\t9", 1)]) == ["tea\\t9\t1\n"]


@dataclasses.dataclass
class Payment:
    note: str | None
    amount: Decimal
    day: date


def test_csv_has_each_value_below_its_name():
    records = [Payment('=a,"b"\nc', Decimal("-1.50"), date(2026, 3, 4)), {"tags": [1, 2], "amount": -(10**50), "done": True}]
    rows = [row for text in write(records, format="csv") for row in csv.DictReader(text.splitlines(keepends=True))]
    assert [{name: cell for name, cell in row.items() if cell} for row in rows] == [
        {"note": '\'=a,"b"\nc', "amount": "-1.50", "day": "2026-03-04"},
        {"tags": "[1,2]", "amount": str(-(10**50)), "done": "true"},
    ]
    assert list(rows[1]) == ["note", "amount", "day", "tags", "done"]


def test_csv_has_options():
    assert write([("=a", (None, -1))], format="csv", columns=["a", "b", "c"], separator=";", exact=True) == ["a;b;c\n=a;;-1\n"]
    with pytest.raises(ValueError, match="need format='csv'"):
        mp.FileSink("out", separator=";")
