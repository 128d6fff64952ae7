"""A pipeline whose sources and sink are written in Python. Each source has one record per round, once the last round is committed.

usage: python -m upgrade.connectors ROUNDS killed|stopped
"""

import json
import os
import signal
import sys
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path

import millpond as mp

from upgrade import api
from upgrade.process import IN_REAL_TIME, wait_for
from upgrade.values import Point

STORE = Path("store.json")


def stored(directory: Path = Path()) -> tuple[dict[str, str], list[str]]:
    """Returns the cursors and the records of the sink."""
    return json.loads((directory / STORE).read_text()) if (directory / STORE).exists() else ({}, [])


def expected(rounds: int) -> list[str]:
    return sorted(repr((key, [Point(n, 0.5) for n in range(last + 1)])) for key in "abc" for last in range(rounds))


def main(rounds: int, ending: str) -> None:
    def available() -> int:
        return min(rounds, len(stored()[1]) // 3 + 1)

    def receive(position: dict[str, Decimal] | None) -> Iterator[tuple[list[object], object]]:
        for number in range(int(position["next"]) if position else 0, available()):
            yield [("a", Point(number, 0.5))], {"next": Decimal(number + 1)}

    class Log:
        def partitions(self) -> list[str]:
            return ["b", "c"]

        def ends(self, partition: str) -> range:
            return range(available())

        def fetch(self, partition: str, offset: int, max_records: int) -> list[tuple[int, object]]:
            return [(number, (partition, Point(number, 0.5))) for number in range(offset, available())]

    class Store:
        def read_cursor(self, key: str) -> str | None:
            return stored()[0].get(key)

        def commit(self, new: mp.Transaction[object]) -> bool:
            cursors, records = stored()
            if cursors.get(new.key) != new.previous:
                return False
            records += map(repr, new.records)
            if ending == "killed" and len(records) == 3 * rounds:
                os.kill(os.getpid(), signal.SIGKILL)
            Path("aside").write_text(json.dumps([cursors | {new.key: new.cursor}, records]))
            Path("aside").replace(STORE)
            return True

    app = api.context("connectors", directory="pond", **IN_REAL_TIME)
    received = app.source("received", mp.ReceiverSource(receive, poll_interval=0.05))
    points = received.union(app.source("fetched", mp.PartitionedSource(Log)))
    points.fold_state("seen", [], lambda seen, point: [*seen, point]).sink("out", mp.TransactionalSink(Store))
    running = app.start()
    wait_for(running, lambda: len(stored()[1]) >= 3 * rounds)
    running.stop_gracefully()


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2])
