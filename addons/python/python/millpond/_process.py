"""What the package does once per process: it forwards the engine's log, refuses forked children, and stops at exit."""

import asyncio
import atexit
import functools
import logging
import os
import sys
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import Future, wait
from types import TracebackType

from millpond import _millpond
from millpond.errors import Error, ForkedError, _spelled

# Python handles signals only between two steps of its main thread, so waits there are short.
SLICE_SECONDS = 0.1
_STACK_FRAMES = 40

_lock = threading.Lock()
_engine_pid: int | None = None
_is_ending = threading.Event()
runs: dict[str, _millpond.Running] = {}
"""The applications that run, by the real path of their directory."""


def is_forked() -> bool:
    return _engine_pid not in (None, os.getpid())


def enter() -> None:
    """Called before a thread uses the native module."""
    if is_forked():
        raise ForkedError(
            "this process was forked after Millpond had started, and has none of its threads. Fork first, "
            "or use multiprocessing's start method 'spawn'"
        )


def prepare() -> None:
    """Called before each start."""
    global _engine_pid
    enter()
    _millpond.set_log_level(_log_level())
    with _lock:
        if _engine_pid is None:
            _engine_pid = os.getpid()
            forwarder = threading.Thread(target=_forward_log, name="millpond-log", daemon=True)
            forwarder.start()
            os.register_at_fork(after_in_child=_millpond.note_fork)
            atexit.register(_end, forwarder)


def _log_level() -> int:
    """Returns the lowest level that the logger `millpond` or one below it wants."""
    names = [name for name in list(logging.root.manager.loggerDict) if name.startswith("millpond.")]
    return min(logging.CRITICAL, *(logging.getLogger(name).getEffectiveLevel() for name in ["millpond", *names]))


def _forward_log() -> None:
    enter()
    while (record := _millpond.next_log_record(0 if _is_ending.is_set() else 1000)) or not _is_ending.is_set():
        if record is None:
            _millpond.set_log_level(_log_level())
            continue
        level, module, text = record
        stacks = _stacks() if module.endswith("::overdue") else ""
        crate = module.partition("::")[0].removeprefix("millpond").removeprefix("_")
        logging.getLogger(f"millpond.{crate}".rstrip(".")).log(level, "%s%s", _spelled(text)[0], stacks)


def _stacks() -> str:
    """Returns where the threads of the engine are in Python code, and the event loops that are busy."""
    # All other threads have begun in Python.
    own = {thread.ident for thread in threading.enumerate() if type(thread).__name__ != "_DummyThread"}
    stacks = {
        "".join(traceback.format_stack(frame, _STACK_FRAMES))
        for ident, frame in sys._current_frames().items()
        if ident not in own or any(outer.f_code is asyncio.Handle._run.__code__ for outer, _ in traceback.walk_stack(frame))
    }
    return "".join(f"\nA function is here (most recent call last):\n{stack.rstrip()}" for stack in sorted(stacks))


def _end(forwarder: threading.Thread) -> None:
    """To the application this is a crash, from which it recovers."""
    if is_forked():
        _millpond.skip_destructors_at_exit()
        return
    for run in list(runs.values()):
        try:
            run.stop(False)
        except Error, KeyboardInterrupt, SystemExit:
            # A function hangs, and its task still uses the database.
            _millpond.skip_destructors_at_exit()
    _millpond.close()
    _is_ending.set()
    _millpond.wake_log_reader()
    forwarder.join(timeout=2)


@functools.cache
def exit_with_codes() -> None:
    """Gives the process the `exit_code` of an error that nothing has caught, so that a supervisor knows whether to start it again."""
    show = sys.excepthook

    def show_and_exit(kind: type[BaseException], error: BaseException, frames: TracebackType | None) -> None:
        show(kind, error, frames)
        if isinstance(error, Error) and not hasattr(sys, "ps1") and not sys.flags.inspect:
            sys.exit(error.exit_code)

    sys.excepthook = show_and_exit


def in_background[T](call: Callable[[], T]) -> Future[T]:
    """Unlike the threads of an executor, this one does not keep the process alive."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            enter()
            future.set_result(call())
        except BaseException as error:
            future.set_exception(error)

    try:
        threading.Thread(target=run, name="millpond-wait", daemon=True).start()
    except RuntimeError:
        # Python starts no threads in `atexit`.
        run()
    return future


def result_of[T](future: Future[T]) -> T:
    """Waits so that Ctrl-C ends the wait."""
    while not wait([future], SLICE_SECONDS).done:
        pass
    return future.result()


def interruptibly[T](call: Callable[[], T]) -> T:
    enter()
    return result_of(in_background(call))
