"""New versions of a cluster, savepoints, and the names of neighbours."""

import signal
from collections import namedtuple
from dataclasses import dataclass

import millpond as mp
import pytest
from clusters import Site
from conftest import until
from test_changes import psql
from test_connectors import create, produce

KEYS = "abcdefgh"


@pytest.fixture
def site(brokers, tmp_path):
    return Site(brokers, tmp_path)


def counting(site, app, name="counts"):
    site.write(app.source("in", site.source()).running_count(name))
    return app


def test_only_a_version_that_fits_the_state_gets_ready(site):
    def version(disk, name):
        return counting(site, site.app(1, disk, only=None, program_version=disk), name)

    def why_not_ready(running):
        with pytest.raises(mp.RetryError) as raised:
            running.await_ready(0.2)
        return str(raised.value)

    produce(site.brokers, site.input, "a")
    with version("old", "counts").start() as old:
        site.results(old, 1)
        with version("unfit", "totals").start() as unfit:
            until("the reason", lambda: "`counts`" in why_not_ready(unfit))
        app = version("fit", "totals")
        app.renamed("counts", "totals")
        with app.start() as fit:
            fit.await_ready()
            old.stop_gracefully()
            produce(site.brokers, site.input, "a")
            assert site.results(fit, 2) == [["a", 1], ["a", 2]]


ADDING = """
import json, sys
import millpond as mp
brokers, name, version = sys.argv[1:]
cluster = mp.Cluster(brokers, checkpoints="store", tasks=2, only=range(2), program_version=version)
app = mp.StreamingContext(name, directory=version, batch_interval=0.2, checkpoint_interval=600, cluster=cluster)
words = app.source("in", mp.KafkaSource(brokers, f"{name}-in"))
for state in ["counts", "added"][: int(version)]:
    counts = words.running_count(state).map(lambda pair, state=state: (state, json.dumps(pair)))
    counts.sink(f"{state}-out", mp.KafkaSink(brokers, f"{name}-out"))
app.run()
"""


def test_a_version_with_more_operators_continues_one_that_was_killed(site, start):
    for version in 1, 2:
        produce(site.brokers, site.input, KEYS)
        program = start(ADDING, site.brokers, site.name, str(version))
        program.until("the counts", lambda due=8 * version: len(site.read("counts")) >= due)
        if version == 2:
            program.until("the added counts", lambda: len(dict(site.read("added"))) == 8)
        program.end(signal.SIGKILL)
    assert sorted(site.read("counts")) == [[key, count] for key in KEYS for count in (1, 2)]
    assert len(set(dict(site.read("added")).values())) == 1


def test_records_in_a_shuffle_are_finished_by_the_version_that_has_sent_them(site):
    def version(steps, sink="out", **options):
        app = site.app(2, **options)
        euros = app.source("in", site.source()).map(lambda key: (key, 1))
        site.write(euros, "read")
        site.write(steps(euros), sink)
        return app

    def old(euros):
        return euros.map_values(int).shuffle("by-key").map_values(lambda euros: 100 * euros)

    def moved(euros):
        return euros.map_values(int).map_values(lambda euros: 100 * euros).shuffle("by-key")

    def revised(euros):
        return euros.map_values(lambda euros: 100 * euros).revision(2).shuffle("by-key").map_values(int)

    with version(old).start() as running:
        running.await_ready()
    produce(site.brokers, site.input, KEYS, partition=1)
    with version(old, only=range(1, 2)).start() as running:
        site.results(running, 8, "read")
    for new, sink in (moved, "out"), (revised, "out"), (lambda euros: old(euros).map_values(abs).revision(2), "renamed"):
        with (
            pytest.raises(mp.ConfigurationError, match="steps before or after shuffle `by-key`"),
            version(new, sink).start() as running,
        ):
            site.results(running, 8)
    produce(site.brokers, site.input, KEYS)
    with version(old, draining=True).start() as running:
        site.results(running, 8)
    assert len(site.read("read")) == 8
    with version(moved).start() as running:
        assert sorted(site.results(running, 16)) == [[key, 100] for key in sorted(2 * KEYS)]


def test_a_drain_works_behind_an_operator_with_results_in_every_batch(site):
    def version(steps, **options):
        app = site.app(2, **options)
        ones = app.source("in", site.source()).map(lambda key: (key, 1)).shuffle("by-key")
        site.write(steps(ones.update_state_by_key("counts", lambda new, count: (count or 0) + sum(new))).gather("all"))
        return app.start()

    produce(site.brokers, site.input, KEYS)
    with version(lambda counts: counts) as running:
        site.until(running, lambda counts: len(dict(counts)) == 8)
    for_a_while = len(site.read()) + 80
    with version(lambda counts: counts, draining=True) as running:
        site.until(running, lambda counts: len(counts) > for_a_while and len(dict(counts[-16:])) == 8)
    produce(site.brokers, site.input, KEYS)
    with version(lambda counts: counts.filter(lambda pair: pair[0] == "a")) as running:
        assert [pair for pair in site.until(running, lambda counts: ["a", 2] in counts) if pair[1] == 2][0] == ["a", 2]


@pytest.mark.parametrize("tasks", [1, 2])
def test_going_back_to_a_savepoint_repeats_the_output_since_then(site, tasks):
    def back_to(name, suffix="-back"):
        app = counting(site, site.app(tasks, suffix=suffix))
        app.rescale_from(site.name, site.cluster(tasks), repeat_output_since=name)
        return app

    produce(site.brokers, site.input, KEYS)
    with counting(site, site.app(tasks)).start() as running:
        site.results(running, 8)
    site.cluster(tasks).savepoint(site.name, "good")
    for name, why in ("good", "exists"), ("a/b", "letters"):
        with pytest.raises(mp.ConfigurationError, match=why):
            site.cluster(tasks).savepoint(site.name, name)
    produce(site.brokers, site.input, KEYS)
    with counting(site, site.app(tasks)).start() as running:
        site.results(running, 16)
        running.stop()
    with pytest.raises(mp.ConfigurationError, match="no whole savepoint `god`"), back_to("god").start() as running:
        running.await_ready()
    with back_to("good").start() as running:
        assert sorted(site.results(running, 24)) == [[key, count] for key in KEYS for count in (1, 2, 2)]
    with back_to("good", "-again").start() as running:
        assert sorted(site.results(running, 32)) == [[key, count] for key in KEYS for count in (1, 2, 2, 2)]
    with pytest.raises(mp.ConfigurationError, match="-again` has continued"), back_to("good").start() as running:
        running.await_termination(60)


@pytest.mark.parametrize("neighbour", ["directory", 1])
@pytest.mark.parametrize("order", [1, -1], ids=["cluster-first", "neighbour-first"])
def test_an_application_with_the_transactional_id_of_another_is_refused(site, neighbour, order):
    first, second = [counting(site, site.app(2)), counting(site, site.app(neighbour, suffix="-1"))][::order]
    with first.start() as running:
        running.await_ready()
        with pytest.raises(mp.ConfigurationError, match="would fence each other"), second.start() as refused:
            refused.await_ready()
        produce(site.brokers, site.input, KEYS)
        assert sorted(site.results(running, 8)) == [[key, 1] for key in KEYS]
        assert running.progress().recoveries == 0


@dataclass
class Row:
    word: str


@dataclass
class Numbered:
    word: int


class Unfit:
    def read_cursor(self, key):
        raise mp.ConfigurationError("its table is missing")

    def commit(self, transaction):
        raise AssertionError("it is never fenced")


def with_addition(site, app, addition=None):
    globals()["Key"] = key = namedtuple("Key", "word region" if addition == "key" else "word", defaults=[""])
    words = app.source("in", site.source())
    site.write(words.map(key).running_count("counts").map(lambda pair: pair[1]))
    if addition == "source":
        site.write(app.source("more", mp.KafkaSource(site.brokers, f"{site.name}-typo")), "added")
    elif addition == "sink":
        words.sink("added", mp.TransactionalSink(Unfit))
    elif addition == "columns":
        other = mp.StreamingContext("other", directory=site.place / "other", graceful_stop_timeout=100)
        other.source("in", mp.Channel()).sink("out", mp.DeltaSink((site.place / "table").as_uri(), Numbered))
        other.start().stop_gracefully()
        words.map(Row).sink("added", mp.DeltaSink((site.place / "table").as_uri(), Row))
    elif addition == "fitting":
        site.write(app.source("more", site.source()).running_count("more-counts"), "added")
    return app


UNFIT = {"key": "region", "source": "-typo does not exist", "sink": "its table is missing", "columns": "column `word`"}


def test_a_version_with_other_keys_or_a_missing_topic_or_table_does_not_get_ready(site):
    def version(name):
        return with_addition(site, site.app(1, name, only=None, program_version=name), name).start()

    def says(running, why):
        with pytest.raises(mp.RetryError) as raised:
            running.await_ready(0.2)
        return why in str(raised.value)

    produce(site.brokers, site.input, "a")
    with version("old") as old:
        site.results(old, 1)
    with version("old") as old:
        until("its task", old.tasks)
        for addition, why in UNFIT.items():
            with version(addition) as unfit:
                until(why, lambda why=why: says(unfit, why))
        with version("fitting") as fit:
            fit.await_ready()
            old.stop_gracefully()
            produce(site.brokers, site.input, "a")
            assert site.results(fit, 2) == [1, 2]


@pytest.mark.parametrize("version", ["old", "new"])
def test_a_process_that_cannot_use_an_existing_sink_does_not_get_ready(site, postgres, version):
    def process(disk, version, address):
        app = site.app(1, disk, only=None, program_version=version)
        app.source("in", site.source()).map(lambda word: {"word": word}).sink("out", mp.PostgresSink(address, "words"))
        return app.start()

    def is_refused(running):
        with pytest.raises(mp.RetryError) as raised:
            running.await_ready(0.2)
        return "mistyped" in str(raised.value)

    psql(postgres, "CREATE TABLE words (word text)")
    produce(site.brokers, site.input, "a")
    with process("old", "old", postgres):
        until("the row", lambda: psql(postgres, "SELECT word FROM words") == ["a"])
        with process("unfit", version, f"{postgres} dbname=mistyped") as unfit:
            until("the reason", lambda: is_refused(unfit))
        with process("fit", version, postgres) as fit:
            fit.await_ready()


@pytest.mark.parametrize("tasks", ["store", 1])
def test_such_a_version_neither_fences_nor_ends_the_old_one(site, tasks):
    def refuse_all():
        for addition in "key", "source":
            app = site.app(tasks, addition, "" if tasks == "store" else "-new")
            if tasks == 1:
                app.rescale_from(site.name, site.cluster(1))
            with pytest.raises(mp.ConfigurationError, match=UNFIT[addition]), with_addition(site, app, addition).start() as unfit:
                unfit.await_ready()

    produce(site.brokers, site.input, "a")
    with with_addition(site, site.app(tasks)).start() as old:
        site.results(old, 1)
    if tasks == 1:
        refuse_all()
    with with_addition(site, site.app(tasks)).start() as old:
        if tasks == "store":
            refuse_all()
        produce(site.brokers, site.input, "a")
        assert site.results(old, 2) == [1, 2]


def test_a_receiver_leaves_its_topic_only_if_the_change_is_accepted(site):
    def run(app, topic, numbers, count):
        def receive(position):
            return (([number], number + 1) for number in range(position or 0, numbers))

        site.write(app.source("in", mp.ReceiverSource(receive, through=topic and mp.KafkaTopic(site.brokers, topic))))
        with app.start() as running:
            site.results(running, count)

    create(site.brokers, other := f"{site.name}-other")
    run(site.app(1), site.input, 1, 1)
    rescaled = site.app(2, suffix="-by2")
    rescaled.rescale_from(site.name, site.cluster(1))
    for app, topic in (rescaled, other), (site.app(1), other), (site.app("directory"), None):
        with pytest.raises(mp.ConfigurationError, match="Records that wait there would be lost"):
            run(app, topic, 2, 2)
    run(site.app(1), site.input, 2, 2)
    assert site.read() == [0, 1]
    for tasks, topic, count in (1, other, 4), ("directory", None, 6):
        app = site.app(tasks)
        app.accept_changed_program()
        run(app, topic, 2, count)
    assert site.read() == [0, 1] * 3


def test_a_store_does_not_begin_empty_in_the_place_of_a_cluster(site):
    def start(tasks, disk):
        app = site.app(tasks, disk)
        app.source("in", site.source()).running_count("counts").served()
        return app.start()

    with start(1, "old") as running:
        running.await_ready()
    with pytest.raises(mp.ConfigurationError, match="has the checkpoints of a cluster"), start("store", "empty"):
        pass


def test_a_rescale_removes_an_operator_with_the_shuffles_that_millpond_has_named(site):
    for stage, (_, app) in enumerate(site.growing(2, 3), 1):
        produce(site.brokers, site.input, "a")
        words = app.source("in", site.source())
        site.write(words.running_count("counts"))
        if stage == 1:
            words.running_count("more")
            words.map(lambda word: (word, 1)).to_table("rows").served()
        else:
            app.removed("more")
            app.removed("rows")
        with app.start() as running:
            assert site.results(running, stage)[-1] == ["a", stage]
