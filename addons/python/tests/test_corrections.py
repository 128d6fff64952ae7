"""After a file or a setting is corrected, each row arrives once. Skipped rows are reported, and rotated logs keep their header."""

import gzip
import re
import shutil
import sys
from datetime import date

import millpond as mp
import pytest
from conftest import lines_in, until
from folders import Folder, row, values

Sale, Item = row(id=int, cents=int), row(item=str, cents=int)
BROKEN, MENDED = "id,cents\n1,5\n2,x\n3,7\n", "id,cents\n1,5\n2,6\n3,7\n"
SALES = [(1, 5), (2, 6), (3, 7)]
ALL = sys.maxsize


@pytest.fixture
def folder(tmp_path):
    return Folder(tmp_path)


def stops(folder, words, record_type=Sale, **options):
    with pytest.raises(mp.Error, match=words):
        folder.copy(record_type, **{"at_least": ALL} | options)


CORRECTIONS = {
    "replaced": lambda folder: folder.put(MENDED),
    "in place": lambda folder: folder.file.write_text(MENDED),
    "saved otherwise": lambda folder: folder.put("cents;id\r\n5;1\r\n6;2\r\n7;3\r\n".encode("utf-16")),
    "other name": lambda folder: folder.put(MENDED, "b.csv").file.unlink(),
}


@pytest.mark.parametrize("correct", CORRECTIONS.values(), ids=CORRECTIONS)
@pytest.mark.parametrize("options", [{}, {"log_content_bytes": 0}], ids=["logged", "not logged"])
def test_a_corrected_file_arrives_once(tmp_path, correct, options):
    folder = Folder(tmp_path).put(BROKEN)
    stops(folder, "a.csv, line 3", **options)
    correct(folder)
    assert values(folder.copy(Sale, 3, **options)) == SALES
    assert folder.incidents == ([] if folder.file.exists() else [("file_incident", "in")])
    assert values(folder.copy(Sale, skip_malformed=True, **options)) == SALES


@pytest.mark.parametrize(
    ("record_type", "broken", "mended", "records"),
    [
        (int, "1\n{\n", "1\n2\n", [1, 2]),
        (Sale, '{"id":1,"cents":"x"}\n', '{"id":1,"cents":5}\n', [{"id": 1, "cents": 5}]),
        (int, gzip.compress(b'[1,\n"x"]'), gzip.compress(b"[1,\n2]"), [1, 2]),
        (str, b"tea\ncaf\xe9\n", "tea\ncafé\n", ["tea", "café"]),
    ],
    ids=["syntax", "type", "gzip", "text"],
)
def test_json_and_text_can_be_corrected_too(folder, record_type, broken, mended, records):
    stops(folder.put(broken), "a.csv, line", record_type, format=None)
    assert folder.put(mended).copy(record_type, len(records), format=None) == records


@pytest.mark.parametrize("is_in_place", [False, True])
def test_a_correction_that_changes_committed_lines_is_refused(tmp_path, is_in_place):
    folder = Folder(tmp_path).put("id,cents\n1,5\n")
    folder.copy(Sale, 1)
    with folder.file.open("a") as file:
        file.write("2,x\n3,7\n")
    stops(folder, "a.csv, line 3")
    save = folder.file.write_text if is_in_place else folder.put
    save(MENDED.replace("\n", "\r\n"))
    for _ in range(2):
        stops(folder, "a.csv has also changed in lines that are committed")
    save(MENDED)
    assert values(folder.copy(Sale, 3)) == SALES


def test_a_new_export_under_an_old_name_can_be_corrected(tmp_path):
    folder = Folder(tmp_path).put("id,cents\n0,4\n")
    folder.copy(Sale, 1)
    stops(folder.put(BROKEN), "a.csv, line 3")
    assert values(folder.put(MENDED).copy(Sale, 4)) == [(0, 4), *SALES]


def test_each_start_stops_until_the_file_is_gone_and_its_neighbors_arrive_once(folder):
    folder.put(BROKEN).put("id,cents\n4,8\n", "b.csv")
    for _ in range(2):
        stops(folder, "a.csv, line 3")
    folder.file.unlink()
    assert values(folder.copy(Sale, 1)) == [(4, 8)]


def test_a_good_file_that_was_deleted_after_it_was_read_is_not_lost_silently(folder, caplog):
    stops(folder.put(BROKEN).put("id,cents\n4,8\n", "b.csv"), "a.csv, line 3")
    folder.file.with_name("b.csv").unlink()
    assert (4, 8) in values(folder.put(MENDED).copy(Sale, 3)) or "b.csv" in caplog.text


def test_a_source_that_skips_existing_files_reads_the_corrected_one(folder):
    folder.put("id,cents\n9,9\n", "old.csv")
    stops(folder, "a.csv, line 3", at_least=ALL, steps=[lambda: folder.put(BROKEN)], existing_files=False)
    assert values(folder.put(MENDED).copy(Sale, existing_files=False)) == SALES


def test_the_state_counts_each_row_of_a_growing_file_once(folder):
    def total(sales):
        return sales.map(lambda sale: ("all", sale.cents)).reduce_state("total", lambda a, b: a + b)

    folder.put("id,cents\n1,1\n").copy(Sale, 1, through=total)
    steps = [lambda: folder.append("2,10\n"), lambda: folder.append("3,100\n4,x\n5,y\n")]
    stops(folder, "a.csv, line 5", at_least=ALL, steps=steps, through=total)
    stops(folder.put(folder.file.read_text().replace("x", "1000")), "a.csv, line 6", through=total)
    folder.put(folder.file.read_text().replace("5,y\n", ""))
    totals = folder.copy(Sale, 4, steps=[lambda: folder.append("6,10000\n")], through=total)
    assert ([cents for _, cents in totals], folder.incidents) == ([1, 11, 1111, 11111], [])


@pytest.mark.parametrize("pack", [str.encode, lambda text: gzip.compress(text.encode())], ids=["plain", "gzip"])
def test_a_large_file_continues_after_its_committed_rows(folder, pack):
    text = "id,cents,note\n" + "".join(f"{number},5,{'x' * 1000}\n" for number in range(600))
    stops(folder.put(pack(text.replace("\n400,5,", "\n400,five,"))), "a.csv, line 402", at_least=ALL, batch_limit_bytes=100_000)
    assert len(folder.output()) <= 400
    assert sorted(values(folder.put(pack(text)).copy(Sale, 600))) == [(number, 5) for number in range(600)]
    assert folder.incidents == []


def test_the_header_line_of_a_large_file_can_be_corrected(tmp_path):
    text = "Source,Survey\nUpdated,2026\nid,name,text\n" + "".join(f"{number},a,{'x' * 1000}\n" for number in range(600))
    folder = Folder(tmp_path).put(text)
    stops(folder, "header_line", dict, at_least=ALL)
    assert sorted(int(one["id"]) for one in folder.copy(dict, 600, header_line=3)) == list(range(600))


SETTINGS = {
    "format": ("id,value\n", "1,5\n", int, "csv", 5),
    "separator": ("id:value\n", "1:5\n", int, ":", 5),
    "header": ("", "1,5\n", int, False, 5),
    "date_format": ("id,value\n", "1,04.03.26\n", date, "%d.%m.%y", "2026-03-04"),
    "missing_values": ("id,value\n", "1,NA\n", int | None, ["NA"], None),
    "short_rows": ("id,value,note\n", "1,5\n", int, True, 5),
    "quotes": ("id\tvalue\n", '1\t"Heroes" live\n', str, "none", '"Heroes" live'),
}


@pytest.mark.parametrize("setting", SETTINGS)
def test_the_setting_that_an_error_names_reads_old_and_appended_rows(folder, setting):
    header, line, annotation, choice, value = SETTINGS[setting]
    record_type = row(id=int, value=annotation)
    stops(folder.put(header + line * 2), rf"\b{setting}\b", record_type, format=None if setting == "format" else "csv")
    for count in 3, 4:
        output = folder.copy(record_type, count, steps=[lambda: folder.append(line)], **{setting: choice})
        assert values(output) == [(1, value)] * count


def test_quotes_can_be_turned_off_for_a_file_that_has_been_begun(folder):
    folder.put("id\ttitle\n1\tLow\n").copy(dict, 1)
    folder.append('2\t"Heroes" live\n3\t"Open\n4\tLast\n')
    stops(folder, "a.csv, line 3", dict)
    assert [one["title"] for one in folder.copy(dict, 4, quotes="none")] == ["Low", '"Heroes" live', '"Open', "Last"]


def test_for_each_batch_gets_the_corrected_file(tmp_path):
    folder, seen = Folder(tmp_path), []

    def build(app):
        app.source("in", folder.source(), Sale).for_each_batch(lambda batch, _: seen.extend(batch))

    with pytest.raises(mp.Error, match="a.csv, line 3"):
        folder.put(BROKEN).run(build, lambda: False)
    folder.put(MENDED)
    folder.run(build, lambda: seen)
    assert values(seen) == SALES


def test_acknowledged_pushes_survive_the_correction_of_a_file(folder):
    channels = []

    def build(app):
        channels.append(mp.Channel())
        ids = app.source("in", folder.source(), Sale).map(lambda sale: sale.id)
        ids.union(app.source("pushes", channels[-1])).sink("out", mp.FileSink(folder.home / "out", format="json"))

    with pytest.raises(mp.Error, match="a.csv, line 3"):
        folder.run(build, lambda: False, [lambda: (channels[-1].push_blocking(4), folder.put(BROKEN))])
    folder.put(MENDED).run(build)
    assert sorted(folder.output()) == [1, 2, 3, 4]


@pytest.mark.parametrize("new", ["2;6\n", "id;cents\n2;6\n", "cents;id\n6;2\n"], ids=["no header", "same header", "new header"])
@pytest.mark.parametrize("move", [shutil.copy, shutil.move])
@pytest.mark.parametrize("is_running", [True, False], ids=["running", "stopped"])
def test_a_rotated_log_keeps_its_header_until_it_has_a_new_one(folder, new, move, is_running):
    def rotate():
        # Batches do not wait for a slow listing, and the pattern does not match the rotated file.
        until("the first row", folder.output)
        move(folder.file, folder.file.with_name("a.csv.1"))
        folder.file.write_text("")

    folder.put("id;cents\n1;5\n")
    if is_running:
        folder.copy(dict, steps=[rotate, lambda: folder.append(new)])
    else:
        folder.copy(dict, 1)
        rotate()
        folder.append(new)
    folder.append("3;3\n")
    assert folder.copy(dict, 3) == [{"id": "1", "cents": "5"}, {"id": "2", "cents": "6"}, {"id": "3", "cents": "3"}]


def test_a_header_with_other_names_does_not_silently_become_a_row_after_a_rotation(tmp_path):
    folder = Folder(tmp_path).put("id,cents\n1,5\n")
    folder.copy(dict, 1)
    folder.file.rename(folder.file.with_name("a.csv.1"))
    stops(folder.put("nr,price\n2,6\n"), "line 1 counts as the header, although it may be a row", dict)


SKIPPED = {
    "cells": ("id,cents\n1,5\n" + "2,x\n" * 37, Sale, "csv", "line 3", "cents", 37),
    "header": ("nr,price\n" + "1,2\n" * 37, Sale, "csv", "line", "cents", 37),
    "class": ("id,tags\n" + "1,x\n" * 37, row(id=int, tags=list[int]), "csv", "line 2", "tags", 37),
    "quote": ('id,cents\n1,"5\n' + "2,6\n" * 500, Sale, "csv", "line 2", "quote", 501),
    "json": ("1\n" + "oops\n" * 37, int, None, "line 2", "expected value", 37),
    "type": ('{"id": 1, "cents": 2}\n' + '{"id": 1, "cents": "two"}\n' * 37, Sale, None, "line 2", "cents", 37),
    "text": (b"tea\n" + b"caf\xe9\n" * 37, str, None, "line 2", "UTF-8", 37),
}


@pytest.mark.parametrize(("content", "record_type", "format", "line", "reason", "count"), SKIPPED.values(), ids=SKIPPED)
def test_skipped_rows_are_reported_for_each_file(folder, caplog, content, record_type, format, line, reason, count):
    folder.put(content).put(content, "b.csv").copy(record_type, format=format, skip_malformed=True)
    assert folder.malformed == 2 * count
    for name in "a.csv", "b.csv":
        [warning] = until("the warning", lambda name=name: [text for text in caplog.messages if name in text])
        assert f"{name}, {line}" in warning and reason in warning and re.search(rf"\b{count}\b", warning), warning


@pytest.mark.parametrize(
    ("content", "format"), [("id,cents\n1,two\n1,2\n", "csv"), ('{"id": 1, "cents": "two"}\n{"id": 1, "cents": 2}\n', None)]
)
def test_split_errors_gets_what_does_not_fit_its_class_even_with_skip_malformed(folder, content, format):
    assert values(folder.put(content).read(Sale, format=format, skip_malformed=True)) == [(1, 2)]
    [error] = folder.errors
    assert "cents" in error


def test_an_unclosed_quote_counts_its_lines_beyond_the_limit_of_a_record(folder):
    folder.put('id,cents\n1,"5\n' + "2,6\n" * 500)
    assert len(folder.copy(Sale, skip_malformed=True, line_limit_bytes=100)) + folder.malformed == 501


def test_a_malformed_row_is_passed_on_as_its_text(folder):
    folder.put("item,cents\ntea,5\nTotal,\n")

    def build(app):
        _, failed = app.source("in", folder.source(), Item).split_errors()
        failed.map(lambda one: one.record).sink("out", mp.FileSink(folder.home / "out"))

    folder.run(build, lambda: lines_in(folder.home / "out"))
    assert lines_in(folder.home / "out") == ["Total,"]
