"""A program whose keys the releases parse differently. Each run commits one batch with the same document.

usage: python -m parsers.program BATCH OPTION...
"""

import ctypes
import dataclasses
import os
import signal
import sys
import time
from datetime import date, timedelta
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any, NewType, TypedDict
from uuid import UUID

import millpond as mp

ZERO, INTERVAL = 1_800_000_000, 3600
DOCUMENT = (
    '{"price":10.50,"user":"0000000A-0000-4000-8000-000000000001","host":"192.0.2.1",'
    '"size":{"meters":5},"days":{"2026-03-04":1},"wait":90}\n'
)
Wait = Any if "converts" in sys.argv else timedelta


class Size(TypedDict):
    meters: float


@dataclasses.dataclass
class Event:
    price: Decimal
    user: NewType("User", UUID)
    host: IPv4Address
    size: Size
    days: dict[date, int]
    wait: Wait

    def __post_init__(self):
        if not isinstance(self.wait, timedelta):
            self.wait = timedelta(seconds=self.wait)

    def keys(self):
        return [self.price, self.user, self.host, self.size["meters"], *self.days, self.wait]


def start_after(batch, options):
    ctypes.c_int64.in_dll(ctypes.CDLL(None), "shift_ns").value += (ZERO + batch * INTERVAL + 1) * 10**9 - time.time_ns()
    settings = {"partitions": 1, "log_segment_bytes": 1 << 16, "checkpoint_interval": 100 * INTERVAL, "state_backend": "memory"}
    app = mp.StreamingContext("keys", directory="pond", batch_interval=INTERVAL, **settings)
    for method, *arguments in (option.split("=") for option in options if "=" in option):
        getattr(app, method)(*arguments)
    keys = app.source("in", mp.FileSource("in", existing_files=True), Event).flat_map(Event.keys)
    counts = keys.map(lambda key: (key, 0)) if "stateless" in options else keys.running_count("counts")
    counts.map(lambda pair: f"{pair[0]!r} {pair[1]}").sink("out", mp.FileSink("out"))
    return app.start()


def commit(batch, options):
    if batch == 1:
        os.mkdir("in")
        start_after(0, options).stop()
    # The spaces tell the file from a copy of an earlier one.
    Path(f"in/{batch}").write_text(" " * batch + DOCUMENT)
    os.utime(f"in/{batch}", (ZERO + batch * INTERVAL - 10,) * 2)
    with start_after(batch, options) as running:
        running.await_committed((ZERO + batch * INTERVAL) * 1000, 120)
        if "killed" in options:
            os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    commit(int(sys.argv[1]), sys.argv[2:])
