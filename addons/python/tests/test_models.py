"""`Deploy`: replacements, restarts and rollbacks. A model here is a number."""

import asyncio
import json
import re
from contextlib import contextmanager

import millpond as mp
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from clusters import Site
from conftest import lines_in, until
from test_connectors import create, produce


def deployed(number, **options):
    return mp.Deploy("factor", b"%d" % number, load=int, **options)


def times(model, value):
    if model.model * value > 100:
        raise OverflowError("the model fails")
    return model.model * value, model.version


def times_all(model, rows: pd.DataFrame):
    return pd.DataFrame([times(model, value) for value in rows.value], columns=["product", "version"])


class Service:
    def __init__(self, place, operator):
        self.place, self.operator = place, operator

    @contextmanager
    def running(self, deploy, has_sink=True):
        """Ends without a checkpoint, like a kill."""
        app = mp.StreamingContext(
            "scores", directory=self.place / "pond", batch_interval=0.05, checkpoint_interval=3600, task_attempts=1
        )
        self.channel = mp.Channel()
        values = app.source("values", self.channel)
        scores = values.map(times, model=deploy) if self.operator == "map" else values.map_batches(times_all, tuple, model=deploy)
        scores.map(lambda score: score[0]).running_count("counts")
        if has_sink:
            scores.sink("out", mp.FileSink(self.place / "out", format="json"))
        self.app = app.start()
        try:
            yield self.app
        finally:
            self.app.stop()

    def score(self, value):
        self.channel.push_blocking(value)
        asyncio.run(self.app.processed())

    def output(self, column=0):
        return [json.loads(line)[column] for line in lines_in(self.place / "out")]


@pytest.fixture(params=["map", "map_batches"])
def service(request, tmp_path):
    return Service(tmp_path, request.param)


@pytest.mark.parametrize("has_sink", [True, False], ids=["sink", "only-state"])
def test_a_restart_with_any_initial_file_changes_nothing_that_is_committed(service, has_sink):
    with service.running(deploy := deployed(1), has_sink):
        service.score(1)
        version = deploy.replace(b"2")
        service.score(1)
    for count, initial in enumerate([2, 1, 9], 2):
        with service.running(deployed(initial), has_sink) as running:
            service.score(1)
            assert [running.state("counts").get(product) for product in (1, 2, 9)] == [1, count, None]
    assert not has_sink or (service.output(), service.output(1)[1:]) == ([1, 2, 2, 2, 2], [version] * 4)


def test_a_new_initial_file_scores_only_new_records(service):
    for initial in 1, 2, 3:
        with service.running(deployed(initial)):
            service.score(1)
    assert service.output() == [1, 2, 3]


@pytest.mark.parametrize("stop", [mp.Running.stop, mp.Running.stop_gracefully])
def test_a_warning_names_both_versions_if_the_initial_file_is_not_used(service, stop, caplog):
    with service.running(deploy := deployed(1)) as running:
        unused, used = deploy.replace(b"3"), deploy.replace(b"2")
        service.score(1)
        stop(running)
    with service.running(deployed(3)):
        service.score(1)
    until("the warning", lambda: any(unused in message and used in message for message in caplog.messages))


@pytest.mark.parametrize("initial", [1, 50], ids=["replacement", "initial"])
def test_the_advice_of_a_failure_rolls_back_and_skips_no_record(service, initial):
    with pytest.raises(mp.Error, match="the model fails") as failure, service.running(deploy := deployed(initial)) as running:
        if initial != 50:
            deploy.replace(b"50")
        service.score(1)
        service.channel.push_blocking(3)
        running.await_termination(120)
    [version] = service.output(1)
    assert re.search(f"instead_of=.{version}", str(failure.value))
    for deploy in deployed(2, instead_of=version), deployed(2, instead_of=version), deployed(2):
        with service.running(deploy):
            service.score(4)
    assert service.output() == [50, 6, 8, 8, 8]


def test_a_rollback_keeps_committed_state_without_a_sink(service):
    with service.running(deploy := deployed(1), has_sink=False):
        version = deploy.replace(b"50")
        service.score(1)
    with service.running(deployed(2, instead_of=version), has_sink=False) as running:
        service.score(1)
        assert [running.state("counts").get(product) for product in (50, 2)] == [1, 1]


def test_a_stored_model_that_load_no_longer_reads_can_be_replaced(service):
    with service.running(deploy := deployed(1)) as running:
        version = deploy.replace(b"2")
        service.score(1)
        running.stop_gracefully()
    with service.running(mp.Deploy("factor", b"three", load=lambda file: {b"three": 3}[file], instead_of=version)):
        service.score(1)
    assert service.output() == [2, 3]


def test_each_version_is_loaded_once_from_bytes_or_a_path(service, tmp_path):
    loaded, path = [], tmp_path / "model"
    path.write_text("1")
    with service.running(deploy := mp.Deploy("factor", path, load=lambda file: loaded.append(file) or int(file))):
        path.write_text("2")
        service.score(1)
        assert deploy.replace(str(path)) == deploy.replace(b"2")
        service.score(1)
        service.score(2)
    assert (service.output(), loaded) == ([1, 2, 4], [b"1", b"2"])


def test_a_refused_file_changes_nothing(service):
    with service.running(deploy := deployed(1)):
        for file, reason in (b"two", "invalid literal"), (b"2".ljust(30 * 2**20 + 1), "31457281 bytes"):
            with pytest.raises(mp.ConfigurationError, match=reason):
                deploy.replace(file)
        service.score(1)
    assert service.output() == [1]
    with pytest.raises(mp.Error, match="cannot replace"):
        deploy.replace(b"2")


@pytest.mark.parametrize("frame", [pd.DataFrame, pl.DataFrame, dict, pa.RecordBatch])
def test_the_second_annotation_chooses_the_frame_and_operators_share_a_model(pond, frame):
    def check(model: mp.Versioned[int], rows: frame):
        assert isinstance(model, mp.Versioned) and isinstance(rows, frame)
        return rows

    def build(app):
        deploy = deployed(5)
        values = app.source("values", mp.FileSource("values"), int).map_batches(check, int, model=deploy)
        values.map(lambda model, value: value + model.bit_length(), model=deploy).sink("out", mp.FileSink("out", format="json"))

    assert pond(build).feed("values", [10]).tick().crash().tick().output("out") == [13]


def test_a_model_is_replaced_in_a_pond(pond):
    deploy = deployed(1)

    def build(app):
        app.source("values", mp.FileSource("values"), int).map(times, model=deploy).sink("out", mp.FileSink("out", format="json"))

    test = pond(build).feed("values", [3]).tick()
    version = deploy.replace(b"2")
    assert test.feed("values", [3]).tick().crash().tick().output("out")[1:] == [(6, version)]


def test_a_replacement_reaches_each_task_of_a_cluster(brokers, tmp_path):
    site = Site(brokers, tmp_path)
    create(brokers, f"{site.name}-models", partitions=1)
    app, deploy = site.app(2), deployed(1, through=mp.KafkaTopic(brokers, f"{site.name}-models"))
    site.write(app.source("values", site.source(), int).map(times, model=deploy))
    with app.start() as running:
        running.await_ready()
        version = deploy.replace(b"10")

        def have_both_switched(scores):
            produce(brokers, site.input, ["1", "2"])
            return [10, version] in scores and [20, version] in scores

        assert all((product >= 10) == (used == version) for product, used in site.until(running, have_both_switched))
