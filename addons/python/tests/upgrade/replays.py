"""Pipelines whose results a later release has corrected. This program commits their second batch.

The archives in `killed` have their directories, which fdf0251 has left after it committed the first batch without a checkpoint.

usage: python -m upgrade.replays PIPELINE
"""

import ctypes
import dataclasses
import os
import sys
import time
from collections import Counter
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Literal
from zoneinfo import ZoneInfo

import millpond as mp
import pydantic

from upgrade.pipelines import INTERVAL
from upgrade.process import LIMIT_SECONDS, time_ms

LINES = """{"kind":"withdrawal","amount":1.000000000000000001,"id":89490200001234567891,"card":"0000"}
{"kind":"deposit","amount":true}
"""
NOON = datetime(2024, 1, 1, 12, tzinfo=ZoneInfo("Europe/Berlin"))


@dataclasses.dataclass
class Deposit:
    kind: Literal["deposit"]
    amount: Decimal
    id: object


@dataclasses.dataclass
class Withdrawal(Deposit):
    kind: Literal["withdrawal"]


class Open(pydantic.BaseModel, extra="allow"):
    pass


class Payment(pydantic.BaseModel):
    kind: str
    card: str = pydantic.Field("", exclude=True)


def count(sold, _):
    sold.update({"tea": 2})
    return sold


def corrected(read):
    events, errors = read(Deposit | Withdrawal).split_errors()
    yield events.map(lambda event: [type(event).__name__, event.amount, event.id])
    yield events.map(lambda _: [{NOON.date(): NOON}, 10**40, Open(more=1)])
    yield events.flat_map(lambda _: [("sold", 0)] * 2).fold_state("sold", Counter(), count)
    yield events.flat_map(lambda _: [float("nan"), 1.0]).reduce(mp.max)
    yield errors.map(lambda failed: failed.error[:35])


def excluded(read):
    yield read(Payment)


PIPELINES = {"corrected": corrected, "excluded": excluded}


def start_after(batch, name):
    ctypes.c_int64.in_dll(ctypes.CDLL(None), "shift_ns").value += (time_ms(batch) + 1000) * 10**6 - time.time_ns()
    settings = {"partitions": 1, "log_segment_bytes": 1 << 16, "checkpoint_interval": 100 * INTERVAL, "state_backend": "memory"}
    app = mp.StreamingContext(name, directory="pond", batch_interval=INTERVAL, **settings)
    output, *others = PIPELINES[name](lambda cls: app.source("in", mp.FileSource("in", existing_files=True), cls))
    for other in others:
        output = output.union(other)
    output.sink("out", mp.FileSink("out", format="json"))
    return app.start()


def commit(batch, name):
    Path(f"in/{batch}").write_text(LINES)
    os.utime(f"in/{batch}", (time_ms(batch) // 1000 - 10,) * 2)
    running = start_after(batch, name)
    running.await_committed(time_ms(batch), LIMIT_SECONDS)
    return running


if __name__ == "__main__":
    commit(2, sys.argv[1]).stop()
