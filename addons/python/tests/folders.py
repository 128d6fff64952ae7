"""A folder of input files, and the runs of a pipeline that reads it."""

import dataclasses
import itertools
import json
import os
import re

import millpond as mp
from conftest import incidents, lines_in, until

_INTERVAL_MS = 10
_numbers = itertools.count()


def row(**fields):
    """Returns a new dataclass. A pair is a type with its default."""
    name, parts = f"Row{next(_numbers)}", [(key, *one) if type(one) is tuple else (key, one) for key, one in fields.items()]
    globals()[name] = dataclasses.make_dataclass(name, parts, namespace={"__module__": __name__})
    return globals()[name]


def values(records):
    return [dataclasses.astuple(one) if dataclasses.is_dataclass(one) else tuple(dict(one).values()) for one in records]


class Folder:
    """After a run, `incidents` has the kind and the place of each incident, and `malformed` the count of the metric."""

    def __init__(self, home):
        self.home = home
        self.file = home / "in/a.csv"
        self.file.parent.mkdir(parents=True)

    def put(self, content, name="a.csv"):
        """Replaces a file all at once, as most editors do."""
        aside = self.home / "aside"
        aside.write_bytes(content.encode() if isinstance(content, str) else content)
        os.utime(aside, (1e9 + next(_numbers),) * 2)
        aside.rename(self.file.with_name(name))
        return self

    def append(self, text):
        with self.file.open("a") as file:
            file.write(text)

    def source(self, **options):
        return mp.FileSource(self.home / "in/*.csv", **{"format": "csv", "quiet_time": 0} | options)

    def run(self, build, is_done=lambda: True, steps=()):
        """Takes each step between two batches, and ends two batches after `is_done`."""
        settings = {"state_backend": "memory", "task_attempts": 1, "recovery_attempts": 0, "log_segment_bytes": 1 << 20}
        settings |= {"partitions": 2, "threads": 2}
        app = mp.StreamingContext("folder", directory=self.home / "pond", batch_interval=_INTERVAL_MS / 1000, **settings)
        build(app)
        with app.start() as running:

            def two_batches():
                for _ in range(2):
                    running.await_committed(running.progress().planned_ms + _INTERVAL_MS)

            for step in steps:
                two_batches()
                step()
            until("the records", lambda: running.await_termination(0.001) or is_done())
            two_batches()
            self.incidents = [(kind, place) for kind, place, _ in incidents(running)]
            self.malformed = sum(map(int, re.findall(r"^millpond_malformed_records_total\S* (\d+)", running.prometheus(), re.M)))

    def read(self, record_type, source=None, **options):
        """Returns the records of small files. `errors` gets the reasons of malformed ones."""
        seen, self.errors = [], []

        def build(app):
            records, failed = app.source("in", source or self.source(**options), record_type).split_errors()
            records.for_each_batch(lambda batch, _: seen.extend(batch))
            failed.for_each_batch(lambda batch, _: self.errors.extend(one.error for one in batch))

        # Files are listed on a thread, for which a batch waits only half an interval.
        self.run(build, lambda: seen or self.errors)
        return seen

    def copy(self, record_type, at_least=0, steps=(), through=lambda records: records, **options):
        """Copies the records to a sink, and stops at a malformed one. Returns the output of all runs."""

        def build(app):
            through(app.source("in", self.source(**options), record_type)).sink(
                "out", mp.FileSink(self.home / "out", format="json")
            )

        self.run(build, lambda: len(lines_in(self.home / "out")) >= at_least, steps)
        return self.output()

    def output(self):
        return [json.loads(line) for line in lines_in(self.home / "out")]
