"""Numbers its own pushes and the new rows of a table, and writes them to Postgres and Delta. Its log is in S3.

usage: python pod.py S3_AS_JSON POSTGRES DIRECTORY [FIRST_PUSH]      acknowledged pushes are noted in acknowledged-FIRST_PUSH
"""

import contextlib
import itertools
import json
import sys
import threading
import time
from collections.abc import Iterable
from typing import NamedTuple

import millpond as mp

s3, postgres, directory, first = json.loads(sys.argv[1]), sys.argv[2], sys.argv[3], sys.argv[4:]


class Row(NamedTuple):
    origin: str
    id: int
    number: int


def numbered(origin: str, id: int | None, count: mp.State[int]) -> Row:
    assert id is not None
    count.update(number := (count.get() or 0) + 1)
    return Row(origin, id, number)


def push(ids: Iterable[int]) -> None:
    # `run` raises the error that ends the pushes.
    with open(f"acknowledged-{first[0]}", "ab", buffering=0) as notes, contextlib.suppress(mp.Error):
        for id in ids:
            pushes.push_blocking(("push", id))
            notes.write(b"%15d\n" % id)
            time.sleep(0.005)


def ready(_: object) -> None:
    print("is ready", flush=True)
    for thread in range(3 if first else 0):
        threading.Thread(target=push, args=[itertools.count(int(first[0]) + thread, 3)], daemon=True).start()


app = mp.StreamingContext(
    "pod",
    directory=directory,
    store=f"s3://{s3['bucket']}/state",
    store_settings=s3["settings"],
    batch_interval=0.1,
    checkpoint_interval=0.5,
    partitions=2,
    graceful_stop_timeout=100,
)
pushes: mp.Channel[tuple[str, int]] = mp.Channel()
changes = app.source("orders", mp.PostgresSource(postgres, "orders")).filter(lambda change: change.kind in ("copied", "insert"))
both = app.source("pushes", pushes).union(changes.map(lambda change: ("order", (change.row or {})["id"])))
rows = both.map_with_state("numbers", numbered)
rows.sink("postgres", mp.PostgresSink(postgres, "numbered"))
rows.sink("delta", mp.DeltaSink(f"s3://{s3['bucket']}/delta", Row, commit_interval=0.7, settings=s3["settings"]))
app.run(ready)
