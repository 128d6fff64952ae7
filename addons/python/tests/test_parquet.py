"""Parquet files of other programs as a source."""

import math
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal

import millpond as mp
import pyarrow
import pyarrow.parquet
import pytest
from test_mirrors import context, kept, wait

ROW = {
    "id": 2**53 + 1,
    "price": Decimal("12345678901234567890.12"),
    "at": datetime(9999, 12, 31, 1, 2, 3, 4, tzinfo=UTC),
    "scan": b"\xff\x00",
    "lines": [{"day": date(2026, 5, 6), "share": math.inf}],
    "note": None,
}


@dataclass
class Order:
    id: int
    price: Decimal
    year: int
    zip: str


def records(tmp_path, row_type, count, **options):
    app = context(tmp_path, row_type.__name__)
    found = kept(app.source("in", mp.FileSource(tmp_path / "in", format="parquet", **options), row_type))
    with app.start() as running:
        wait(running, "the rows", lambda: len(found) >= count)
    return found


@pytest.mark.parametrize("options", [{"compression": "gzip"}, {"compression": "zstd", "use_deprecated_int96_timestamps": True}])
def test_rows_keep_their_types_and_get_those_of_their_folders(tmp_path, options):
    (folder := tmp_path / "in/year=2026/zip=12345").mkdir(parents=True)
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist([ROW] * 3), folder / "part-0.parquet", row_group_size=2, **options)
    (folder / "_SUCCESS").touch()
    assert records(tmp_path, dict, 3) == [ROW | {"year": 2026, "zip": 12345}] * 3
    assert records(tmp_path, Order, 3) == [Order(ROW["id"], ROW["price"], 2026, "12345")] * 3


def test_a_file_of_another_format_and_a_table_are_refused(tmp_path):
    (tmp_path / "in").mkdir()
    (tmp_path / "in/orders.csv").write_text("id\n1\n")
    with pytest.raises(mp.Error, match="orders.csv"):
        records(tmp_path, dict, 1, quiet_time=0)
    (tmp_path / "in/_delta_log").mkdir()
    (tmp_path / "in/_delta_log/00000000000000000000.json").touch()
    with pytest.raises(mp.ConfigurationError, match="is the log of a table"):
        records(tmp_path, Order, 1)
