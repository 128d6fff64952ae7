"""Each cell of an ordinary CSV export has its right value, or is malformed. `millpond peek` finds the settings."""

import enum
import gzip
import subprocess
import sys
import types
import unicodedata
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated, Literal, NamedTuple, NewType

import millpond as mp
import msgspec
import pydantic
import pytest
from folders import Folder, row, values
from typing_extensions import TypedDict

DAY, NOON = date(2026, 3, 4), datetime(2026, 3, 4, 12, 30)
COMMA, MISSING = {"decimal_mark": "comma"}, {"missing_values": ["NA", "NULL", "\\N", "-999"]}
BAD = "<malformed>"
Price = NewType("Price", float)


class Pack(enum.IntEnum):
    ONE = 1
    THOUSAND = 1000


@pytest.fixture
def folder(tmp_path):
    return Folder(tmp_path)


def column(folder, record_type, cells, **options):
    folder.put("id;value\n" + "".join(f"{number};{cell}\n" for number, cell in enumerate(cells)))
    found = {one.id: one.value for one in folder.read(record_type, **options)}
    assert len(found) + len(folder.errors) == len(cells)
    return {cell: found.get(number, BAD) for number, cell in enumerate(cells)}


CELLS = {
    "float or word": (float | Literal["NA"], COMMA, {"1.250": 1250.0, "1,5": 1.5, "NA": "NA", "1.5": BAD}),
    "float or word, no mark": (float | Literal["NA"], {}, {"1.250": BAD, "1.5": 1.5, "19,90": 19.9, "1,250": BAD}),
    "decimal or text": (Decimal | str, COMMA, {"1.250": Decimal(1250), "2,50": Decimal("2.50"), "ask": "ask"}),
    "unclear number or text": (Decimal | str, {}, {"1,5": "1,5"}),
    "unclear date or text": (date | str, {}, {"03/04/2026": "03/04/2026", "1.2.3": "1.2.3"}),
    "integer or word": (int | Literal["NA"] | None, COMMA, {"1.000": 1000, "NA": "NA", "": None}),
    "float or boolean": (float | bool, COMMA, {"1.250": 1250.0, "yes": True}),
    "date or word": (date | Literal["open"], {"date_order": "day_first"}, {"04/03/2026": DAY, "open": "open"}),
    "time or word": (datetime | Literal["open"], {}, {"1701011200000": BAD, "2026-03-04 12.30": BAD}),
    "underscores": (Decimal, {}, {"1_0": BAD}),
    "underscores or word": (Decimal | Literal["N_A"], {}, {"1_0": BAD, "N_A": "N_A"}),
    "new type": (Annotated[Price, "EUR"], COMMA, {"1.250": 1250.0}),
    "enum": (Pack, COMMA, {"1.000": Pack.THOUSAND, "1": Pack.ONE}),
    "literal": (Literal[1, 1000], COMMA, {"1.000": 1000}),
    "boolean": (bool, {}, {"t": True, "f": False, "T": True, "x": BAD}),
    "midnight": (date, {}, {"2026-03-04 00:00:00": DAY, "2026-03-04T00:00:00.000": DAY, "2026-03-04 00:00:01": BAD}),
    "no date": (date, {}, {"04.03.26": BAD, "1701011200": BAD, "46085": BAD, "2026-02-30": BAD}),
    "no time": (datetime, {}, dict.fromkeys(["4.3.2026 12.30", "2026-03-04T12,5", "2026-03-04 12:30.5"], BAD)),
    "day with an offset": (datetime, {}, {"2026-03-04+01:00": BAD, "2026-03-04-05:00": BAD, "2026-03-04 -05:00": BAD}),
    "milliseconds": (datetime, {}, {"1701011200000": BAD}),
    "zone": (datetime, {}, {"2026-03-04 12:30:00 UTC": NOON.replace(tzinfo=UTC), "2026-03-04 12:30:00 CST": BAD}),
    "time of day": (time, {}, {"12:30": time(12, 30), "12.30": BAD, "12:30.5": BAD}),
    "short year": (date, {"date_format": "%m/%d/%y"}, {"3/4/26": DAY, "12/31/99": date(1999, 12, 31), "13/4/26": BAD}),
    "formats": (date | None, {"date_format": ["%d-%b-%y", "%d%m%Y"]}, {"04-MAR-26": DAY, "04032026": DAY, "": None}),
    "rest after a format": (date, {"date_format": "%y/%m/%d"}, {"26/03/04": DAY, "26/03/045": BAD, "26/03/04 x": BAD}),
    "format with a time": (datetime, {"date_format": "%d.%m.%Y %H.%M"}, {"4.3.2026 12.30": NOON, "4.3.2026 25.30": BAD}),
    "twelve hours": (
        datetime,
        {"date_format": "%m/%d/%y %I:%M %p"},
        {"3/4/26 12:30 PM": NOON, "3/4/26 12:30 AM": NOON.replace(hour=0)},
    ),
    "format in a union": (date | str, {"date_format": "%d.%m.%y"}, {"04.03.26": DAY, "open": "open"}),
    "format beside text": (str, {"date_format": "%d.%m.%y"}, {"04.03.26": "04.03.26"}),
    "missing": (float | None, MISSING, {"NA": None, "NULL": None, "\\N": None, "-999": None, "": None, "-9": -9.0, "NAB": BAD}),
    "missing date": (date | None, MISSING, {"NULL": None}),
    "missing text": (str | None, MISSING, {"\\N": None, "NAB": "NAB"}),
    "missing with a default": ((int, 7), MISSING, {"NA": 7, "": 7}),
    "missing but required": (int, MISSING, {"NA": BAD, "-999": BAD}),
}


@pytest.mark.parametrize(("annotation", "options", "cells"), CELLS.values(), ids=CELLS)
def test_a_cell_is_right_or_malformed(folder, annotation, options, cells):
    assert repr(column(folder, row(id=int, value=annotation), cells, **options)) == repr(cells), folder.errors


@pytest.mark.parametrize("case", ["float or word", "no time", "no date", "short year", "missing"])
@pytest.mark.parametrize("library", ["pydantic", "msgspec"])
def test_the_classes_of_libraries_get_the_same_cells(folder, library, case):
    (annotation, options, cells), name = CELLS[case], f"{library} {case}".replace(" ", "_")
    if library == "pydantic":
        record_type = pydantic.create_model(name, id=int, value=annotation)
    else:
        record_type = msgspec.defstruct(name, [("id", int), ("value", annotation)])
    assert column(folder, record_type, cells, **options) == cells, folder.errors


LENIENT = {
    "clock": (time, {"9.15": BAD, "930": BAD, "09:30": time(9, 30)}),
    "moment": (datetime | Literal["NA"], {"202603041230": BAD, "46085": BAD, "NA": "NA"}),
    "day": (date | str, {"0": BAD, "46085": "46085", "open": "open", "2026-03-04": DAY}),
    "text": (str | date, {"0": "0"}),
    "declared": (date | Literal["5"], {"5": "5"}),
    "any": (pydantic.JsonValue, {"true": True, "1_0": "1_0"}),
    "count": (int | Literal["NA"], {"1_0": BAD, "true": BAD, "10": 10}),
}


@pytest.mark.parametrize("case", LENIENT)
def test_pydantic_converts_no_cell_unchecked(folder, case):
    annotation, cells = LENIENT[case]
    assert column(folder, pydantic.create_model(f"lenient_{case}", id=int, value=annotation), cells) == cells, folder.errors


def test_the_values_of_a_dict_obey_the_settings(folder):
    assert folder.put("a;b\n1.250;NA\n").read(dict[str, float | Literal["NA"]], **COMMA) == [{"a": 1250, "b": "NA"}]


def test_a_number_for_a_duration_stops(folder):
    with pytest.raises(mp.Error, match="timedelta|duration"):
        folder.put("id,length\n1,90\n").read(row(id=int, length=timedelta))


class Booking(pydantic.BaseModel):
    day: date
    cents: Annotated[int, pydantic.BeforeValidator(lambda text: str(text).removeprefix("$"))]

    @pydantic.field_validator("day", mode="before")
    @classmethod
    def short_year(cls, text):
        return datetime.strptime(text, "%d.%m.%y").date()


def test_a_validator_gets_the_cell_that_only_it_can_read(folder):
    assert values(folder.put("day,cents\n04.03.26,$5\n").read(Booking)) == [(DAY, 5)], folder.errors


class Payment(pydantic.BaseModel, populate_by_name=True):
    id: int
    amount: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("Amount (EUR)", "Gebühr", pydantic.AliasPath("sum")))


@pytest.mark.parametrize("name", ["Amount (EUR)", "GEBÜHR", unicodedata.normalize("NFD", "Gebühr"), "sum", "amount"])
def test_each_name_that_a_class_accepts_fills_its_field(folder, name):
    assert values(folder.put(f"id,other,{name}\n1,x,5\n").read(Payment)) == [(1, 5)]
    assert folder.incidents == []


class Named(NamedTuple):
    item: str
    cents: int


class Keys(TypedDict):
    item: str
    cents: int


@pytest.mark.parametrize(
    ("record_type", "record"),
    [
        (Named, Named("07", 3)),
        (Keys, {"item": "07", "cents": 3}),
        (Payment, Payment(id=7, amount=3)),
        (dict, {"column_1": "07", "column_2": "3"}),
        (tuple[str, int], ("07", 3)),
    ],
)
def test_without_a_header_cells_go_by_position(folder, record_type, record):
    assert (folder.put("07;3\n" * 2).read(record_type, header=False), folder.incidents) == ([record] * 2, [])


def test_without_a_header_decimal_commas_do_not_silently_separate_cells(folder):
    found = values(folder.put("1,50;2,50\n3,5;4\n").read(dict, header=False))
    assert found == [("1,50", "2,50"), ("3,5", "4")] or folder.errors


def test_a_short_row_may_omit_only_what_is_optional(folder):
    folder.put("id,cents,note,count,other\n1,5,hot,2,x\n2,6\n3\n4,7,a,1,b,c\n")
    found = folder.read(row(id=int, cents=int, note=str | None, count=(int, 1)), short_rows=True)
    assert values(found) == [(1, 5, "hot", 2), (2, 6, None, 1)]
    assert "cents" in folder.errors[0] and "6 cells" in folder.errors[1]


@pytest.mark.parametrize(
    ("quotes", "cells"),
    [
        ("none", {text: text for text in ['"Heroes" live', '"Open', '""', "c:\\", 'Single 12"']}),
        ("backslash", {r'"a \"b\";"': 'a "b";', r'"c:\\"': "c:\\", '"d\\"\ne"': 'd"\ne', "plain": "plain"}),
        ("doubled", {'"a ""b"";"': 'a "b";', '"c:\\"': "c:\\"}),
    ],
)
def test_quotes_are_read_as_set_wherever_a_file_is_divided(folder, quotes, cells):
    assert column(folder, row(id=int, value=str), cells, quotes=quotes, partition_bytes=7) == cells


def test_a_row_has_at_most_a_hundred_thousand_cells(folder):
    folder.put("".join(",".join("1" * cells) + "\n" for cells in (2, 2, 100_000, 100_001)))
    assert folder.copy(list[str], through=lambda rows: rows.map(len), header=False, skip_malformed=True) == [2, 2, 100_000]
    assert folder.malformed == 1


@pytest.mark.parametrize(
    "options",
    [
        {"quotes": "single"},
        {"date_format": "%d.%m.%Q"},
        {"date_format": "dd.mm.yy"},
        {"short_rows": True, "format": None},
        {"header": False, "format": None},
        {"missing_values": ["NA"], "format": None},
    ],
    ids=str,
)
def test_a_wrong_setting_is_named_before_any_file_is_read(folder, options):
    with pytest.raises((ValueError, mp.ConfigurationError), match=next(iter(options))):
        folder.read(dict, **options)


def peek(folder, path="in/a.csv"):
    return subprocess.run([sys.executable, "-m", "millpond", "peek", path], cwd=folder.home, capture_output=True, text=True)


PEEKED = {
    "plain": (
        "Zip Code,count,paid,day\n02134,5,true,2026-03-04\n10001,,false,\n",
        [("02134", 5, True, DAY), ("10001", None, False, None)],
    ),
    "bank": (
        "Umsätze 2026\r\n\r\nTag;Empfänger;Betrag (€)\r\n04.03.26;Bär;1.250\r\n31.12.99;Öl;-3,50\r\n".encode("cp1252"),
        [(DAY, "Bär", 1250), (date(1999, 12, 31), "Öl", -3.5)],
    ),
    "no header": ("03/04/2026,tea,-3.50\n03/25/2026,jam,12.25\n", [(DAY, "tea", -3.5), (date(2026, 3, 25), "jam", 12.25)]),
    "dump": (
        gzip.compress(b'id\ttitle\tyear\n1\t"Heroes" live\t\\N\n2\tLow\t1977\n'),
        [(1, '"Heroes" live', None), (2, "Low", 1977)],
    ),
    "short rows": ("id,item,count\n1,tea,2\n2,jam\n".encode("utf-16"), [(1, "tea", 2), (2, "jam", None)]),
    "awkward names": ('class,2nd,date,due,"a ""b"" \\",%\nx,w,2026-03-04,2026-03-04,z,5\n', [("x", "w", DAY, DAY, "z", 5)]),
}


@pytest.mark.parametrize(("content", "records"), PEEKED.values(), ids=PEEKED)
def test_the_python_that_peek_prints_reads_the_file(folder, monkeypatch, content, records):
    done = peek(folder.put(content))
    assert done.returncode == 0, done.stderr
    rust, python = done.stdout.split("\nRust:\n")[1].split("\nPython:\n")
    assert "struct Row" in rust
    program = types.ModuleType(folder.home.name)
    monkeypatch.setitem(sys.modules, program.__name__, program)
    monkeypatch.chdir(folder.home)
    exec(python, vars(program))
    assert (values(folder.read(program.Row, program.source)), folder.errors, folder.incidents) == (records, [], []), done.stdout


def test_peek_names_what_it_cannot_read(folder):
    for done, words in [(peek(folder), "in/a.csv"), (peek(folder.put("a,b\n1,2\n".encode("utf-16-le"))), "`encoding`")]:
        assert done.returncode != 0 and words in done.stderr and "Traceback" not in done.stderr, done


def test_peek_takes_no_broken_json_for_csv(folder):
    (folder.home / "a.jsonl").write_text('id":1,"v":2}\n{"id":2,"v":3}\n')
    done = peek(folder, "a.jsonl")
    assert done.returncode != 0 and "line 1" in done.stderr, done
