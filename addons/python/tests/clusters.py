"""Applications whose processes are contexts in the process of the test."""

import json
import uuid

import millpond as mp
from conftest import until
from test_connectors import Reader, create

PEERS = ("127.0.0.1:0", "sixteen bytes or more")


class Site:
    """The topics and places of an application. `tasks` is a number, or "directory" or "store" for one process."""

    def __init__(self, brokers, place, partitions=2):
        self.brokers, self.place, self.name, self.reader = brokers, place, f"app{uuid.uuid4().hex[:8]}", None
        self.input, self.output = f"{self.name}-in", f"{self.name}-out"
        create(brokers, self.input, partitions=partitions)
        create(brokers, self.output, partitions=1)

    def store(self, suffix=""):
        (self.place / f"store{suffix}").mkdir(exist_ok=True)
        return (self.place / f"store{suffix}").as_uri()

    def cluster(self, tasks, suffix="", **options):
        options = {"only": range(tasks), "handover_timeout": 100} | options
        return mp.Cluster(self.brokers, checkpoints=self.store(suffix), tasks=tasks, **options)

    def app(self, tasks, disk="disk", suffix="", stop_seconds=100, **options):
        return mp.StreamingContext(
            self.name + suffix,
            directory=self.place / (disk + suffix),
            batch_interval=0.2,
            checkpoint_interval=1,
            partitions=1,
            graceful_stop_timeout=stop_seconds,
            store=self.store() if tasks == "store" else None,
            cluster=self.cluster(tasks, suffix, **options) if isinstance(tasks, int) else None,
        )

    def growing(self, *stages, **options):
        """Yields each stage with a context that continues the one before, on an empty disk where that is possible."""
        before, suffix, disk = None, "", "disk"
        for number, tasks in enumerate(stages):
            former, rescales = suffix, isinstance(before, int)
            suffix, disk = f"-r{number}" if rescales else "", "empty" if before == "store" else disk
            app = self.app(tasks, disk, suffix, **options)
            if rescales:
                app.rescale_from(self.name + former, self.cluster(before, former))
            yield tasks, app
            before = tasks

    def source(self):
        return mp.KafkaSource(self.brokers, self.input)

    def through(self, tasks=1):
        return mp.KafkaTopic(self.brokers, self.input) if isinstance(tasks, int) else None

    def write(self, stream, name="out"):
        stream.map(lambda record: (name, json.dumps(record))).sink(name, mp.KafkaSink(self.brokers, self.output))

    def read(self, name="out"):
        self.reader = self.reader or Reader(self.brokers, self.output)
        return [json.loads(value) for key, value in self.reader.read() if key == name.encode()]

    def until(self, running, is_complete, name="out"):
        """Returns the output once it is complete. Raises the error that ends the application."""
        until(f"the output `{name}`", lambda: running.await_termination(0) or is_complete(self.read(name)))
        return self.read(name)

    def results(self, running, count, name="out"):
        return self.until(running, lambda records: len(records) >= count, name)
