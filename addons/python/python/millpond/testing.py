"""Tests a pipeline without servers and without waiting. With pytest, the fixture `pond` makes a `Pond`."""

import contextlib
import dataclasses
import math
import tempfile
from collections.abc import Callable, Iterable
from typing import Any

from millpond import _millpond, _mirror, _schedules
from millpond._types import Duration, milliseconds
from millpond.context import StreamingContext
from millpond.errors import Error
from millpond.kafka import KafkaRecord
from millpond.postgres import Change
from millpond.running import Running
from millpond.state import LiveState

# The year 2100. Records that are ahead of the clock would not advance the watermark.
_AFTER_ALL_EVENTS_MS = 4_102_444_800_000


class Pond:
    """Runs the pipeline that `build(app)` describes, on a clock that only `tick` and `advance` move.

    Its sources get what the test feeds, and its sinks collect their output. Log, state and recovery are the real ones. The clock
    starts at `start_ms`: by default at 0, and with event time in the year 2100, so that no record is from the future.

    >>> import millpond as mp
    >>> def build(app):
    ...     lines = app.source("lines", mp.KafkaSource("localhost:9092", "lines"))
    ...     lines.flat_map(str.split).running_count("counts").sink("out", mp.KafkaSink("localhost:9092", "counts"))
    >>> with Pond(build) as pond:
    ...     pond.feed("lines", ["to be"]).tick().crash().feed("lines", ["be"]).tick().new_output("out")[-1]
    ('be', 2)
    """

    def __init__(
        self,
        build: Callable[[StreamingContext], object],
        *,
        batch_interval: Duration = 1.0,
        start_ms: int | None = None,
    ) -> None:
        self.build = build
        """Called at each start. Replace it after a `crash` or `stop_gracefully` to test a changed program."""
        self._interval, self._directory = batch_interval, tempfile.TemporaryDirectory(prefix="millpond-")
        self._start_ms, self._running = start_ms, None
        self._nodes: dict[tuple[str, str], dict[str, Any]] = {}
        self._shown: dict[str, int] = {}
        try:
            self.running()
        except BaseException:
            self._directory.cleanup()
            raise

    _running: Running | None
    _rig: _millpond.Rig

    def __enter__(self) -> Pond:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops the pipeline, and deletes its directory."""
        self.crash()
        self._directory.cleanup()

    def running(self) -> Running:
        """Returns the application, and starts it if it has stopped."""
        if self._running is None:
            app = StreamingContext(
                "pond", directory=self._directory.name, batch_interval=self._interval, task_attempts=1, show_keys=True
            )
            self.build(app)
            if not self._nodes:
                default_ms = _AFTER_ALL_EVENTS_MS if any(node.has_event_time for node in app._plan.nodes) else 0
                self._rig = _millpond.Rig(default_ms if self._start_ms is None else self._start_ms)
            for node in app._plan.nodes:
                if node.operator == "tables":
                    # Its mirrors need the columns of a real database, and call no function of the program.
                    node.operator, node.has_state = "source", True
                    node.arguments |= {"source": {"kind": "socket", "address": "localhost:1"}, "format": "datum"}
            self._nodes = {(node.operator, node.arguments.get("name", "")): node.arguments for node in app._plan.nodes}
            for node in app._plan.nodes:
                if node.operator == "answer":
                    source = node.arguments["requests"].arguments["name"]
                    self._nodes |= {("sink", f"{source}.{ending}"): {"sink": {}} for ending in ("answers", "errors")}
            for arguments in self._nodes.values():
                if arguments.get("source", {}).get("is_answered"):
                    arguments |= {"source": arguments["source"] | {"through": None}, "format": "datum"}
                elif "channel" in arguments.get("source", {}):
                    # A fed channel would read JSON. A fed socket never connects, and reads any format.
                    arguments["source"] = {"kind": "socket", "address": "localhost:1"}
                elif arguments.get("format") == "changes":
                    fed = {"kind": "socket", "address": "localhost:1", "tables": arguments["source"]["tables"]}
                    arguments |= {"source": fed, "format": "datum"}
            self._running = app._start(self._rig)
        return self._running

    def _named(self, operator: str, name: str) -> dict[str, Any]:
        if (operator, name) not in self._nodes:
            known = ", ".join(repr(known) for kind, known in self._nodes if kind == operator)
            raise KeyError(f"the pipeline has no {operator} {name!r}, only: {known}")
        return self._nodes[operator, name]

    def feed(self, source: str, records: Iterable[Any]) -> Pond:
        """Adds records to the next batch of a source. One that reads JSON takes its text, or values that become JSON.

        `Requests` take pairs of an id and a request. Their answers are the output `NAME.answers`, and their errors `NAME.errors`.
        A `PostgresSource` takes a `Change`, such as `Change("insert", 7, row, table="orders")`.
        """
        if isinstance(records, str | bytes):
            raise TypeError("feed needs a list of records")
        arguments = self._named("source", source)
        if tables := arguments["source"].get("tables"):
            records = [(_of_one(tables, change), "fed by the test") for change in records]
        if queue := arguments["source"].get("queue"):
            queue.push(list(records))
        else:
            self._rig.feed(source, [_fed(record, arguments["format"]) for record in records])
        return self

    def set_reachable(self, source: str, is_reachable: bool) -> Pond:
        """Puts a source out of reach, or brings it back. Meanwhile its records wait, and it counts neither as idle nor as caught up."""
        self._named("source", source)
        self._rig.set_reachable(source, is_reachable)
        return self

    def tick(self, batches: int = 1) -> Pond:
        """Computes and commits the next batches. Raises the error of a batch that fails."""
        for _ in range(batches):
            self._pass(milliseconds(self._interval) or 0)
        return self

    def advance(self, time: Duration) -> Pond:
        """Lets time pass, rounded up to whole batches. What was fed comes in the first.

        Those in which nothing would happen are left out, as in production, so a month of timers takes a moment.
        """
        interval_ms = milliseconds(self._interval) or 1
        batches = math.ceil((milliseconds(time) or 0) / interval_ms)
        self.tick()
        if batches > 1:
            self._pass((batches - 1) * interval_ms)
        return self

    def _pass(self, time_ms: int) -> None:
        running = self.running()
        due_ms = running.progress().planned_ms + time_ms
        try:
            self._rig.advance(time_ms)
            running.await_committed(due_ms)
        except Error:
            self.crash()
            raise

    def crash(self) -> Pond:
        """Stops without a checkpoint. The next `tick` calls `build` again and recovers. Global variables keep their values."""
        with contextlib.suppress(Error):
            self._end(Running.stop)
        return self

    def stop_gracefully(self) -> Pond:
        """Stops with a checkpoint, as before a deployment."""
        self._end(Running.stop_gracefully)
        return self

    def _end(self, stop: Callable[[Running], None]) -> None:
        try:
            if self._running is not None:
                stop(self._running)
        finally:
            self._running = None

    def output(self, sink: str) -> list[Any]:
        """Returns all records that a sink has committed. If it has the functions `key` and `value`, these are their results."""
        arguments = self._named("sink", sink)["sink"]
        records = [record for _, batch in self._rig.output(sink) for record in batch]
        records = [_mirror.shown(record, arguments) for record in records] if arguments.get("mirror") else records
        self._shown[sink] = len(records)
        return records

    def new_output(self, sink: str) -> list[Any]:
        """Returns the records since the last call of this method or of `output`."""
        shown = self._shown.get(sink, 0)
        return self.output(sink)[shown:]

    def state(self, operator: str) -> LiveState[Any, Any]:
        """Returns the committed state of an operator, until the next `crash`. This restarts the pipeline, to get a checkpoint."""
        return self.stop_gracefully().running().state(operator)


def compare_schedules(
    build: Callable[[StreamingContext], object],
    records: Iterable[tuple[str, Any]],
    *,
    batch_interval: Duration = 1.0,
) -> dict[str, list[Any]]:
    """Checks that downtime does not change the final results of a pipeline, and returns them by sink.

    `records` are in the order of their arrival, each after the name of its source. They are fed one for each batch, as one backlog, with
    each source out of reach until the others have ended, and with crashes. Of pairs that replace each other, such as the updates of a
    table, the last one of each key counts. An `AssertionError` shows the first difference.
    """
    return _schedules.compare(lambda: Pond(build, batch_interval=batch_interval), list(records))


def _of_one(tables: list[str], change: object) -> Change[Any]:
    if not isinstance(change, Change) or not (change.table in tables if change.table else len(tables) == 1):
        raise TypeError(f"this source needs a Change whose table is one of {tables}, but it got {change!r}")
    return dataclasses.replace(change, table=change.table or tables[0])


def _fed(record: Any, format: str) -> tuple[bytes | None, bytes | None, int]:
    if format == "datum":
        return None, _millpond.encode(record), 0
    if isinstance(record, KafkaRecord):
        return record.key, record.value, record.timestamp_ms or 0
    if isinstance(record, str | bytes):
        return None, record.encode() if isinstance(record, str) else record, 0
    if format not in ("json", "typed"):
        raise TypeError(f"this source reads lines or values, so it needs str or bytes, but it got {record!r}")
    return None, _millpond.json(record, is_fed=True).encode(), 0
