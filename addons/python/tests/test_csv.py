"""The headers and the rows of CSV files, and the cells that a spreadsheet would run."""

import csv
import enum
import io
import re
from datetime import date
from decimal import Decimal
from typing import Literal

import millpond as mp
import pytest
from folders import Folder, row, values

HEADERS = {
    "one column": ("Page Title\nHome | Shop\nCart | Shop\n", {"header_line": 1}, [("Home | Shop",), ("Cart | Shop",)]),
    "dates": ("2026-03-04,tea\n2026-03-05,jam\n", {"header": False}, [("2026-03-04", "tea"), ("2026-03-05", "jam")]),
    "amounts": ("tea;-3,50\njam;2,00\n", {"columns": ["item", "price"]}, [("tea", "-3,50"), ("jam", "2,00")]),
    "currency": ("tea,$3.50\njam,$4\n", {"header": False}, [("tea", "$3.50"), ("jam", "$4")]),
    "years": ("land,2026\nPeru,5\n", {"header_line": 1}, [("Peru", "5")]),
}


@pytest.mark.parametrize(("text", "options", "records"), HEADERS.values(), ids=HEADERS)
def test_a_header_that_would_be_a_guess_stops_until_a_setting_decides(tmp_path, text, options, records):
    folder = Folder(tmp_path).put(text)
    with pytest.raises(mp.Error, match=r"a\.csv, line . counts as the header.*`header_line`"):
        folder.copy(dict, 1, skip_malformed=True)
    assert values(folder.copy(dict, len(records), **options)) == records


@pytest.mark.parametrize(("record_type", "options"), [(tuple[str, str], {}), (dict, {"skip_malformed": True})])
def test_the_only_row_of_a_file_is_not_lost_as_its_header(tmp_path, record_type, options):
    with pytest.raises(mp.Error, match=r"(?s)(?=.*a\.csv).*`header_line`"):
        Folder(tmp_path).put("2026-03-04,tea\n").read(record_type, **options)


def test_a_field_without_a_column_keeps_its_default(tmp_path):
    payment = row(id=int, payee=str, debit=(int | None, None))
    assert values(Folder(tmp_path).put("id,payee,Debit (EUR)\n1,shop,5\n").read(payment)) == [(1, "shop", None)]


def test_a_field_without_a_column_or_a_default_stops_a_source_that_skips_rows(tmp_path):
    folder, payment = Folder(tmp_path).put("id,payye\n1,shop\n"), row(id=int, payee=str)
    with pytest.raises(mp.Error, match=re.escape("the header (id, payye) has no column `payee`")):
        folder.copy(payment, 1, skip_malformed=True)
    assert values(folder.copy(payment, 1, header_line=1, columns=["id", "payee"])) == [(1, "shop")]


@pytest.mark.parametrize(("record_type", "mark"), [(dict, ""), (row(item=str, cents=int), ""), (dict, "\ufeff")])
def test_a_repeated_header_is_left_out(tmp_path, record_type, mark):
    export = f"{mark}item,cents\r\nitem,5\r\n"
    folder = Folder(tmp_path).put(export * 2)
    for count in 2, 3:
        assert [int(one["cents"]) for one in folder.copy(record_type, count)] == [5] * count
        folder.append(export)


def test_a_second_header_in_another_order_stops(tmp_path):
    with pytest.raises(mp.Error, match="line 3 is a second header"):
        Folder(tmp_path).put("item,city\ntea,Oslo\ncity,item\nRome,jam\n").read(dict)


def test_quotes_join_lines_unless_they_are_turned_off(tmp_path):
    text = 'id\ttitle\n1\t"Open\n2\tSingle 12"\n'
    assert values(Folder(tmp_path / "a").put(text).read(dict)) == [("1", "Open\n2\tSingle 12")]
    assert values(Folder(tmp_path / "b").put(text).read(dict, quotes="none")) == [("1", '"Open'), ("2", 'Single 12"')]


@pytest.mark.parametrize("annotation", [int, float, Decimal, date, date | None, bool])
def test_an_error_names_the_file_the_line_and_the_column_but_not_the_cell(tmp_path, annotation):
    folder = Folder(tmp_path).put("id,card\n1,4111x1111\n")
    assert folder.read(row(id=int, card=annotation)) == []
    [error] = folder.errors
    assert "a.csv, line 2" in error and "card" in error and "4111" not in error, error


@pytest.mark.parametrize(
    ("text", "record_type", "record"),
    [
        ("\nq1,address 2\na,b\n", dict, ("a", "b")),
        pytest.param("# note\n" * 40 + "year\tmean\n2026\t5\n", dict, ("2026", "5"), id="comments"),
        ("brand,cents\nTotal,5\n", dict, ("Total", "5")),
        ("count;price\n1001.0;19,90\n", row(count=int, price=Decimal), (1001, Decimal("19.90"))),
        ("count\tprice\n1\t1.250\n", row(count=int, price=float), (1, 1.25)),
        ("sep=;\nid;item\na;b\n", dict, ("a", "b")),
        ('id,address\na,"Mill Road\nOslo"\n', dict, ("a", "Mill Road\nOslo")),
        ('address\n"Mill Road\nOslo"\n', dict, ("Mill Road\nOslo",)),
        ("My report\nid,item,2026\n1,b,c\n", row(id=int, item=str), (1, "b")),
        ("id,item,\n1,b,\n", row(id=int, item=str, count=(int, 1)), (1, "b", 1)),
    ],
)
def test_a_clear_file_needs_no_setting(tmp_path, text, record_type, record):
    folder = Folder(tmp_path).put(text)
    assert (values(folder.read(record_type)), folder.incidents) == ([record], [])


NOTES = ["a;=1+1;", "a,+b", "a\t@b", "a\n=b", "a\r=b", 'a;"=b', "a=b; c"]


def written(folder, **options):
    sink = mp.FileSink(folder.home / "out", format="csv", **options)
    folder.put("go\n").run(
        lambda app: (
            app.source("in", folder.source(format=None)).flat_map(lambda _: [(-1, one) for one in NOTES]).sink("out", sink)
        ),
        lambda: list(folder.home.glob("out/batch-*/*")),
    )
    [part] = folder.home.glob("out/batch-*/*")
    return part.read_bytes().decode()


def cells(text, separator):
    return [cell for line in csv.reader(io.StringIO(text, newline=""), delimiter=separator) for cell in line]


@pytest.mark.parametrize("separator", ",;\t")
def test_a_formula_after_any_separator_is_guarded(tmp_path, separator):
    guarded = written(Folder(tmp_path), separator=separator)
    assert [cell for other in ",;\t" for cell in cells(guarded, other) if cell.startswith(("=", "+", "@"))] == []
    assert [cell.replace("'", "") for cell in cells(guarded, separator)[3::2]] == NOTES
    assert cells(guarded, separator)[-2:] == ["-1", NOTES[-1]]


def test_exact_output_keeps_an_inner_formula(tmp_path):
    folder = Folder(tmp_path)
    assert (cells(written(folder, exact=True), ",")[3::2], folder.incidents) == (NOTES, [])


@pytest.mark.parametrize(
    ("options", "line"),
    [({"format": "csv"}, '+49 170,"a\nb"'), ({}, "+49 170\ta\\nb"), ({"exact": True}, "+49 170\ta\nb")],
    ids=["csv", "text", "exact text"],
)
def test_a_phone_number_stays_and_a_line_break_ends_no_record(tmp_path, options, line):
    folder = Folder(tmp_path).put("go\n")
    sink = mp.FileSink(tmp_path / "out", **options)
    folder.run(
        lambda app: app.source("in", folder.source(format=None)).map(lambda _: ("+49 170", "a\nb")).sink("out", sink),
        lambda: list(tmp_path.glob("out/batch-*/*")),
    )
    [part] = tmp_path.glob("out/batch-*/*")
    assert part.read_text().removeprefix("_1,_2\n") == line + "\n"


class Stage(enum.Enum):
    OPEN = "open"
    PAID = "paid"


def test_members_and_literals_are_read_by_value_and_by_name(tmp_path):
    order = row(stage=Stage, size=Literal["S", "M"] | None)
    folder = Folder(tmp_path).put("stage,size\nopen,S\nPAID,M\npaid,\n")
    assert values(folder.read(order)) == [(Stage.OPEN, "S"), (Stage.PAID, "M"), (Stage.PAID, None)]
