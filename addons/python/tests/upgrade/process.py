"""Runs a pipeline in the working directory, with a real channel and a real file sink.

usage: python -m upgrade.process PIPELINE BACKEND killed|stopped|continued

An application reads the system's clock once, at its start. To reach another batch, this program shifts the clock that it sees and
starts the application again.
"""

import ctypes
import os
import signal
import sys
import threading
import time
from collections.abc import Callable

import millpond as mp

from upgrade import api
from upgrade.pipelines import INTERVAL, PIPELINES, ZERO_MS, describe

LIMIT_SECONDS = 300
LAST_BATCH = 13
"""All windows, timeouts and timers have ended by this one."""
IN_REAL_TIME = {
    "batch_interval": 0.2,
    "checkpoint_interval": INTERVAL,
    "graceful_stop_timeout": LIMIT_SECONDS,
    "log_segment_bytes": 1 << 16,
    "partitions": 2,
    "state_backend": "memory",
}
"""The settings of the programs that do not shift their clock."""


def wait_for(running: mp.Running, condition: Callable[[], bool]) -> None:
    while not condition():
        assert not running.await_termination(0.05)


def time_ms(batch):
    return ZERO_MS + batch * INTERVAL * 1000


def main(name, backend, ending):
    channel, batches = mp.Channel(), PIPELINES[name][1]

    def start_after(batch, *on_batch):
        ctypes.c_int64.in_dll(ctypes.CDLL(None), "shift_ns").value += (time_ms(batch) + 1000) * 10**6 - time.time_ns()
        settings = {"partitions": 2, "threads": 2, "log_segment_bytes": 1 << 16, "checkpoint_interval": 100 * INTERVAL}
        app = api.context(name, directory="pond", batch_interval=INTERVAL, state_backend=backend, **settings)
        describe(app, name, channel, *on_batch)
        running = app.start()
        if batch > 0 and not on_batch:
            running.await_committed(time_ms(batch), LIMIT_SECONDS)
        return running

    def push(batch):
        for number, record in enumerate(batches[batch - 1]):
            channel.push_blocking(record, once=("producer", batch * 1000 + number))

    if ending == "continued":
        with start_after(5):
            push(5)  # The directory knows these records, so they are dropped.
            push(6)
        start_after(LAST_BATCH).stop()
        return

    for batch in range(1, 6 if ending == "stopped" else 5):
        running = start_after(batch - 1)
        push(batch)
        if batch in (2, 5):
            running.stop_gracefully()
        else:
            running.stop()

    if ending == "killed":
        reached = threading.Event()

        def hang_in_batch_4(now_ms):
            if now_ms == time_ms(4):
                reached.set()
                threading.main_thread().join()

        running = start_after(4, hang_in_batch_4)
        # A wait with a timeout would end at once, because the kernel does not see the shifted clock.
        wait_for(running, reached.is_set)
        push(5)
        # Batch 3 is committed, 4 is being computed, and the records of 5 are only in the log. The checkpoint is of batch 2, or of 3
        # if that took long.
        assert running.progress()[1:3] == (time_ms(3), time_ms(4)), running.progress()
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    main(*sys.argv[1:])
