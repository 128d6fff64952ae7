"""Doubts reach their application and their place from any thread, and the engine's own doubts are not hidden."""

import socket

import millpond as mp
import pytest
from conftest import lines_in, put, until
from millpond import _millpond
from millpond.errors import _without_steps
from pipelines import collect, in_time, source
from test_connectors import create
from test_doubts import Guarded, counted, refusal


def application(directory, edition, build):
    app = mp.StreamingContext("app", directory=directory / "pond", batch_interval=0.02, edition=edition, recovery_attempts=1)
    build(app).sink("out", mp.FileSink(directory / "out"))
    return app


def queued(app, record, name="in"):
    (queue := mp.Queue()).push([record])
    return app.source(name, queue)


async def guarded(_):
    return Guarded(1)


class Log:
    def partitions(self):
        return ["only"]

    def ends(self, _):
        return range(1)

    def fetch(self, _, offset, __):
        return [(0, Guarded(1))][offset:]


OUTSIDE = {
    "queue": lambda app: queued(app, Guarded(1), "there"),
    "receiver": lambda app: app.source("there", mp.ReceiverSource(lambda done: [] if done else [([Guarded(1)], True)])),
    "log": lambda app: app.source("there", mp.PartitionedSource(Log)),
    "map_async": lambda app: queued(app, 1).map_async("there", str, guarded),
    "call_after_commit": lambda app: queued(app, (1, 1)).call_after_commit("there", guarded),
    "fold_state": lambda app: queued(app, (1, 1)).fold_state("there", Guarded(1), lambda state, _: state),
    "initial_state": lambda app: queued(app, (1, 1)).reduce_state("there", max).initial_state({2: Guarded(1)}),
}


@pytest.mark.parametrize("build", OUTSIDE.values(), ids=OUTSIDE)
def test_a_doubt_from_outside_the_compute_threads_has_its_place(tmp_path, build):
    with application(tmp_path / "old", 1, build).start() as old:
        with refusal("lost_attribute", "there:Guarded.lock"), application(tmp_path, 2, build).start() as new:
            new.await_termination(30)
        until("the output", lambda: lines_in(tmp_path / "old/out"))
    assert (counted(old), lines_in(tmp_path / "out")) == ([("lost_attribute", "there:Guarded.lock", 1, False)], [])


def test_a_refused_push_raises_for_its_caller_and_the_application_continues(tmp_path):
    channel = mp.Channel()
    with application(tmp_path, 2, lambda app: app.source("in", channel)).start():
        with refusal("lost_attribute", "in:Guarded.lock"):
            channel.push_blocking(Guarded(1))
        channel.push_blocking("plain")
    assert lines_in(tmp_path / "out") == ["plain"]


def test_a_cluster_counts_the_doubts_of_pushes_and_of_all_tasks(brokers, tmp_path):
    create(brokers, "doubts-in", "doubts-out")
    cluster = mp.Cluster(brokers, tasks=2, only=range(2), checkpoints=str(tmp_path / "store"))
    app = mp.StreamingContext("doubts", directory=tmp_path / "pond", batch_interval=0.1, cluster=cluster, edition=2)
    app.allow("lost_attribute", "in")
    channel = mp.Channel(through=mp.KafkaTopic(brokers, "doubts-in"))
    app.source("in", channel).map(Guarded).sink("out", mp.KafkaSink(brokers, "doubts-out"))
    with app.start() as running:
        running.await_ready()
        for number in range(4):
            channel.push_blocking(Guarded(number))
        until("the doubts", lambda: counted(running) == [("lost_attribute", "in:Guarded.lock", 8, True)])


def test_a_pond_has_the_doubts_of_what_it_is_fed_in_all_runs(pond):
    old, new = (pond(lambda app: collect(source(app)), edition=edition).feed("in", [Guarded(1)]) for edition in (1, 2))
    assert counted(old.tick().crash().feed("in", [Guarded(2)]).tick()) == [("lost_attribute", "in:Guarded.lock", 2, False)]
    with refusal("lost_attribute", "in:Guarded.lock"):
        new.tick()


def test_showing_a_record_in_an_error_raises_no_doubt(pond):
    test = pond(lambda app: collect(source(app).map(Guarded).map(lambda one: 1 / one.number)), edition=2)
    with pytest.raises(mp.TaskFailed, match="ZeroDivisionError"):
        test.feed("in", [0]).tick()


def test_a_doubt_reaches_stderr_once_without_a_setup_of_logging(start):
    program = start("""
import millpond as mp
app = mp.StreamingContext("app", directory="pond", batch_interval=0.02)
app.source("in", mp.Channel()).transform(lambda batch: [0]).sink("out", mp.FileSink("out"))
with app.start() as running:
    next(iter(running.batches()))
""")
    assert program.wait() == 0
    assert (
        program.said().count(
            'Pass every_batch=True. To accept it, call allow("skipped_empty_batches", "in") on the context count=1\n'
        )
        == 1
    )


def test_remedies_are_not_translated_again():
    remedies = [remedy.replace("`", "") for _, remedy in _millpond.doubt_remedies()]
    assert list(map(_without_steps, remedies)) == remedies


def test_an_unknown_doubt_or_edition_is_refused(tmp_path):
    app = application(tmp_path, 3, source)
    with pytest.raises(ValueError, match=r"no doubt is named 'late'.*late_records"):
        app.allow("late", "in")
    with pytest.raises(mp.ConfigurationError, match="the edition is 3"):
        app.start()


def test_the_edition_reads_existing_files_and_escapes_text(tmp_path):
    put(tmp_path / "in", "old.txt", "a\n")
    with application(
        tmp_path, 2, lambda app: app.source("in", mp.FileSource(tmp_path / "in")).map("{}\nb".format)
    ).start() as running:
        assert until("the output", lambda: lines_in(tmp_path / "out")) == [r"a\nb"]
    assert running.doubts() == []


@pytest.mark.parametrize(("edition", "windows"), [(1, 1), (2, 0)])
def test_event_time_stands_still_under_the_edition(pond, edition, windows):
    def build(app):
        events = source(app).event_time("time", lambda pair: pair[1], out_of_orderness=0, idle_after=1)
        collect(in_time(events.tumbling(1).count("counts")))

    assert len(pond(build, edition=edition).feed("in", [("a", 1_798_192_800_000)]).tick(6).output("out")) == windows


@pytest.mark.parametrize(
    ("doubt", "place", "operator"),
    [
        ("late_records", "counts", lambda pairs: pairs.event_time("time", len, out_of_orderness=0).tumbling(1).count("counts")),
        ("unmatched_records", "rows", lambda pairs: pairs.map(tuple).join_table(pairs.to_table("rows"))),
    ],
)
def test_an_operator_that_can_drop_records_needs_a_choice(pond, doubt, place, operator):
    with refusal(doubt, place):
        pond(lambda app: collect(operator(source(app))), edition=2)
    pond(lambda app: (collect(operator(source(app))), app.allow(doubt, place)), edition=2).tick()
    with refusal(doubt, place):
        pond(lambda app: (collect(operator(source(app))), collect(app.dead_letters(), "letters")), edition=2)


@pytest.mark.parametrize(("edition", "skips", "doubts"), [(1, False, ["in"]), (2, True, [])])
def test_a_malformed_line_of_a_socket_is_a_doubt_unless_the_program_skips_it(tmp_path, edition, skips, doubts):
    with socket.create_server(("127.0.0.1", 0)) as server:
        lines = mp.SocketSource(f"127.0.0.1:{server.getsockname()[1]}", skip_malformed=skips)
        with application(tmp_path, edition, lambda app: app.source("in", lines)).start() as running, server.accept()[0] as peer:
            peer.sendall(b"\xff\nfine\n")
            assert until("the output", lambda: lines_in(tmp_path / "out")) == ["fine"]
    assert [one.place for one in running.doubts()] == doubts


@pytest.mark.parametrize(("options", "record"), [({}, "fffe610d"), ({"encoding": "utf-8"}, "e0b5a1")])
def test_bytes_are_no_text_unless_an_encoding_is_given(tmp_path, options, record):
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a").write_bytes(b"\xff\xfea\r" + (b"\n\0" if options else b"\r\n"))
    files = mp.FileSource(tmp_path / "in", existing_files=True, **options)
    with application(tmp_path, 1, lambda app: app.source("in", files, bytes).map(bytes.hex)).start():
        until("the record", lambda: lines_in(tmp_path / "out"))
    assert lines_in(tmp_path / "out") == [record]
