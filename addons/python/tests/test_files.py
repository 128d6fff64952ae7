"""Files as people save them, the options of their source, and where a malformed record was read."""

import dataclasses
import enum
import gzip
import os
import re
import time
from datetime import date
from decimal import Decimal
from typing import NamedTuple

import millpond as mp
import msgspec
import pyarrow
import pydantic
import pytest
from conftest import until
from millpond.testing import Pond
from typing_extensions import TypedDict


@dataclasses.dataclass
class Order:
    zip_code: str
    price: Decimal
    day: date | None
    count: int = 1


class Size(enum.IntEnum):
    SMALL = 1


class Model(pydantic.BaseModel):
    code: str = pydantic.Field(alias="zip")
    size: Size
    id: int


class Struct(msgspec.Struct, rename={"code": "zip"}):
    code: str
    paid: bool


class Named(NamedTuple):
    size: Size
    tags: list[int]


class Keys(TypedDict):
    size: float


@pytest.fixture
def read(tmp_path):
    """Adds files, and runs until `count` records have come. Returns them, and the number of malformed ones."""

    def read(files, count, record_type=str, *, path="in", split=False, mtime=1e9, **options):
        (tmp_path / "in").mkdir(exist_ok=True)
        for name, content in files.items():
            (tmp_path / "in" / name).write_bytes(content)
            os.utime(tmp_path / "in" / name, (mtime, mtime))
        settings = {"batch_interval": 0.02, "state_backend": "memory", "task_attempts": 1, "recovery_attempts": 0}
        app, seen = mp.StreamingContext("files", directory=tmp_path / "pond", **settings), []
        source = mp.FileSource(tmp_path / path, quiet_time=0, **options)
        records = app.source("in", source, record_type)
        for stream in records.split_errors() if split else [records]:
            stream.for_each_batch(lambda batch, _: seen.extend(batch))
        with app.start() as running:
            until("the records", lambda: running.await_termination(0.01) or len(seen) >= count)
            running.await_committed(running.progress().planned_ms + 20)
            return seen, int(re.search(r"^millpond_malformed_records_total\S* (\d+)", running.prometheus(), re.M)[1])

    return read


def test_text_is_the_same_however_it_is_saved(read):
    text = "tea\r\ncafé\r"
    marked = text.encode("utf-8-sig")
    files = {name: text.encode(name) for name in ("utf-8-sig", "utf-16", "latin-1")}
    files |= {"gzip": gzip.compress(marked) + bytes(512), "plain.gz": marked}
    files |= {"zstd": pyarrow.compress(marked, "zstd", asbytes=True)}
    with pytest.raises(mp.TaskFailed, match=r"latin-1, line 2, byte 5: .*not UTF-8.*set `encoding`") as failure:
        read(files, 12)
    assert "split_malformed" not in str(failure.value)
    assert read({}, 12, encoding="cp1252") == (["tea", "café"] * 6, 0)


def test_json_is_read_from_arrays_and_indented_values(read):
    files = {"a": b'[{"a":1},{"a":1}]', "b": b'\xef\xbb\xbf{\n "a": 1\n}\n\n'}
    assert read(files, 3, dict) == ([{"a": 1}] * 3, 0)


def test_json_errors_have_a_place_and_are_counted(read):
    with pytest.raises(mp.TaskFailed, match=r"(?s)no JSON.*in/a, line 3, byte 3"):
        read({"a": b'1\n\n{oops\n"x"\n'}, 3, int)
    (good, broken, unfit), malformed = read({}, 3, int, split=True)
    assert (good, broken.record, unfit.record, malformed) == (1, "{oops", "x", 2)
    assert broken.error.endswith("in/a, line 3, byte 3)") and unfit.error.endswith("in/a, line 4, byte 9)")


def test_the_settings_that_errors_advise_read_the_same_batch(read):
    file = "Orders;;\r\n\r\nDay;Zip Code;PRICE;count\r\n03/04/2026;02134;1.234,50;\r\n;7;1;2.000\r\n".encode("utf-16")
    with pytest.raises(mp.TaskFailed, match=r"(?s)Set `date_order`.*in/a, line 4"):
        read({"a": file}, 2, Order, format="csv")
    with pytest.raises(mp.TaskFailed, match="`count`.*Set `decimal_mark`"):
        read({}, 2, Order, format="csv", date_order="day_first")
    orders, _ = read({}, 2, Order, format="csv", date_order="day_first", decimal_mark="comma")
    assert orders == [Order("02134", Decimal("1234.50"), date(2026, 4, 3)), Order("7", Decimal(1), None, 2000)]


def test_rows_that_do_not_fit_are_skipped_and_counted(read):
    files = {"a": b"size,tags\n1,[]\n2,[]\n1\n", "b": b"size,tags\n1,2\n"}
    assert read(files, 1, Named, format="csv", skip_malformed=True) == ([Named(Size.SMALL, [])], 3)


@pytest.mark.parametrize(
    ("record_type", "record"),
    [
        (dict, {"zip": "007", "size": "1", "id": str(2**70), "paid": "TRUE", "tags": "[1,2]"}),
        (tuple[str, int | float, int, bool, str], ("007", 1, 2**70, True, "[1,2]")),
        (Model, Model(zip="007", size=Size.SMALL, id=2**70)),
        (Struct, Struct("007", True)),
        (Named, Named(Size.SMALL, [1, 2])),
        (Keys, {"size": 1.0}),
    ],
)
def test_a_row_fills_each_kind_of_type(record_type, record):
    seen, source = [], mp.FileSource("in", format="csv")
    with Pond(lambda app: app.source("in", source, record_type).for_each_batch(lambda batch, _: seen.extend(batch))) as pond:
        pond.feed("in", ["zip,size,id,paid,tags", f'007,1,{2**70},TRUE,"[1,2]"']).tick()
    assert seen == [record]


def test_a_pattern_a_filter_and_a_limit_choose_what_is_read(read):
    files = {"a": b"a\n", "b": b"b\n", "c": b"too long\nc\n"}
    options = {"filter": lambda path: not path.endswith("b"), "line_limit_bytes": 3, "skip_malformed": True}
    assert read(files, 1, path="in/[bc]", mtime=time.time() + 7200, future_files=True, **options) == (["c"], 1)


@pytest.mark.parametrize(
    ("options", "text"), [({}, b'{"size":1}\n{"size":1%s}\n{"size":2}\n'), ({"format": "csv"}, b"size\n1\n1%s\n2\n")]
)
def test_split_errors_gets_long_lines_and_faults_of_whole_files(read, options, text):
    files = {"long": text % (b"0" * 200), "packed": gzip.compress(text)[:-4]}
    seen, malformed = read(files, 4, Keys, split=True, line_limit_bytes=100, **options)
    assert [one for one in seen if isinstance(one, dict)] == [{"size": 1}, {"size": 2}]
    long, packed = (repr(one) for one in seen if isinstance(one, mp.Failed))
    assert "in/long, line " in long and "in/packed" in packed and "damaged" in packed
    assert malformed == 2


def test_a_file_in_place_of_a_directory_is_read_alone(read):
    assert read({"a.log": b"a\n", "a.log.1": b"b\n"}, 1, path="in/a.log") == (["a"], 0)


def test_the_first_start_reads_existing_files_and_the_directories_of_partitions(read, tmp_path):
    for name in "day=1", "done":
        (tmp_path / "in" / name).mkdir(parents=True)
    assert read({"a": b"a\n", "day=1/b": b"b\n", "done/c": b"c\n"}, 2) == (["a", "b"], 0)


def test_a_lost_file_can_be_skipped(read, tmp_path):
    assert read({"a": b"a\n" * 100_000}, 1, batch_limit_bytes=10)[0][0] == "a"
    (tmp_path / "in/a").unlink()
    with pytest.raises(mp.Error, match='on_lost_file="skip"'):
        read({}, 1)
    assert read({"b": b"b\n"}, 1, on_lost_file="skip") == (["b"], 0)


@pytest.mark.parametrize(
    "options", [{"separator": ";"}, {"separator": "ab", "format": "csv"}, {"on_lost_file": "go"}, {"partition_bytes": 0}]
)
def test_a_wrong_option_is_named(options):
    with pytest.raises(ValueError, match=next(iter(options))):
        mp.FileSource("in", **options)


@pytest.mark.parametrize(
    ("text", "why"), [("a\nb", "Its end is incomplete"), ("a\n" * 100_000, "has a backlog")], ids=["end", "many"]
)
def test_a_stop_warns_of_what_it_leaves_in_a_file(tmp_path, caplog, text, why):
    (tmp_path / "in").mkdir()
    app, seen = mp.StreamingContext("app", directory=tmp_path / "pond", batch_interval=0.05), []
    source = mp.FileSource(tmp_path / "in", batch_limit_bytes=10)
    app.source("in", source).for_each_batch(lambda batch, _: seen.extend(batch))
    with (tmp_path / "in/export").open("w") as file:
        print(text, end="", file=file, flush=True)
        with app.start():
            until("a line", lambda: seen)
    until("the warning", lambda: why in caplog.text and "in/export" in caplog.text)
