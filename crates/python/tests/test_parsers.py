"""The same JSON finds the same key as in the release that has left the directory, and classes may convert their own input."""

import dataclasses
import os
import random
import shutil
import subprocess
import sys
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from ipaddress import IPv4Address
from typing import Annotated, Literal

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import lines_in, until
from millpond import _first_forms, _first_rules, _own_input, _parse
from millpond.errors import _Document
from millpond.testing import Pond
from parsers import documents
from parsers.directories import run, unpack
from parsers.program import DOCUMENT, Event
from pipelines import collect
from test_connectors import Reader, create, produce
from upgrade.archives import build_clock


def differences(expected, found):
    """A document that was refused has made no key."""
    pairs = [(text, one, value, found[text][one]) for text in expected for one, value in expected[text].items() if value]
    assert len(pairs) > len(expected) / 2
    return "\n".join(str(pair) for pair in pairs if pair[2] != pair[3])


@pytest.mark.parametrize("release", ["fdf0251", "72b0c910"])
def test_the_parser_of_a_release_makes_the_values_that_the_release_has_made(release):
    expected = documents.recorded(release)
    assert not (found := differences(expected, documents.parsed(expected, release))), found


def test_a_new_directory_reads_converting_classes_as_the_first_release_and_others_as_the_second():
    first, second = documents.recorded("fdf0251"), documents.recorded("72b0c910")
    expected = {text: (first if "converting" in text else second)[text] for text in first}
    assert not (found := differences(expected, documents.parsed(expected))), found


def first_parser(annotation):
    return lambda document: _first_rules.parser(annotation, "")(_first_forms._rounded(document.text))


def correcting_parser(annotation):
    return lambda document: _first_forms.Values(annotation)._of_value(_first_forms._exact(document.text))


def second_parser(annotation):
    return _parse.Parser(annotation).parse


def third_parser(annotation):
    return _own_input.Parser(annotation).parse


@pytest.mark.parametrize(
    ("released", "today", "leaves", "wrappers", "show"),
    [
        (first_parser, correcting_parser, documents.LEAVES, documents.WRAPPERS, repr),
        (first_parser, third_parser, documents.CONVERTING, documents.PLAIN_WRAPPERS, repr),
        (first_parser, third_parser, documents.OBEYED, documents.OBEYED_WRAPPERS, lambda _: "accepted"),
        (second_parser, third_parser, documents.LEAVES, documents.WRAPPERS, repr),
    ],
    ids=["first directories", "own conversions", "first forms", "second values"],
)
def test_parsers_agree_on_generated_types_and_documents(released, today, leaves, wrappers, show):
    print(f"MILLPOND_SEED={(seed := int(os.environ.get('MILLPOND_SEED', random.getrandbits(32))))}")
    cases = documents.generated(random.Random(seed), 100 * int(os.environ.get("MILLPOND_DEPTH", 1)), leaves, wrappers)

    def results(make, text):
        parse = make(documents.annotation_of(text))
        attempts = {one: _parse.attempt(parse, _Document(one)) for one in cases[text]}
        return {one: None if isinstance(made, Exception) else show(made[0]) for one, made in attempts.items()}

    assert not (found := differences(*({text: results(make, text) for text in cases} for make in (released, today)))), found


def read(annotation, lines, release="0.1.1"):
    def build(app):
        app.parse_like(release)
        collect(app.source("in", mp.FileSource("in"), annotation).split_errors()[0])

    with Pond(build) as pond:
        return pond.feed("in", lines).tick().output("out")


@dataclasses.dataclass
class Visit:
    host: IPv4Address
    wait: timedelta
    peers: list[IPv4Address]
    notes: list

    def __post_init__(self):
        if self.host == IPv4Address("192.0.2.9"):
            raise ValueError("blocked")
        self.wait *= 2
        self.peers = [one for one in self.peers if one == IPv4Address("192.0.2.2")]
        self.notes[0].append("seen")


def test_a_class_that_only_checks_or_changes_its_fields_gets_converted_values():
    lines = [f'{{"host":"192.0.2.{last}","wait":3,"peers":["192.0.2.2"],"notes":[[]]}}' for last in (1, 9, 999)]
    assert [dataclasses.astuple(one) for one in read(Visit, lines)] == [
        (IPv4Address("192.0.2.1"), timedelta(microseconds=6), [IPv4Address("192.0.2.2")], [["seen"]])
    ]


@dataclasses.dataclass
class Lease:
    term: timedelta
    host: IPv4Address

    def __post_init__(self):
        self.term, self.net = timedelta(days=self.term), self.host.split(".")[0]


def test_a_class_that_converts_one_field_may_use_another_as_it_came():
    assert [(one.term, one.net) for one in read(Lease, ['{"term":2,"host":"192.0.2.1"}'])] == [(timedelta(days=2), "192")]


def test_a_class_converts_its_own_input_inside_a_dataclass_of_pydantic():
    outer = documents.checked(documents.converting("__post_init__", bytes, bytes.fromhex))
    assert read(outer, ['{"k":{"k":"6162"}}'])[0].k.k == b"ab"


class Shift(msgspec.Struct, tag=True, rename="camel", forbid_unknown_fields=True):
    begins_at: Annotated[datetime, msgspec.Meta(tz=True)]
    staff: Annotated[int, msgspec.Meta(gt=0)] | msgspec.UnsetType = 1
    kind: Literal["day"] = "day"
    pause: timedelta | None = None


def test_msgspec_still_checks_a_document_with_a_time_that_it_cannot_read():
    more = ['"pause":"PT1S"', '"pause":1', '"staff":0', '"kind":"x"', '"type":"x"', '"x":1', '"beginsAt":"2026-03-04 10:00"']
    assert read(Shift, [f'{{"beginsAt":"2026-03-04 10:00:00+00",{one}}}' for one in more]) == [
        Shift(datetime(2026, 3, 4, 10, tzinfo=timezone.utc), pause=timedelta(seconds=1))
    ]


class Renamed(msgspec.Struct, rename="camel"):
    price: Decimal
    long_id: int = 0


@pydantic.dataclasses.dataclass
class Aliased:
    price: Decimal
    long_id: int = pydantic.Field(0, alias="longId")


@pytest.mark.parametrize("cls", [Renamed, Aliased])
def test_a_correction_of_one_field_keeps_the_first_form_of_the_others(cls):
    [made] = read(cls, ['{"price":10.50,"longId":89490200001234567891}'], "fdf0251")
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
def test_counts_continue_over_a_kill_the_edition_and_a_savepoint(name, clock, tmp_path):
    run(clock, tmp_path, 1, "killed") if name == "new" else unpack(name, tmp_path)
    keys = newest_counts(tmp_path)
    run(clock, tmp_path, 2, "killed")
    run(clock, tmp_path, 3, "edition", "allow=number_as_duration=in")
    replace_by_savepoint(tmp_path)
    assert "unknown_parser" not in run(clock, tmp_path, 4, "from_savepoint=saved")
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
        waits = app.source("in", mp.KafkaSource(brokers, "leases"), Event).map(lambda event: event.wait.seconds)
        waits.running_count("counts").sink("out", mp.KafkaSink(brokers, "leases-out"))
        if tasks == 3:
            app.rescale_from("leases-2", clusters[2])
        produce(brokers, "leases", [DOCUMENT])
        with app.start():
            until("the count", lambda due=tasks - 1: len(reader.read()) == due)
    assert reader.read() == [(b"90", b"1"), (b"90", b"2")]
