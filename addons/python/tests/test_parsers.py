"""The same JSON finds the same key as in the release that has left the directory."""

import enum
import shutil
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import lines_in, until
from millpond.testing import Pond
from parsers import documents
from parsers.directories import run, unpack
from pipelines import collect
from test_connectors import Reader, create, produce
from upgrade.archives import build_clock

FDF0251, R72B0C910, D796706B, NEW = 1, 2, 3, 4


@pytest.mark.parametrize(("release", "number"), [("fdf0251", FDF0251), ("72b0c910", R72B0C910), ("72b0c910", D796706B)])
def test_the_flags_of_a_release_make_the_values_that_the_release_has_made(release, number):
    """d796706b differs from 72b0c910 only for classes that convert their own input."""
    expected = {text: made for text, made in documents.recorded(release).items() if documents.is_obeyed(text)}
    expected = {text: made for text, made in expected.items() if number != D796706B or "converting" not in text}
    with documents.as_directory(number):
        found = documents.parsed(expected)
    # A document that was refused has made no key.
    pairs = [(text, one, value, found[text][one]) for text in expected for one, value in expected[text].items() if value]
    assert len(pairs) > len(expected) / 2
    assert [pair for pair in pairs if pair[2] != pair[3]] == []


def read(annotation, lines, number=NEW):
    def build(app):
        collect(app.source("in", mp.FileSource("in"), annotation).split_errors()[0])
        collect(app.dead_letters(), "letters")

    with documents.as_directory(number), Pond(build) as pond:
        return pond.feed("in", lines).tick().output("out")


@pytest.mark.parametrize("make", [documents.record, documents.struct])
def test_a_class_runs_once_and_converts_a_field_that_is_annotated_as_any(make):
    calls = []

    def convert(self):
        calls.append(self.k)
        self.k = timedelta(seconds=self.k)

    seen, cls = [], make(Any, __post_init__=convert)
    with Pond(lambda app: collect(app.source("in", mp.FileSource("in"), cls).map(lambda one: seen.append(one.k)))) as pond:
        pond.feed("in", ['{"k":90}']).tick()
    assert (calls, seen) == ([90], [timedelta(seconds=90)])


def test_a_number_for_a_duration_stops_unless_the_directory_has_read_it_as_microseconds():
    plain = documents.record(timedelta)
    converting = documents.converting("__post_init__", timedelta, lambda k: timedelta(seconds=k))
    assert read(plain, ['{"k":90}'], D796706B)[0].k == timedelta(microseconds=90)
    for cls, number in [(plain, NEW), (converting, D796706B)]:
        with pytest.raises(mp.ConfigurationError, match="Record.k has a number for a timedelta, and its unit is unknown"):
            read(cls, ['{"k":90}'], number)


def test_a_duration_is_read_from_iso_8601_and_a_number_goes_to_another_alternative():
    lines = ['"PT1M30.5S"', '"-P1W1D"', '"P1M"', '"P"', '"PT0.0000019S"', "90"]
    assert read(timedelta | int, lines) == [timedelta(seconds=90.5), timedelta(days=-8), timedelta(microseconds=1), 90]


Opposite = enum.Enum("Opposite", {"N": "S", "S": "N", "UP": "up", "LOW": 1})


@pytest.mark.parametrize("make", [documents.record, documents.model])
def test_a_member_is_found_by_value_and_then_by_name(make):
    found = read(make(Opposite), [f'{{"k":{one}}}' for one in ('"N"', '"UP"', '"up"', '"LOW"', "1")])
    assert [one.k.name for one in found] == ["S", "UP", "UP", "LOW", "LOW"]


def test_an_inherited_directory_finds_a_member_by_name_first():
    assert read(Opposite, ['"N"'], D796706B) == [Opposite.N]


class Shift(msgspec.Struct):
    begins: Annotated[datetime, msgspec.Meta(tz=True)]
    kind: Literal["day"] = "day"


def test_an_inherited_directory_still_gives_msgspec_the_times_that_only_python_reads():
    lines = [f'{{"begins":"2026-03-04 10:00{more}}}' for more in (':00+00"', ':00+00","kind":"x"', '"')]
    assert read(Shift, lines, D796706B) == [Shift(datetime(2026, 3, 4, 10, tzinfo=UTC))]


class Renamed(msgspec.Struct, rename="camel"):
    price: Decimal
    long_id: int = 0


@pydantic.dataclasses.dataclass
class Aliased:
    price: Decimal
    long_id: int = pydantic.Field(0, alias="longId")


@pytest.mark.parametrize("cls", [Renamed, Aliased])
def test_a_correction_of_one_field_keeps_the_first_form_of_the_others(cls):
    [made] = read(cls, ['{"price":10.50,"longId":89490200001234567891}'], FDF0251)
    assert (str(made.price), made.long_id) == ("10.5", 89490200001234567891)


@pytest.fixture(scope="module")
def clock(tmp_path_factory):
    return build_clock(tmp_path_factory.mktemp("clock"))


def newest_counts(directory):
    return {key: int(count) for key, _, count in (line.rpartition(" ") for line in lines_in(directory / "out")[-6:])}


def replace_by_savepoint(directory):
    subprocess.run([sys.executable, "-m", "millpond", "savepoint", "pond", "saved"], cwd=directory, check=True)
    for name in ("pond", "out"):
        shutil.rmtree(directory / name)


@pytest.mark.parametrize("name", ["fdf0251-stopped", "fdf0251-killed", "72b0c910-stopped", "72b0c910-killed", "new"])
def test_counts_continue_over_a_kill_and_a_savepoint(name, clock, tmp_path):
    own = ["converts"] * (name == "new")
    run(clock, tmp_path, 1, "killed", *own) if name == "new" else unpack(name, tmp_path)
    keys = newest_counts(tmp_path)
    run(clock, tmp_path, 2, "killed", *own)
    run(clock, tmp_path, 3, *own)
    replace_by_savepoint(tmp_path)
    run(clock, tmp_path, 4, "from_savepoint=saved", *own)
    assert (len(keys), newest_counts(tmp_path)) == (6, dict.fromkeys(keys, 4))


@pytest.mark.parametrize("release", ["fdf0251", "72b0c910"])
@pytest.mark.parametrize(("kind", "is_saved", "count"), [("stopped", True, 2), ("stateless", True, 0), ("stateless", False, 0)])
def test_a_sink_gets_the_same_keys_without_the_log_or_without_state(release, kind, is_saved, count, clock, tmp_path):
    unpack(f"{release}-{kind}", tmp_path)
    keys = newest_counts(tmp_path)
    if is_saved:
        replace_by_savepoint(tmp_path)
    run(clock, tmp_path, 2, kind, *["from_savepoint=saved"] * is_saved)
    assert (len(lines_in(tmp_path / "out")), newest_counts(tmp_path)) == (6 if is_saved else 12, dict.fromkeys(keys, count))


def test_the_tasks_of_a_rescaled_application_keep_its_parser(brokers, tmp_path):
    create(brokers, "leases", "leases-out")
    reader = Reader(brokers, "leases-out")
    clusters = {tasks: mp.Cluster(brokers, tasks=tasks, checkpoints=str(tmp_path / f"s{tasks}")) for tasks in (2, 3)}
    for tasks, cluster in clusters.items():
        (tmp_path / f"s{tasks}").mkdir()
        app = mp.StreamingContext(f"leases-{tasks}", directory=tmp_path / str(tasks), batch_interval=0.2, cluster=cluster)
        names = app.source("in", mp.KafkaSource(brokers, "leases"), Opposite).map(lambda member: member.name)
        names.running_count("counts").sink("out", mp.KafkaSink(brokers, "leases-out"))
        if tasks == 3:
            app.rescale_from("leases-2", clusters[2])
        produce(brokers, "leases", ['"N"'])
        with app.start():
            until("the count", lambda due=tasks - 1: len(reader.read()) == due)
    assert reader.read() == [(b"S", b"1"), (b"S", b"2")]
