"""DataFusion takes long to build, so the tests build it once, and the plain wheel never does."""

import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def dependencies(*options: str) -> dict[str, set[str]]:
    """Returns the direct dependencies of each crate. A crate has its name, its version and its features."""
    command = ["cargo", "tree", "--locked", "--edges=no-build,no-proc-macro", "--prefix=depth", "--format=|{p} {f}", *options]
    found: dict[str, set[str]] = {}
    path: list[str] = []
    for line in filter(None, subprocess.check_output(command, cwd=ROOT, text=True).splitlines()):
        depth, crate = line.removesuffix(" (*)").split("|")
        path[int(depth) :] = [crate]
        found.setdefault(crate, set())
        if len(path) > 1:
            found[path[-2]].add(crate)
    return found


def below_datafusion(crates: dict[str, set[str]]) -> dict[str, set[str]]:
    found: dict[str, set[str]] = {}
    waiting = {crate for crate in crates if crate.startswith("datafusion v")}
    while waiting:
        crate = waiting.pop()
        found[crate] = crates[crate]
        waiting |= crates[crate] - found.keys()
    return found


def test_the_tests_of_sql_and_python_have_the_same_datafusion() -> None:
    of_sql = below_datafusion(dependencies("--package=millpond-sql", "--package=state-over-postgres"))
    of_python = below_datafusion(dependencies("--package=millpond-python", "--all-features"))
    assert len(of_sql) > 100
    assert of_python == of_sql, "add the missing features to testing/same-features"


def test_the_plain_wheel_has_no_datafusion() -> None:
    crates = dependencies("--package=millpond-python")
    assert len(crates) > 100 and not [crate for crate in crates if "datafusion" in crate]
