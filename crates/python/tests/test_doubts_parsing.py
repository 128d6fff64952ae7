"""Each doubt of the parsers is shown, prevented by the edition, and allowed."""

import dataclasses
import enum
import re
from datetime import timedelta

import millpond as mp
import pytest
from conftest import lines_in
from millpond.testing import Pond
from parsers.directories import run, unpack
from parsers.documents import converting, record
from pipelines import collect
from upgrade.archives import build_clock

Paid = dataclasses.make_dataclass("Paid", [("cents", int)])


def outcome(annotation, lines, edition=1, allowed=None, release=None):
    """Returns the records, the number of dead letters, and the doubts."""

    def build(app):
        if allowed:
            app.allow(*allowed)
        if release:
            app.parse_like(release)
        collect(app.source("in", mp.FileSource("in"), annotation).map(repr))
        collect(app.dead_letters(), "letters")

    with Pond(build, edition=edition) as pond:
        doubts = [(one.doubt, one.place, one.count, one.is_allowed) for one in pond.feed("in", lines).tick().doubts()]
        return pond.output("out"), len(pond.output("letters")), doubts


def shown_and_allowed(doubt, place, count, annotation, lines, release=None):
    records, *rest = outcome(annotation, lines, release=release)
    assert rest == [0, [(doubt, place, count, False)]]
    assert outcome(annotation, lines, 2, (doubt, place), release) == (records, 0, [(doubt, place, count, True)])
    return records


def test_unchecked_annotation():
    with pytest.warns(UserWarning, match="annotated as complex"):
        assert shown_and_allowed("unchecked_annotation", "in", 1, list[complex], ["[1]", "[2]"]) == ["[1]", "[2]"]
        with pytest.raises(mp.ConfigurationError, match="unchecked_annotation.*annotated as complex"):
            outcome(list[complex], [], 2)


def test_class_before_dict():
    lines = ['{"cents":1}', '{"cents":2,"atm":"x"}', "{}"]
    assert shown_and_allowed("class_before_dict", "in", 1, Paid | dict, lines) == ["Paid(cents=1)", "Paid(cents=2)", "{}"]
    assert outcome(Paid | dict, lines, 2)[:2] == (["Paid(cents=1)", "{}"], 1)


def test_number_as_duration():
    case = record(list[timedelta]), ['{"k":[90,0,90]}']
    assert "microseconds=90" in shown_and_allowed("number_as_duration", "in:Record.k", 2, *case)[0]
    with pytest.raises(mp.Error, match=re.escape('allow("number_as_duration", "in:Record.k")')):
        outcome(*case, 2)


Numbered = enum.Enum("Numbered", {"LOW": 1, "HIGH": 2})
Opposite = enum.Enum("Opposite", {"N": "S", "S": "N", "UP": "up"})


@pytest.mark.parametrize(("cls", "doubtful", "plain"), [(Numbered, "2", '"HIGH"'), (Opposite, '"N"', '"up"')])
def test_enum_in_other_form(cls, doubtful, plain):
    case = record(cls), [f'{{"k":{doubtful}}}', f'{{"k":{plain}}}']
    assert len(shown_and_allowed("enum_in_other_form", "in:Record.k", 1, *case)) == 2
    with pytest.raises(mp.Error, match=re.escape('allow("enum_in_other_form", "in:Record.k")')):
        outcome(*case, 2)


def test_an_alternative_that_does_not_fit_raises_no_doubt():
    assert outcome(tuple[timedelta, str] | list[int], ["[1,2]"], 2) == (["[1, 2]"], 0, [])


def test_own_conversion():
    cls = converting("__post_init__", timedelta, lambda k: timedelta(seconds=k))
    assert "(seconds=90" in shown_and_allowed("own_conversion", "in:Record.k", 1, cls, ['{"k":90}', '{"k":0}'])[0]


def test_corrected_record():
    lines = ["89490200001234567891", "9223372036854775807"]
    assert shown_and_allowed("corrected_record", "in", 1, object, lines, "fdf0251") == lines


def test_older_parser(tmp_path):
    clock = build_clock(tmp_path)
    unpack("fdf0251-stopped", tmp_path)
    assert "doubt older_parser at `in`: a value that is annotated as User" in run(clock, tmp_path, 2, "edition")
    assert "older_parser" not in run(clock, tmp_path, 3, "edition", "allow=older_parser=in")
    assert "older_parser" not in run(clock, tmp_path, 4, "parse_like=0.1.1")
    assert {"'192.0.2.1' 3", "IPv4Address('192.0.2.1') 1"} < set(lines_in(tmp_path / "out"))


def test_unknown_parser(tmp_path):
    clock = build_clock(tmp_path)
    unpack("both-stopped", tmp_path)
    assert "doubt unknown_parser at `in`: JSON is read as in the release 72b0c910" in run(clock, tmp_path, 3)
    assert "ConfigurationError: doubt unknown_parser" in run(clock, tmp_path, 4, "edition", status=78)
    assert "unknown_parser" not in run(clock, tmp_path, 4, "edition", "allow=unknown_parser=in", "allow=number_as_duration=in")
    assert "unknown_parser" not in run(clock, tmp_path, 5, "edition", "parse_like=fdf0251")
    hosts = [line for line in lines_in(tmp_path / "out") if "192" in line]
    assert hosts == ["'192.0.2.1' 1", *(f"IPv4Address('192.0.2.1') {count}" for count in (1, 2, 3)), "'192.0.2.1' 2"]
