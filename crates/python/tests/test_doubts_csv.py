"""Each doubt about a CSV file is shown, prevented by the edition, and allowed. Clean files raise none."""

import csv
import io
import re

import millpond as mp
import pytest
from conftest import lines_in
from folders import Folder, row, values


def three_ways(home, text, record_type, doubt, place="in"):
    """Returns the guessed records, and a folder whose pipeline the edition has stopped."""
    old, allowed, stopped = Folder(home / "old", None), Folder(home / "allowed"), Folder(home / "stopped")
    guessed = old.put(text).copy(record_type)
    assert old.doubts == [(doubt, place)]
    for folder in allowed, stopped:
        with pytest.raises(mp.Error, match=re.escape(f'allow("{doubt}", "{place}")')):
            folder.put(text).copy(record_type)
        assert folder.output() == []
    allowed.allowed.append((doubt, place))
    assert allowed.copy(record_type) == guessed
    return guessed, stopped


HEADERS = {
    "one column": ("Page Title\nHome | Shop\nCart | Shop\n", {"header_line": 1}, [("Home | Shop",), ("Cart | Shop",)]),
    "dates": ("2026-03-04,tea\n2026-03-05,jam\n", {"header": False}, [("2026-03-04", "tea"), ("2026-03-05", "jam")]),
    "amounts": ("tea;-3,50\njam;2,00\n", {"columns": ["item", "price"]}, [("tea", "-3,50"), ("jam", "2,00")]),
    "currency": ("tea,$3.50\njam,$4\n", {"header": False}, [("tea", "$3.50"), ("jam", "$4")]),
    "years": ("land,2026\nPeru,5\n", {"header_line": 1}, [("Peru", "5")]),
}


@pytest.mark.parametrize(("text", "options", "records"), HEADERS.values(), ids=HEADERS)
def test_doubtful_header(tmp_path, text, options, records):
    _, stopped = three_ways(tmp_path, text, dict, "doubtful_header")
    assert (values(stopped.copy(dict, **options)), stopped.doubts) == (records, [])


@pytest.mark.parametrize(("record_type", "options"), [(tuple[str, str], {}), (dict, {"skip_malformed": True})])
def test_the_only_row_of_a_file_is_not_lost_as_its_header(tmp_path, record_type, options):
    with pytest.raises(mp.Error, match=r"(?s)(?=.*a\.csv).*doubtful_header"):
        Folder(tmp_path).put("2026-03-04,tea\n").read(record_type, **options)


def test_unfilled_field(tmp_path):
    payment = row(id=int, payee=str, debit=(int | None, None))
    guessed, stopped = three_ways(tmp_path, "id,payee,Debit (EUR)\n1,shop,5\n", payment, "unfilled_field", "in:debit")
    assert guessed == [{"id": 1, "payee": "shop", "debit": None}]
    with pytest.raises(mp.Error, match=re.escape("Debit (EUR)")):
        stopped.copy(payment, skip_malformed=True)
    assert values(stopped.copy(payment, header_line=1, columns=["id", "payee", "debit"])) == [(1, "shop", 5)]


def test_missing_column(tmp_path):
    payment, text = row(id=int, payee=str), "id,payye\n1,shop\n"
    old, stopped = Folder(tmp_path / "old", None).put(text), Folder(tmp_path / "stopped").put(text)
    assert (old.copy(payment, skip_malformed=True), old.doubts) == ([], [("missing_column", "in")])
    with pytest.raises(mp.Error, match=re.escape('allow("missing_column", "in")')):
        stopped.copy(payment, skip_malformed=True)
    assert values(stopped.copy(payment, header_line=1, columns=["id", "payee"])) == [(1, "shop")]


def test_a_later_export_that_renames_a_column_is_in_doubt(tmp_path):
    folder, payment = Folder(tmp_path).put("id,payee,debit\n1,a,5\n"), row(id=int, payee=str, debit=(int, 0))
    with pytest.raises(mp.Error, match="unfilled_field"):
        folder.copy(payment, 2, steps=[lambda: folder.put("id,payee,charge\n2,b,6\n", "b.csv")])
    assert values(folder.put("id,payee,debit\n2,b,6\n", "b.csv").copy(payment, 2)) == [(1, "a", 5), (2, "b", 6)]


@pytest.mark.parametrize(("record_type", "mark"), [(dict, ""), (row(item=str, cents=int), ""), (dict, "\ufeff")])
def test_repeated_header(tmp_path, record_type, mark):
    export = f"{mark}item,cents\r\nitem,5\r\n"
    folder = Folder(tmp_path).put(export * 2)
    for count in 2, 3:
        assert [int(one["cents"]) for one in folder.copy(record_type, count)] == [5] * count
        assert folder.doubts == [("repeated_header", "in")]
        folder.append(export)


@pytest.mark.parametrize("second", ['"item","city"', "city,item"])
def test_a_second_header_that_was_saved_otherwise_is_in_doubt(tmp_path, second):
    folder = Folder(tmp_path, None).put(f"item,city\ntea,Oslo\n{second}\njam,Rome\n")
    folder.read(dict)
    assert folder.doubts in ([("repeated_header", "in")], [("doubtful_header", "in")])


def test_quoted_rows(tmp_path):
    text = 'id\ttitle\n1\t"Open\n2\tPlain\n3\tSingle 12"\n4\tLast\n'
    joined, stopped = three_ways(tmp_path, text, dict, "quoted_rows")
    assert values(joined) == [("1", "Open\n2\tPlain\n3\tSingle 12"), ("4", "Last")]
    assert [one["title"] for one in stopped.copy(dict, quotes="none")] == ['"Open', "Plain", 'Single 12"', "Last"]
    assert Folder(tmp_path / "doubled").put(text).read(dict, quotes="doubled") == joined
    folder = Folder(tmp_path / "with letters").put(text)

    def build(app):
        app.source("in", folder.source(), dict).sink("out", mp.FileSink(folder.home / "out", format="json"))
        app.dead_letters().sink("letters", mp.FileSink(folder.home / "letters", format="json"))

    folder.run(build)
    [letter] = lines_in(folder.home / "letters")
    assert folder.output() == joined[1:] and "a.csv, line 2" in letter


@pytest.mark.parametrize(
    ("text", "record_type", "record"),
    [
        ("\nq1,address 2\na,b\n", dict, ("a", "b")),
        pytest.param("# note\n" * 40 + "year\tmean\n2026\t5\n", dict, ("2026", "5"), id="comments"),
        ("sep=;\nid;item\na;b\n", dict, ("a", "b")),
        ('id,address\na,"Mill Road\nOslo"\n', dict, ("a", "Mill Road\nOslo")),
        ('address\n"Mill Road\nOslo"\n', dict, ("Mill Road\nOslo",)),
        ("My report\nid,item,2026\n1,b,c\n", row(id=int, item=str), (1, "b")),
        ("id,item,\n1,b,\n", row(id=int, item=str, count=(int, 1)), (1, "b", 1)),
    ],
)
def test_a_clear_file_raises_no_doubt(tmp_path, text, record_type, record):
    folder = Folder(tmp_path).put(text)
    assert (values(folder.read(record_type)), folder.doubts) == ([record], [])


NOTES = ["a;=1+1;", "a,+b", "a\t@b", "a\n=b", "a\r=b", 'a;"=b', "a=b; c"]


def written(folder, **options):
    sink = mp.FileSink(folder.home / "out", format="csv", **options)
    folder.put("go\n").run(
        lambda app: (
            app.source("in", folder.source(format=None)).flat_map(lambda _: [(-1, one) for one in NOTES]).sink("out", sink)
        )
    )
    [part] = folder.home.glob("out/batch-*/*")
    return part.read_bytes().decode()


def cells(text, separator):
    return [cell for line in csv.reader(io.StringIO(text, newline=""), delimiter=separator) for cell in line]


@pytest.mark.parametrize("separator", ",;\t")
def test_inner_formula(tmp_path, separator):
    old = Folder(tmp_path / "old", None)
    assert cells(written(old, separator=separator), separator)[3::2] == NOTES
    assert old.doubts == [("inner_formula", "out")]
    guarded = written(Folder(tmp_path / "new"), separator=separator)
    assert [cell for other in ",;\t" for cell in cells(guarded, other) if cell.startswith(("=", "+", "@"))] == []
    assert [cell.replace("'", "") for cell in cells(guarded, separator)[3::2]] == NOTES
    assert cells(guarded, separator)[-2:] == ["-1", NOTES[-1]]


def test_exact_output_keeps_an_inner_formula(tmp_path):
    folder = Folder(tmp_path)
    assert (cells(written(folder, exact=True), ",")[3::2], folder.doubts) == (NOTES, [])
