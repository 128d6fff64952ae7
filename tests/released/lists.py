"""Reads and records the lists of what each release offers. They are in a folder for each commit, next to this file.

With `MILLPOND_RECORD=COMMIT`, a test first writes its list for that commit, unless it exists. At a release, run:

    MILLPOND_RECORD=$(git rev-parse HEAD) make python sql
"""

import os
from collections.abc import Iterable
from pathlib import Path

HERE = Path(__file__).resolve().parent


def released(name: str, today: Iterable[str]) -> list[str]:
    """Returns the lines that any release has in a list. `today` is read only to record it."""
    file = f"{name}.txt"
    if (commit := os.environ.get("MILLPOND_RECORD", "")[:7]) and not (HERE / commit / file).exists():
        (HERE / commit).mkdir(exist_ok=True)
        (HERE / commit / file).write_text("".join(f"{line}\n" for line in sorted(set(today))))
    last = (HERE.parents[1] / "RELEASED").read_text()[:7]
    if not (HERE / last / file).exists() or not (HERE / last / file).read_text():
        raise FileNotFoundError(f"release {last} has no {file}. At that commit, run `MILLPOND_RECORD={last} make python sql`")
    return sorted({line for path in HERE.glob(f"*/{file}") for line in path.read_text().splitlines()})
