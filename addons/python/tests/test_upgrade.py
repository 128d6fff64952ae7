"""Today's package continues the directories that each release has left, after a kill and after a graceful stop."""

import contextlib
import functools
import inspect
import itertools
import json
import lzma
from unittest import mock

import millpond as mp
import pytest
from conftest import BUILT, ROOT, lines_in
from millpond import _codec
from millpond.testing import Pond
from upgrade import connectors, mirrors, service, shuffles, upserts
from upgrade.archives import ENDINGS, FIXTURES, WITH_EDITION, build_clock, continued, run_module, unpack
from upgrade.pipelines import INTERVAL, PIPELINES, ZERO_MS, describe, streams_of
from upgrade.process import LAST_BATCH, time_ms
from upgrade.values import VALUES, can_be_key, show

ADVICE = "Add a pipeline to upgrade/pipelines.py, commit, and run `scripts/fixtures HEAD python`"


@pytest.fixture(scope="module")
def clock(tmp_path_factory):
    return build_clock(tmp_path_factory.mktemp("clock"))


@functools.cache
def uninterrupted(name):
    """Returns the lines of each batch of a run that never stops."""
    inputs = iter(PIPELINES[name][1])
    with Pond(lambda app: describe(app, name, mp.Channel()), batch_interval=INTERVAL, start_ms=ZERO_MS) as pond:
        batches = []
        for _ in range(LAST_BATCH):
            batches.append(sorted(pond.feed("in", next(inputs, [])).tick().new_output("out")))
            if name == "calls" and len(batches) == 1:
                pond.stop_gracefully()  # This waits for the outcome of the call.
        return batches


def archives(pattern):
    return pytest.mark.parametrize("archive", sorted(FIXTURES.glob(pattern)), ids=lambda path: str(path.relative_to(FIXTURES)))


def released(name, folder=FIXTURES / "d796706"):
    """Returns the lines of each batch by the writer of a set. The sets without such a file had the results of d796706."""
    path = folder / f"{name}.json.xz"
    return json.loads(lzma.decompress(path.read_bytes())) if path.exists() else released(name)


@archives("*/*-*.tar.xz")
def test_a_directory_of_a_release_continues_with_the_results_of_that_release(archive, clock, tmp_path):
    name = archive.name.split("-")[0]
    expected = released(name, archive.parent)
    if name == "batch_time":
        # Batch 6 is the first one with timers, and no release has planned it. They fire after its records, and so see two more values.
        for key, earlier, new in ("a", [1, 3, 17, 2, 25, 28], 33), ("b", [8, 12, 23, 31], 30):
            expected[5].remove(f"19 {(key, earlier, False, time_ms(6))}")
            expected[5] = sorted([*expected[5], f"19 {(key, [*earlier, new], False, time_ms(6))}"])
    assert continued(archive, clock, tmp_path) == expected


@archives("*/service.*.tar.xz")
def test_answers_stay_and_a_sink_that_was_behind_catches_up(archive, clock, tmp_path):
    _, place, ending, *_ = archive.name.split(".")
    unpack(archive, tmp_path)
    lengths = sorted(len(service.stored(sink, tmp_path)[1]) for sink in service.SINKS)
    assert lengths == ([2, 3] if ending == "killed" else [3, 3])
    # The program compares the answers.
    run_module(clock, tmp_path, ["upgrade.service", place, "stopped", *"abcd"], 0)
    assert [service.stored(sink, tmp_path)[1] for sink in service.SINKS] == [[1, 3, 6, 10]] * 2


@archives("*/upserts.*.tar.xz")
def test_upserts_stop_until_the_program_keeps_their_keys_and_columns(archive, clock, tmp_path, postgres):
    def run(status, *steps):
        log = run_module(clock, tmp_path, ["upgrade.upserts", postgres, "stopped", "3", *steps], status)
        return log, *(upserts.psql(postgres, f"TABLE {table} ORDER BY 1") for table in ("totals", "profiles"))

    unpack(archive, tmp_path)
    upserts.psql(postgres, (tmp_path / "tables.sql").read_text())
    if archive.parent.name.endswith(WITH_EDITION):
        assert run(0, "patches")[1:] == (["paid|3"], ["0|1||", "1|1|2|3"])
        return
    for step, way_out in [("patches", "Status"), ("name", "patches")]:
        log, *rows = run(78, step)
        assert way_out in log.splitlines()[-1] and rows == [["PAID|2"], ["0|1||", "1|1|2|"]]
    assert run(0, "name", "patches")[1:] == (["PAID|3"], ["0|1||", "1|1|2|3"])


@archives("*/mirrors.*.tar.xz")
def test_a_mirror_of_all_tables_removes_the_rows_that_only_its_state_knows(archive, clock, tmp_path):
    unpack(archive, tmp_path)
    with upserts.database(BUILT / "test_server") as connection:
        upserts.psql(connection, (tmp_path / "tables.sql").read_text())
        changes = "DELETE FROM orders WHERE id IN (2, 4); INSERT INTO orders VALUES (5, 5)"
        run_module(clock, tmp_path, ["upgrade.mirrors", connection, "stopped", changes], 0)
        assert upserts.psql(connection, "TABLE copy.orders ORDER BY 1") == ["1|1.50", "3|", "5|5"]


@archives("*/connectors.tar.xz")
@pytest.mark.parametrize("ending", ENDINGS)
def test_connectors_in_python_continue_from_the_positions_and_cursors_of_a_release(archive, ending, clock, tmp_path):
    unpack(archive, tmp_path)
    assert len(connectors.stored(tmp_path / ending)[1]) in ((6, 7, 8) if ending == "killed" else (9,))
    run_module(clock, tmp_path / ending, ["upgrade.connectors", "4", "stopped"], 0)
    assert sorted(connectors.stored(tmp_path / ending)[1]) == connectors.expected(4)


@archives("*/shuffles.tar.xz")
def test_values_in_the_shuffles_of_a_release_arrive_and_each_key_stays_in_its_task(archive, clock, tmp_path):
    unpack(archive, tmp_path)
    with shuffles.broker_in(tmp_path, BUILT / "test_server") as brokers:
        for ending in ENDINGS:
            # The program compares the output of all three rounds.
            run_module(clock, tmp_path, ["upgrade.shuffles", brokers, ending, "3"], 0)


def replayed(name, clock, directory):
    """Returns the lines that the release has written, and those that today's package adds for the same input."""
    unpack(FIXTURES.parent / f"killed/fdf0251-{name}.tar.xz", directory)
    (directory / "in/1").unlink()  # The unpacked copy would be a new file. The log has its content.
    before = lines_in(directory / "out")
    assert run_module(clock, directory, ["upgrade.replays", name], 0) == ""
    assert lines_in(directory / "out")[: len(before)] == before
    return before, lines_in(directory / "out")[len(before) :]


def test_the_committed_output_of_a_release_stays_and_the_next_batch_is_correct(clock, tmp_path):
    before, after = replayed("corrected", clock, tmp_path)
    # Each batch adds 4. The release has written 2, because its state became a dict. The replay keeps the `Counter`, and so has 4.
    assert before[2] == '["sold",{"tea":2}]'
    assert after == [
        '["Withdrawal","1.000000000000000001",89490200001234567891]',
        f'[{{"2024-01-01":"2024-01-01T12:00:00+01:00"}},{10**40},{{"more":1}}]',
        '["sold",{"tea":8}]',
        "1.0",
        '"TypeError: the record fits none of "',
    ]
    assert (len(before), set(before) & set(after)) == (5, set())


def test_an_excluded_field_that_a_release_has_published_is_left_out_from_the_next_batch_on(clock, tmp_path):
    before, after = replayed("excluded", clock, tmp_path)
    assert (before[0], after) == ('{"kind":"withdrawal","card":"0000"}', ['{"kind":"withdrawal"}', '{"kind":"deposit"}'])


def test_the_results_of_a_release_have_each_value_six_times_as_key_and_as_state():
    # Both zeros are one key.
    keys = {f"0 key {show(value)} 6".replace("-0.0", "0.0") for value in VALUES if can_be_key(value)}
    states = {f"1 state {' '.join([show(value)] * 6)}" for value in VALUES}
    assert (keys | states) - set(released("values")[5]) == set()


def test_the_results_of_a_release_keep_equal_keys_apart():
    counts = [line.rsplit(" ", 1)[1] for line in released("equal_keys")[5] if line.startswith("0 ")]
    assert sorted(counts) == ["12)", "12)", "6)", "6)"]


@pytest.mark.parametrize("name", PIPELINES)
def test_the_output_of_each_stream_would_show_that_its_state_is_lost(name):
    with Pond(lambda app: describe(app, name, mp.Channel()), batch_interval=INTERVAL, start_ms=time_ms(5)) as pond:
        without_state = pond.feed("in", PIPELINES[name][1][5]).tick(LAST_BATCH - 5).output("out")
    differences = set(without_state) ^ {line for batch in uninterrupted(name)[5:] for line in batch}
    app = mp.StreamingContext(name, directory="unused")
    streams = list(streams_of(app, name, app.source("in", mp.Channel())))
    assert {int(line.split()[0]) for line in differences} == set(range(len(streams)))


def test_every_pipeline_and_the_last_release_have_fixtures():
    for name, ending in itertools.product(PIPELINES, ENDINGS):
        assert any(FIXTURES.glob(f"*/{name}-*-{ending}.tar.xz")), "run `scripts/fixtures HEAD python`"
    assert any(FIXTURES.glob("*/mirrors.killed.tar.xz")), "run `scripts/fixtures HEAD python`"
    release = (ROOT / "RELEASED").read_text()[:7]
    for name in ("values-rocksdb-killed", "service.store.killed", "upserts.killed", "connectors", "shuffles"):
        assert (FIXTURES / release / f"{name}.tar.xz").exists(), f"run `scripts/fixtures {release} python`"


def is_stateful(method):
    """State is stored under a name. Other methods choose the windows or the options of an operator that has one."""
    signature = inspect.signature(method)
    return "name" in signature.parameters or "Windowed" in str(signature) or "_option" in method.__code__.co_names


def test_every_stateful_operator_is_in_a_pipeline():
    # All classes, so that a new kind of stream is found too. A method without a result is no operator.
    methods = {cls: inspect.getmembers(cls, inspect.isfunction) for _, cls in inspect.getmembers(mp, inspect.isclass)}
    with contextlib.ExitStack() as patches:
        spies = {
            f"{cls.__name__}.{name}": patches.enter_context(mock.patch.object(cls, name, autospec=True, side_effect=method))
            for cls in methods
            for name, method in methods[cls]
            if not name.startswith("_") and method.__annotations__.get("return") not in (None, "None") and is_stateful(method)
        }
        for name in PIPELINES:
            describe(mp.StreamingContext(name, directory="unused"), name, mp.Channel())
        mirrors.describe(mp.StreamingContext("mirrors", directory="unused"), "")
    assert {"DStream.window", "DStream.schema", "EventStream.session", "Windowed.count"} < spies.keys()
    assert [name for name, spy in spies.items() if not spy.called] == [], ADVICE


def test_every_type_that_the_codec_lists_is_in_a_pipeline():
    pushed = {type(record) for _, batches in PIPELINES.values() for record in batches[0]}
    assert {cls for cls, *_ in _codec._VALUES + _codec._PLAIN} - pushed == set(), ADVICE
