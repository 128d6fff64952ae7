"""Gives the same random changes to the joins of tables of Millpond and of Kafka Streams, and compares the final tables. Usage: SEED"""

import random
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import millpond as mp
from millpond.testing import Pond

HERE = Path(__file__).parent
JOINS: dict[str, dict[str, Any]] = {how: {"how": how} for how in ("inner", "left", "outer")}
JOINS |= {f"{how}-on": {"how": how, "on": lambda row: row.split("-")[0] or None} for how in ("inner", "left")}
Change = tuple[str, str, str | None]


def build(app: mp.StreamingContext) -> None:
    left, right = (app.source(f"{side}-in", mp.Channel[Any]()).to_table(f"{side}-rows") for side in ("left", "right"))
    for name, options in JOINS.items():
        left.join(name, right, **options).updates().sink(f"{name}-out", mp.FileSink(name))


def of_millpond(changes: list[Change]) -> set[str]:
    with Pond(build) as pond:
        for start in range(0, len(changes), 200):
            for side in ("left", "right"):
                pond.feed(f"{side}-in", [change[1:] for change in changes[start : start + 200] if change[0] == side])
            pond.tick().crash()
        return {
            f"{name} {key} {row[0]} {row[1]}" for name in JOINS for key, row in dict(pond.output(f"{name}-out")).items() if row
        }


def of_streams(changes: list[Change]) -> set[str]:
    with TemporaryDirectory() as place:
        subprocess.run(
            ["mvn", "-q", "-B", "-f", HERE / "pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={place}"], check=True
        )
        lines = "".join(f"{side} {key} {row}\n" for side, key, row in changes)
        return set(
            subprocess.check_output(
                ["java", "-cp", f"{place}/*", HERE / "Joins.java", place], input=lines, text=True
            ).splitlines()
        )


def main() -> None:
    dice = random.Random(int(sys.argv[1]))
    rows = [dice.choices([None, f"-{number}", f"{dice.randrange(40)}-{number}"], [2, 1, 7])[0] for number in range(2000)]
    changes = [(dice.choice(["left", "right"]), str(dice.randrange(200)), row) for row in rows]
    ours, theirs = of_millpond(changes), of_streams(changes)
    print(
        f"{len(ours & theirs)} rows agree. Only Millpond has {sorted(ours - theirs)}, and only Kafka Streams {sorted(theirs - ours)}"
    )
    sys.exit(ours != theirs or not ours)


if __name__ == "__main__":
    main()
