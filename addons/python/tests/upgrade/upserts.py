"""Two upserts whose rows today's defaults would damage: one has a member of an `Enum` as its key, and one gets parts of a row.

usage: python -m upgrade.upserts CONNECTION killed|stopped ROUND [name] [patches]

The options are the upgrade steps. Each round is one record, which has a value for another column.
"""

import enum
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import millpond as mp

from upgrade import api
from upgrade.process import IN_REAL_TIME, wait_for

TABLES = (
    "CREATE TABLE totals (status text PRIMARY KEY, total int); CREATE TABLE profiles (id int PRIMARY KEY, c1 int, c2 int, c3 int)"
)


class Status(enum.Enum):
    PAID = "paid"


@contextmanager
def database(test_server: Path) -> Iterator[str]:
    with subprocess.Popen([test_server, "postgres"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        yield json.loads(server.stdout.readline())["connection"]


def psql(connection: str, sql: str) -> list[str]:
    return subprocess.check_output(["psql", "-XqAt", connection, "-c", sql], text=True).splitlines()


def dump(connection: str) -> str:
    """Returns the tables as SQL, without what depends on the version of the server."""
    program = Path(*psql(connection, "SELECT setting FROM pg_config WHERE name = 'BINDIR'"), "pg_dump")
    lines = subprocess.check_output([program, "--inserts", "--no-owner", connection], text=True).splitlines(keepends=True)
    return "".join(line for line in lines if not line.startswith(("--", "\\", "SET ", "\n")))


def main(connection: str, ending: str, number: str, *steps: str) -> None:
    app, channel = api.context("upserts", directory="pond", **IN_REAL_TIME), mp.Channel()
    rounds = app.source("in", channel)
    totals = rounds.map(lambda _: Status.PAID).running_count("counts")
    totals = totals.map(lambda pair: {"status": pair[0].name if "name" in steps else pair[0], "total": pair[1]})
    totals.sink("totals", mp.PostgresSink(connection, "totals", upsert="status"))
    profiles = mp.PostgresSink(connection, "profiles", upsert="id", **(api.PATCHES if "patches" in steps else {}))
    # The first part shows the sink a column that the second one lacks.
    parts = rounds.flat_map(lambda round: [{"id": 0, "c1": 1}, {"id": 1, f"c{round}": round}])
    parts.sink("profiles", profiles)
    running = app.start()
    channel.push_blocking(int(number), once=("rounds", int(number)))
    is_written = f"SELECT 1 FROM profiles, totals WHERE c{number} = {number} AND total = {number}"
    wait_for(running, lambda: bool(psql(connection, is_written)))
    if ending == "killed":
        os.kill(os.getpid(), signal.SIGKILL)
    running.stop_gracefully()


if __name__ == "__main__":
    main(*sys.argv[1:])
