"""A service that answers each request with the sum of all so far, and writes that sum to two sinks.

usage: python -m upgrade.service directory|store killed|stopped ID...

The amount of a request is the place of its id in the alphabet. A kill comes when only one sink has the last sum.
"""

import json
import os
import signal
import sys
from functools import partial
from pathlib import Path

import millpond as mp

from upgrade import api
from upgrade.process import IN_REAL_TIME, LIMIT_SECONDS

SINKS = ("first", "second")
CENTURY = 100 * 365 * 86_400


def stored(sink: str, directory: Path = Path()) -> tuple[dict[str, str], list[int]]:
    """Returns the cursors and the records of a sink."""
    path = directory / f"{sink}.json"
    return json.loads(path.read_text()) if path.exists() else ({}, [])


def total_until(id: str) -> int:
    return sum(range(ord(id) - ord("a") + 2))


class Sums:
    def __init__(self, sink: str, fatal: int | None) -> None:
        self.sink, self.fatal = sink, fatal

    def read_cursor(self, key: str) -> str | None:
        return stored(self.sink)[0].get(key)

    def commit(self, new: mp.Transaction[int]) -> bool:
        cursors, records = stored(self.sink)
        if cursors.get(new.key) != new.previous:
            return False
        aside = Path(f"{self.sink}.new")
        aside.write_text(json.dumps([cursors | {new.key: new.cursor}, records + new.records]))
        aside.replace(f"{self.sink}.json")
        if self.fatal in new.records:
            os.kill(os.getpid(), signal.SIGKILL)
        return True


def add(_: str, request: tuple[str, int], total: mp.State[int]) -> tuple[str, int]:
    total.update((total.get() or 0) + request[1])
    return request[0], total.get()


def main(place: str, ending: str, *ids: str) -> None:
    store = Path("store").absolute()
    store.mkdir(exist_ok=True)
    app = api.context("service", directory="pond", store=store.as_uri() if place == "store" else None, **IN_REAL_TIME)
    requests = mp.Requests(id_retention=CENTURY)
    totals = app.source("in", requests).key_by(lambda _: "all").map_with_state("total", add)
    totals.answer(requests)
    fatal = total_until(ids[-1]) if ending == "killed" else None
    for sink in SINKS:
        totals.map(lambda pair: pair[1]).sink(sink, mp.TransactionalSink(partial(Sums, sink, fatal)))
    running = app.start()
    for id in ids:
        assert requests.ask_blocking(ord(id) - ord("a") + 1, id=id, timeout=LIMIT_SECONDS) == total_until(id), id
    running.stop_gracefully()


if __name__ == "__main__":
    main(*sys.argv[1:])
