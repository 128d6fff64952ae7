"""Sends one value through a real source or sink."""

from uuid import uuid4

import millpond as mp
import pytest
from confluent_kafka import Consumer, TopicPartition
from conftest import LIMIT_SECONDS, lines_in, until
from test_changes import psql
from test_connectors import create
from test_lake import read
from test_mirrors import kept, wait


def first_in(brokers, topic):
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": topic, "enable.auto.commit": False, "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(topic, 0, 0)])
    message = until("a record", lambda: consumer.poll(0.05))
    consumer.close()
    return message


class Rig:
    """Runs new applications. A target makes a sink with a new name, and a function that reads its output."""

    def __init__(self, directory, fixture):
        self.directory, self.fixture = directory, fixture

    def application(self):
        name = "values_" + uuid4().hex[:8]
        options = {"batch_interval": 0.02, "task_attempts": 1, "graceful_stop_timeout": LIMIT_SECONDS}
        options |= {"state_backend": "memory", "log_segment_bytes": 1 << 20, "partitions": 1}
        app = mp.StreamingContext(name, directory=self.directory / f"{name}.pond", **options)
        return app, name

    def writes(self, target, record, is_mirror=False):
        """Returns the output for one record."""
        (app, name), channel = self.application(), mp.Channel()
        (sink, output), records = target(name), app.source("in", channel)
        records.to_table("rows").mirror("out", sink) if is_mirror else records.sink("out", sink)
        with app.start():
            channel.push_blocking(record)
        return output()

    def reads(self, source, cls, rows=lambda record: [record]):
        """Returns the first record of a source."""
        app, name = self.application()
        seen = kept(app.source("in", source(name), cls).flat_map(rows))
        with app.start() as running:
            wait(running, "a record", lambda: seen)
        return seen[0]

    def file(self, format):
        return lambda name: (mp.FileSink(self.directory / name, format=format), lambda: lines_in(self.directory / name)[-1])

    def columns(self, sink, row_type, **options):
        def target(name):
            path = self.directory / name
            return sink(path, row_type, **options), lambda: read(f"'{path}/**/*.parquet'")[0]

        return target

    def table(self, columns, **options):
        def target(name):
            psql(server := self.fixture("server"), f"CREATE TABLE {name} ({columns})")
            return mp.PostgresSink(server, name, **options), lambda: psql(server, f"TABLE {name}")[0]

        return target

    def topic(self, part=lambda message: message.value(), **options):
        def target(name):
            create(brokers := self.fixture("brokers"), name, partitions=1)
            return mp.KafkaSink(brokers, name, **options), lambda: part(first_in(brokers, name))

        return target


@pytest.fixture
def rig(tmp_path, request):
    return Rig(tmp_path, request.getfixturevalue)
