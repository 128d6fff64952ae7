"""`StreamingContext`: the settings and the pipeline of an application."""

import asyncio
import math
import operator
import os
import signal
import sys
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any, Literal, get_args, is_typeddict, overload

from millpond import (
    _codec,
    _excluded,
    _millpond,
    _objects,
    _omitted,
    _opening,
    _parquet,
    _parse,
    _process,
    _results,
    _rows,
    _sql_input,
    _table_keys,
    _typed,
    _version,
    postgres,
)
from millpond._plan import Node, Plan, RowType
from millpond._stream import Stream
from millpond._types import Duration, milliseconds
from millpond.connectors import FileSource, Path, Settings, Source, as_list, as_texts
from millpond.entities import Entities, Entity
from millpond.errors import ConfigurationError, DeadLetter
from millpond.events import EventStream
from millpond.inputs import Channel, Queue, Requests
from millpond.kafka import Cluster, CoPartitioned, KafkaRecord, KafkaSource, Keyed
from millpond.legacy.releases import Flags
from millpond.needs import Need, Needs
from millpond.own_sources import OwnSource
from millpond.postgres import Change, PostgresSource
from millpond.running import Running
from millpond.streams import DStream
from millpond.tables import Table, Tables, stamped
from millpond.views import View

_ONE_SOURCE = "a Channel can feed only one source at a time. Read its stream twice, or make a second Channel"
_FORMATS: dict[Any, str] = {str: "text", bytes: "bytes", KafkaRecord: "kafka"}


class StreamingContext:
    """An application: its sources, operators and sinks, and the directory with its log and state.

    `directory`
        Where log, checkpoints and state are. It must be on a local disk, and only one process can use it.
    `batch_interval`
        How often results are committed.
    `checkpoint_interval`
        The longest time between two checkpoints. Default: 10 seconds, and 1 in a notebook, whose live tables read them.
    `console`
        An address such as `127.0.0.1:4040` for the live page, metrics and probes. Other than loopback, it needs `console_token`.
    `console_host`
        One or more names under which the console answers, in addition to `localhost` and IP addresses.
    `show_keys`
        Lets errors name the key for which a function has failed, and the console its largest and busiest keys. Default: no key is shown.
    `erase_within`
        The time in which a removed key leaves checkpoints, database files, the store and a cluster's own topics. The state is rewritten
        twice in that time. Default: only the log has a deadline, of one day.
    `store`, `store_settings`
        A URL such as `s3://state/shop`, and the settings of its client. Log and checkpoints live there, and the directory is a cache.
    `cluster`
        Shares the application with other processes.
    `memory_bytes`
        The limit for the engine, without Python's objects. Default: half of what the machine or the container has.
    `threads`
        The number of compute threads. Default: one per core. Python functions take turns on them, unless they release the GIL.
    `partitions`, `state_backend`
        Fixed when the directory is created. Default: 16, and RocksDB.
    `task_attempts`, `recovery_attempts`
        How often a failing task, and then its batch, is tried. An outage ends the application only if you set the second.
    `graceful_stop_timeout`
        Default: 10 batch intervals, at least 10 seconds. An overloaded application leaves what it has no time for to the next start.
    `align_sources`
        Lets a source wait that is this far ahead of another in event time.
    `log_segment_bytes`, `retained_checkpoints`
        Default: 64 MiB, and 2.
    """

    def __init__(
        self,
        application: str,
        *,
        directory: Path,
        batch_interval: Duration = 1.0,
        checkpoint_interval: Duration | None = None,
        console: str | None = None,
        console_token: str | None = None,
        console_host: str | Sequence[str] | None = None,
        show_keys: bool = False,
        erase_within: Duration | None = None,
        cluster: Cluster | None = None,
        store: str | None = None,
        store_settings: Settings | None = None,
        memory_bytes: int | None = None,
        threads: int | None = None,
        partitions: int | None = None,
        state_backend: Literal["rocksdb", "memory"] | None = None,
        task_attempts: int | None = None,
        recovery_attempts: int | None = None,
        graceful_stop_timeout: Duration | None = None,
        align_sources: Duration | None = None,
        log_segment_bytes: int | None = None,
        retained_checkpoints: int | None = None,
    ) -> None:
        _process.exit_with_codes()
        if state_backend not in (None, "rocksdb", "memory"):
            raise ValueError(f"state_backend must be 'rocksdb' or 'memory', but it is {state_backend!r}")
        if isinstance(memory_bytes, int) and memory_bytes < 2048:
            raise ConfigurationError(f"memory_bytes is {memory_bytes}, but its unit is bytes: for 512 MiB, write 512 * 2**20")
        if store is not None and cluster is not None:
            raise ConfigurationError("a cluster has no `store`. To move in, give it that place for its checkpoints instead")
        interval_ms = milliseconds(batch_interval, "batch_interval")
        if checkpoint_interval is None and interval_ms and _is_notebook():
            checkpoint_interval = math.ceil(1000 / interval_ms) * interval_ms / 1000
        self._plan = Plan(is_shared=cluster is not None)
        self._parsers: list[_opening.SourceParser] = []
        self._settings: dict[str, Any] = {
            "application": application,
            "directory": os.fspath(directory),
            "batch_interval": interval_ms,
            "checkpoint_interval": milliseconds(checkpoint_interval, "checkpoint_interval"),
            "console": console,
            "console_token": console_token,
            "console_host": as_list(console_host) or [],
            "show_keys": show_keys,
            "erase_within": milliseconds(erase_within, "erase_within"),
            "cluster": cluster and cluster._arguments,
            "store": store,
            "store_settings": as_texts(store_settings),
            "memory_bytes": memory_bytes,
            "threads": threads,
            "partitions": partitions,
            "state_backend": state_backend,
            "task_attempts": task_attempts,
            "recovery_attempts": recovery_attempts,
            "graceful_stop_timeout": milliseconds(graceful_stop_timeout, "graceful_stop_timeout"),
            "align_sources": milliseconds(align_sources, "align_sources"),
            "log_segment_bytes": log_segment_bytes,
            "retained_checkpoints": retained_checkpoints,
            "removed": [],
            "renamed": [],
            "taken_over": [],
        }

    @overload
    def source[T](self, name: str, source: Channel[T] | Queue[T] | OwnSource[T]) -> DStream[T]: ...  # type: ignore[overload-overlap]
    @overload
    def source[T](self, name: str, source: Requests[T, Any]) -> DStream[tuple[str, T]]: ...  # type: ignore[overload-overlap]
    @overload
    def source(self, name: str, source: CoPartitioned) -> DStream[tuple[str, str]]: ...  # type: ignore[overload-overlap]
    @overload
    def source[T](self, name: str, source: CoPartitioned, record_type: type[T]) -> DStream[tuple[str, T]]: ...
    @overload
    def source[T](self, name: str, source: PostgresSource, record_type: type[T]) -> DStream[Change[T]]: ...
    @overload
    def source(self, name: str, source: PostgresSource, record_type: object = dict) -> DStream[Change[Any]]: ...  # type: ignore[overload-overlap]
    @overload
    def source(self, name: str, source: Keyed, record_type: object = str) -> DStream[Any]: ...
    @overload
    def source(self, name: str, source: Source) -> DStream[str]: ...
    @overload
    def source[T](self, name: str, source: Source, record_type: type[T]) -> DStream[T]: ...
    @overload
    def source(self, name: str, source: Source, record_type: object) -> DStream[Any]: ...
    def source(self, name: str, source: Source, record_type: Any = str) -> DStream[Any]:
        """Returns the stream of a source. Checkpoints store its position under `name`.

        `record_type` says what each line or Kafka value becomes: `str`, `bytes`, or a whole `KafkaRecord`. Any other type is read from
        JSON: `dict`, `object` for any value, a class with annotations, or a type of `typing`. Annotations are checked, and one that
        cannot be is a `TypeError`. A `Channel` and a `Queue` return what was pushed. A row of CSV becomes a class with
        annotations, a tuple, or a `dict` of texts.
        """
        if not isinstance(source, Source):
            raise TypeError(f"source needs a name and a source such as FileSource, but it got {source!r}")
        is_pushed = isinstance(source, Channel | Queue | Requests) or (isinstance(source, OwnSource) and record_type is str)
        if isinstance(source, Channel | Requests) and any(
            node.arguments.get("source") is source._arguments for node in self._plan.nodes
        ):
            raise ConfigurationError(_ONE_SOURCE)
        format = "datum" if is_pushed else source._arguments.get("format") or _FORMATS.get(record_type, "json")
        if source._arguments.get("registry") or isinstance(source, Keyed):
            format = "typed"
        if has_objects := isinstance(source, OwnSource) and format == "json":
            format = "datum"
        node = self._plan.add(Node("source", {"name": name, "source": source._arguments, "format": format}))
        node.key_type = "str" if isinstance(source, CoPartitioned) else None
        stream: DStream[Any] = DStream(self._plan, node)
        if format not in ("typed", "changes", "json", "csv", "parquet") and not has_objects:
            node.row_type = _row_type(source, record_type)
            return stream
        if has_objects:
            stream = stream.map(lambda value: (value, f"source {name}"))
        route = _omitted.Route() if "debezium" in source._arguments else None

        def make(flags: Flags) -> Any:
            if format == "typed":
                return _typed.Parser(source._arguments, record_type, flags, route)
            if format == "changes":
                return postgres.Parser(source._arguments, record_type, flags)
            if format == "json":
                return _parse.Parser(record_type, flags=flags)
            if format == "parquet":
                return _parquet.Parser(dict if record_type is str else record_type, flags)
            return (_rows.Parser if format == "csv" else _objects.Parser)(record_type, flags)

        parser = _opening.SourceParser(make, format)
        if parser.current.warnings:
            raise TypeError(f"source {name!r}: {parser.current.warnings[0]}")
        self._parsers.append(parser)
        node.arguments |= parser.current.arguments()
        kind = "parse_values" if node.key_type else "parse_or_skip" if source._arguments["skip_malformed"] else "parse"
        parsed = stream._step(kind, parser.read)
        if format == "json" and not node.key_type:
            # The checkpoints of a cluster have this kind among the steps before a shuffle.
            parsed.arguments["counts_as"] = "parse"
        parsed.row_type = _row_type(source, record_type)
        parsed.routes = (route,) if route else ()
        return DStream(self._plan, parsed)

    def entities[E: Entity](self, name: str, entity: type[E]) -> Entities[E]:
        """Begins an operator that keeps an `Entity` for each key. It can take over the states of a `map_with_state` with this name."""
        return Entities(self._plan, name, entity)

    def table[T](
        self,
        name: str,
        source: KafkaSource | Keyed | PostgresSource | FileSource | Channel[Any] | Queue[Any],
        row_type: type[T],
        *,
        key: str | None = None,
    ) -> Table[Any, T]:
        """Reads a compacted topic or another source, and keeps the newest row of each key as the state `NAME.table`.

        A tombstone removes its row.
        Keys are `str`, unless the source is the result of `records(key_type)` or of `debezium()`. A `Channel` or a `Queue` must get
        pairs of a key and a row or None. A `PostgresSource` of one table has its primary key. A `FileSource` needs the name
        of the field that is the `key`.
        """
        if isinstance(source, FileSource) != (key is not None):
            raise TypeError("a table of a FileSource needs the name of a field as its `key`, and other sources have their own")
        if key is not None:
            if key not in (fields := _sql_input.hints_of(row_type)):
                raise TypeError(f"table `{name}` has the key {key!r}, but its rows have the fields {list(fields)}")
            key_of: Any = operator.itemgetter(key) if is_typeddict(row_type) else operator.attrgetter(key)
            pairs = self.source(name, source, row_type).key_by(key_of)
            by_field: Table[Any, T] = Table(pairs, f"{name}.table")
            by_field._node.row_type = RowType(row_type, fields[key])
            return by_field
        if isinstance(source, PostgresSource):
            if len(source._arguments["tables"]) != 1:
                raise TypeError("table needs a source of one table. For several, call source(), and then as_table() for each")
            return self.source(name, source, row_type).as_table(f"{name}.table")
        rows: Table[Any, T]
        if isinstance(source, Channel | Queue):
            rows = Table(self.source(name, source), f"{name}.table")
            rows._node.row_type = RowType(row_type)
            return rows
        if not isinstance(source, KafkaSource | Keyed):
            raise TypeError(
                f"table needs a KafkaSource or a PostgresSource, but it got {source!r}. For other sources, call to_table on their pairs"
            )
        arguments = {"key_type": str} | source._arguments | {"keep_records_in_log": not self._plan.is_shared}
        records = self.source(name, Keyed(arguments), row_type)
        if "debezium" in arguments:
            rows = Table(records, f"{name}.table")
        else:
            rows = Table(records.map(stamped), f"{name}.table")
            rows._node.arguments["stamped"] = True
        rows._node.row_type = RowType(row_type, arguments["key_type"])
        return rows

    def tables(self, name: str, source: PostgresSource) -> Tables:
        """Reads all tables of a source, and keeps their rows as the state `NAME.tables`, so that you can mirror them."""
        if not isinstance(source, PostgresSource):
            raise TypeError(f"tables needs a name and a PostgresSource, but it got {source!r}")
        return Tables(self._plan.add(Node("tables", {"name": name, "source": source._arguments, "mirrors": []})))

    @overload
    def sql[T](self, name: str, query: str, row_type: type[T], **inputs: Stream) -> View[T]: ...
    @overload
    def sql(self, name: str, query: str, row_type: object = dict, **inputs: Stream) -> View[Any]: ...
    def sql(self, name: str, query: str, row_type: object = dict, **inputs: Stream) -> View[Any]:
        """Returns a view: after each batch, it equals its query over all input so far. Checkpoints store its state under `name`.

        `inputs` are streams, streams with event time, and tables, under the names that the query uses. Columns fill the fields of
        `row_type` by name, and a tuple in order. The start refuses an invalid query, and an edit that does not fit the stored state.
        """
        return View(self._plan, name, query, row_type, inputs)

    def dead_letters(self, at_most: int = 10) -> DStream[DeadLetter]:
        """Returns the input records that make a batch fail, and lets the batch go on without them. Write them to a sink.

        It covers all functions, also those with state, except for a `RetryError`. Each record comes exactly once.
        One that fails when it arrives changes no state.
        To find it, the engine computes its batch about twenty more times, so use `split_errors` for frequent failures. The application
        still stops if more than `at_most` records of a batch fail, for each interval in which they have arrived.
        """
        records: DStream[Any] = DStream(self._plan, self._plan.add(Node("dead_letters", {"at_most": at_most})))
        nodes = self._plan.nodes

        def public(fields: list[Any]) -> DeadLetter:
            letter, sources = DeadLetter(*fields), [node.arguments for node in nodes if node.operator == "source"]
            return letter._replace(value=_excluded.of_letter(letter.value, letter.origin, sources))

        return records.map(public)

    def removed(self, name: str) -> None:
        """Confirms that a source, a sink or an operator is gone, and lets its position or state go.

        With the name of a source of requests and `.answers`, it drops the answers so far, once. Their ids still count.
        """
        self._settings["removed"] += [name, name + _table_keys.ENDING]

    def renamed(self, old: str, new: str) -> None:
        """Gives the position or state of a source, a sink or an operator to its new name."""
        self._settings["renamed"] += [(old + ending, new + ending) for ending in ("", _table_keys.ENDING)]

    def take_over_sink(self, name: str) -> None:
        """Lets a sink continue although another directory has written to it."""
        self._settings["taken_over"].append(name)

    def accept_changed_program(self) -> None:
        """Accepts a change that the start would refuse. A changed function does not need it."""
        self._settings["accept_changed_program"] = True

    def truncate_corrupt_log(self) -> None:
        """Cuts a damaged log at the damage, and loses what follows."""
        self._settings["truncate_corrupt_log"] = True

    def from_savepoint(self, savepoint: Path) -> None:
        """Starts a new directory with the state and the positions of a savepoint."""
        self._settings["savepoint"] = os.fspath(savepoint)

    def rescale_from(self, application: str, cluster: Cluster, *, repeat_output_since: str | None = None) -> None:
        """Continues a stopped application that has another number of tasks, and ends it for good.

        `application` and `cluster` are those of the old program. This one needs a new name, directory and place for checkpoints.
        A single task continues several only with the same program, and after `draining=True`.

        `repeat_output_since` names a savepoint of it. This one then continues from there, and sinks get the output since then again.
        """
        if not self._plan.is_shared or not isinstance(cluster, Cluster):
            raise TypeError(
                "rescale_from needs the old Cluster as its argument, and the new one as cluster= of the StreamingContext"
            )
        self._settings["rescale_from"] = cluster._arguments | {"application": application}
        self._settings["repeat_output_since"] = repeat_output_since

    def check(self) -> Needs:
        """Returns the Kafka topics and rights that the application needs, as commands, and which of them are missing.

        It changes nothing, and does not disturb a running process.
        """
        _process.prepare()
        # A channel belongs to the last pipeline that was built with it.
        nodes = [
            node | {"source": node["source"] | {"channel": type(node["source"]["channel"])()}}
            if "channel" in node.get("source", {})
            else node
            for node in self._plan.compile()
        ]
        needs, script = _process.interruptibly(lambda: _millpond.check(self._settings, nodes))
        return Needs([Need(*need) for need in needs], script)

    def start(self) -> Running:
        """Recovers, and returns while the application runs on threads of its own. Use the result in `with` or `async with`.

        In a notebook, this first stops an earlier run on the same directory.
        """
        return self._start(None)

    async def start_async(self) -> Running:
        """Like `start`, without blocking the event loop. The calls of `map_async` and `call_after_commit` run on this loop."""
        loop = asyncio.get_running_loop()
        starting = _process.in_background(lambda: self._start(None, loop))
        try:
            return await asyncio.wrap_future(starting)
        except asyncio.CancelledError:
            starting.add_done_callback(_abandon)
            raise

    def _start(
        self, rig: _millpond.Rig | None, loop: asyncio.AbstractEventLoop | None = None, *, to_end: bool = False
    ) -> Running:
        _process.prepare()
        nodes, place = self._plan.compile(), os.path.realpath(self._settings["directory"])
        if (earlier := _process.runs.get(place)) is not None:
            if not _is_notebook():
                raise ConfigurationError(f"this process runs an application on {place} already. Stop it first")
            _process.interruptibly(lambda: earlier.stop(True))
        for source in (node["source"] for node in nodes if "channel" in node.get("source", {})):
            if source.get("place", place) != place and source["place"] in _process.runs:
                raise ConfigurationError(_ONE_SOURCE)
            source["place"] = place
            source["channel"].disconnect()
        for deploy in (node.pop("owner") for node in nodes if "owner" in node):
            deploy._rig = rig
        self._plan.loop = loop
        _codec.forget_replaced_classes()
        opening = _opening.Opening(self._parsers)
        self._plan.is_replay, self._plan.is_inherited = opening.is_replay, opening.is_inherited
        settings, cluster = self._settings | {"opening": opening, "to_end": to_end}, self._settings["cluster"]
        if cluster and cluster["program_version"] is None:
            settings = settings | {"cluster": cluster | {"program_version": _version.of(self._plan.callers, nodes)}}
        nodes = [node | {"opening": opening} if node["operator"] == "sink" else node for node in nodes]
        starting = _process.in_background(lambda: Running(_millpond.start(settings, nodes, rig), self._plan, place))
        try:
            return _process.result_of(starting)
        except KeyboardInterrupt:
            starting.add_done_callback(_abandon)
            raise

    @overload
    def run_to_end(self) -> None: ...
    @overload
    def run_to_end[T](self, rows_of: DStream[T] | EventStream[T] | View[T]) -> list[T]: ...
    def run_to_end(self, rows_of: DStream[Any] | EventStream[Any] | View[Any] | None = None) -> list[Any] | None:
        """Reads what the sources have now, closes all windows over event time, commits, and returns the rows that this run has made.

        Without event time, the next run continues with new input. With it, the directory refuses further records, which would be late.
        """
        results = None if rows_of is None else _results.Results(rows_of)
        running = self._start(None, to_end=True)
        try:
            running.await_termination()
        except KeyboardInterrupt:
            running.stop()
            raise
        return None if results is None else results.rows()

    def run(self, ready: Callable[[Running], object] | None = None) -> None:
        """Runs until Ctrl-C or SIGTERM, then commits what was received and returns. A second signal ends it at once, like a crash.

        `ready` is called when `Running.await_ready` would return. If the application stops with an error, this raises it.
        Under systemd with `Type=notify`, it reports when it is ready and when it stops, and gives signs of life.
        An `Error` that nothing catches ends the process with its `exit_code`.
        """
        running, signals, events = self.start(), list[int](), SimpleQueue[str]()

        def on_signal(number: int, _: object) -> None:
            signals.append(number)
            events.put("signal")
            if len(signals) > 1 and _is_notebook():
                raise KeyboardInterrupt
            if len(signals) > 1:
                # An orderly exit would wait for a function that hangs.
                signal.signal(number, signal.SIG_DFL)
                signal.raise_signal(number)

        is_main = threading.current_thread() is threading.main_thread()
        before = {number: signal.signal(number, on_signal) for number in (signal.SIGINT, signal.SIGTERM) if is_main}
        try:
            running._run_until(events, ready)
        except BaseException:
            _process.in_background(lambda: running._native.stop(False))
            raise
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)


def _row_type(source: Source, record_type: Any) -> RowType | None:
    """Returns the type of a source's records, unless they are wrapped or have none."""
    if isinstance(source, Keyed | PostgresSource | Requests | CoPartitioned):
        return None
    if isinstance(source, Channel | Queue | OwnSource) and record_type is str:
        return next(map(RowType, get_args(getattr(source, "__orig_class__", None))), None)
    return RowType(record_type)


def _abandon(starting: Future[Running]) -> None:
    if starting.exception() is None:
        starting.result()._native.stop(False)


def _is_notebook() -> bool:
    ipython = sys.modules.get("IPython")
    return ipython is not None and hasattr(ipython.get_ipython(), "kernel")
