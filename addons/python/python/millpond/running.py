"""`Running`: an application that has started."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import wait
from queue import Empty, SimpleQueue
from typing import Any, NamedTuple, overload

from millpond import _loops, _millpond, _process
from millpond._plan import Plan
from millpond._types import Duration, wait_ms
from millpond.errors import ConfigurationError
from millpond.state import LiveState
from millpond.streams import DStream
from millpond.tables import Table

# Longer than any recovery. The engine has limits of its own for what it waits for.
_DAY_MS = 86_400_000
_POLL_SECONDS = 0.02
# A signal ends this wait early, unless the system has delivered it to another thread.
_SIGNAL_SECONDS = 0.5


class Progress(NamedTuple):
    """How far an application is. Times are those of batches, in milliseconds since 1970."""

    snapshot_ms: int
    """The newest batch in a checkpoint."""
    committed_ms: int
    """The newest batch that all sinks have committed."""
    planned_ms: int
    """The newest batch in the log."""
    records: int
    """The records that were read, including those that are not committed yet."""
    batches: int
    recoveries: int
    state_bytes: int
    crash_cost_ms: int
    """The estimated time from a start after a crash to the next commit."""


class Batch(NamedTuple):
    """A committed batch."""

    time_ms: int
    records: int
    delay_ms: int
    """The time from its plan to its commit."""


class Running:
    """An application that has started. Leaving `with` or `async with` stops it gracefully, and raises its error if it had one."""

    def __init__(self, native: _millpond.Running, plan: Plan, place: str) -> None:
        self._native, self._plan = native, plan
        _process.runs[place] = native

        def watch() -> None:
            try:
                native.await_termination()
            finally:
                if _process.runs.get(place) is native:
                    del _process.runs[place]

        self._ended = _process.in_background(watch)

    def __enter__(self) -> Running:
        return self

    def __exit__(self, *_: object) -> None:
        if not _process.is_forked():
            self.stop_gracefully()

    async def __aenter__(self) -> Running:
        self._plan.loop = asyncio.get_running_loop()
        return self

    async def __aexit__(self, *_: object) -> None:
        if not _process.is_forked():
            await self.stop_gracefully_async()

    async def stop_gracefully_async(self) -> None:
        """Like `stop_gracefully`, without blocking the event loop. Cancelling it does not cancel the stop."""
        await _loops.in_thread(self.stop_gracefully)

    async def terminated(self) -> None:
        """Like `await_termination`, without blocking the event loop."""
        _process.enter()
        await asyncio.wrap_future(self._ended)

    async def ready(self, timeout: Duration = 60) -> None:
        """Like `await_ready`, without blocking the event loop."""
        await _loops.in_thread(lambda: self.await_ready(timeout))

    async def committed(self, time_ms: int, timeout: Duration = 60) -> None:
        """Like `await_committed`, without blocking the event loop."""
        _process.enter()
        await _loops.awaited(self._native.commit(time_ms, wait_ms(timeout) or 0).poll)

    async def processed(self, timeout: Duration = 60) -> int:
        """Waits until all pushes that have returned so far are committed, and returns their batch time. Reads of state then include them.

        Raises a `RetryError` after `timeout`. A `Cluster` needs `peers` for it.
        """
        _process.enter()
        return await _loops.awaited(self._native.commit(None, wait_ms(timeout) or 0).poll)

    def is_running(self) -> bool:
        """Returns False once the application has stopped, with or without an error, and in a forked child."""
        return not _process.is_forked() and not self._ended.done()

    def stop_gracefully(self) -> None:
        """Stops receiving, commits what was received, and writes a checkpoint. Raises the error that has stopped the application."""
        self._stop(gracefully=True)

    def stop(self) -> None:
        """Stops at once. The next start computes again what was not committed."""
        self._stop(gracefully=False)

    def _stop(self, gracefully: bool) -> None:
        _process.enter()
        try:
            _process.interruptibly(lambda: self._native.stop(gracefully))
        finally:
            # The directory is free for another start when the watcher has seen the end.
            wait([self._ended], None if self._native.has_stopped() else 1)
        if self._ended.done():
            self._ended.result()

    def await_termination(self, timeout: Duration | None = None) -> bool:
        """Waits until the application stops, and raises its error. Returns False after `timeout`. Ctrl-C ends only the wait."""
        _process.enter()
        timeout_ms = wait_ms(timeout)
        if timeout_ms is not None and not wait([self._ended], timeout_ms / 1000).done:
            return False
        _process.result_of(self._ended)
        return True

    def await_ready(self, timeout: Duration = 60) -> None:
        """Waits until the application runs and its starting offsets are fixed. Raises an `Error` after `timeout`."""
        _process.interruptibly(lambda: self._native.await_ready(wait_ms(timeout) or 0))

    def tasks(self) -> list[int]:
        """Returns the numbers of the cluster tasks that this process runs. Without a cluster, that is `[0]`."""
        _process.enter()
        return self._native.tasks()

    def status(self) -> dict[str, Any] | None:
        """Returns the `members`, `tasks` and `moves` of a cluster, as its console shows them. Without a cluster, returns None."""
        _process.enter()
        status: dict[str, Any] | None = json.loads(self._native.status() or "null")
        return status

    def unpark(self, task: int) -> None:
        """Lets the processes of a `Cluster` try a parked task again. Waits up to 5 seconds for the broker."""
        _process.interruptibly(lambda: self._native.unpark(task))

    def await_committed(self, time_ms: int, timeout: Duration = 60) -> None:
        """Waits until all sinks have committed the batch of this time. Raises an `Error` after `timeout`."""
        _process.interruptibly(lambda: self._native.await_committed(time_ms, wait_ms(timeout) or 0))

    def _run_until(self, events: SimpleQueue[str], ready: Callable[[Running], object] | None) -> None:
        """Runs until the event `signal`."""

        def await_ready() -> None:
            self._native.await_ready(_DAY_MS)
            self._native.notify_systemd("READY=1")
            events.put("ready")

        self._ended.add_done_callback(lambda _: events.put("ended"))
        self._native.give_signs_of_life()
        _process.in_background(await_ready)
        while (event := _next_of(events)) != "signal":
            if event == "ended":
                return self._ended.result()
            if ready is not None:
                ready(self)
        self._native.notify_systemd("STOPPING=1")
        self.stop_gracefully()

    def progress(self) -> Progress:
        """Returns how far the application is. In a cluster, times are those of this process's slowest task, and counts are sums."""
        _process.enter()
        columns = list(zip(*self._native.progress(), strict=True)) or [(0,)] * len(Progress._fields)
        return Progress(*map(min, columns[:3]), *map(sum, columns[3:-1]), max(columns[-1]))  # type: ignore[call-arg]

    def prometheus(self) -> str:
        """Returns all metrics in Prometheus's text format."""
        _process.enter()
        return self._native.prometheus()

    def batches(self) -> Batches:
        """Returns the batches that commit from now on, for `for` or `async for`. The loop ends with the application."""
        return Batches(self)

    @overload
    def state[K, S](self, operator: DStream[tuple[K, S]] | Table[K, S]) -> LiveState[K, S]: ...
    @overload
    def state(self, operator: DStream[Any] | str) -> LiveState[Any, Any]: ...
    def state(self, operator: DStream[Any] | Table[Any, Any] | str) -> LiveState[Any, Any]:
        """Returns the committed state of an operator, by its name or by the stream that it has returned."""
        _process.enter()
        readable = {node.arguments["name"]: node for node in self._plan.nodes if node.has_state and not node.has_event_time}
        node = readable.get(operator) if isinstance(operator, str) else operator._node
        if node is None or node.input is None or node not in readable.values():
            raise ConfigurationError(f"{operator!r} has no state for each key. These have: {', '.join(readable) or 'none'}")
        is_count = node.operator == "reduce_state" and node.arguments["function"] == "count"
        kind = node.arguments.get("kind")
        key_type = "collection" if kind else node.input.key_type or "any"
        return LiveState(self._native.state(node.arguments["name"], key_type, is_count), self, kind, node.arguments.get("layout"))


def _next_of(events: SimpleQueue[str]) -> str:
    while True:
        _process.enter()
        with contextlib.suppress(Empty):
            return events.get(timeout=_SIGNAL_SECONDS)


class Batches:
    """The result of `Running.batches`. A reader that falls a thousand batches behind misses some."""

    def __init__(self, running: Running) -> None:
        self._running, self._newest_ms = running, running.progress().committed_ms
        # From this call on, no empty batch is left out.
        running._native.batches_after(self._newest_ms)

    def _new(self) -> tuple[list[Batch], bool]:
        """Returns the batches since the last call, and whether more can follow."""
        is_running = self._running.is_running()
        has_news = self._running.progress().committed_ms > self._newest_ms
        new = sorted(Batch(*fields) for fields in self._running._native.batches_after(self._newest_ms)) if has_news else []
        self._newest_ms = new[-1].time_ms if new else self._newest_ms
        return new, is_running

    def __iter__(self) -> Iterator[Batch]:
        while True:
            new, is_running = self._new()
            yield from new
            if not is_running:
                return self._running._ended.result()
            wait([self._running._ended], _POLL_SECONDS)

    async def __aiter__(self) -> AsyncIterator[Batch]:
        while True:
            new, is_running = self._new()
            for batch in new:
                yield batch
            if not is_running:
                self._running._ended.result()
                return
            await asyncio.sleep(_POLL_SECONDS)
