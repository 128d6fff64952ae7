"""The packages of the repository, and the names that their test programs have as jobs."""

import json
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
# These members of the workspace have builds of their own (scripts/make/common.mk).
WITH_DATAFUSION = (ROOT / "scripts/make/datafusion.txt").read_text().split()


def outside(path: str) -> dict[str, tuple[str, ...]]:
    return {path: ("--all-features", f"--manifest-path={path}/Cargo.toml")}


# The folders that are built while other tests run, in this order, with the options of Cargo. All but SQL are outside of the
# workspace, as a user's packages are.
LATE = {
    **outside("testing/example-service"),
    "addons/sql": ("--package=millpond-sql", "--package=state-over-postgres"),
    **outside("examples/operators"),
    **outside("examples/nats"),
    **outside("examples/axum"),
}
# These jobs start the binaries and examples of the workspace.
START_PROGRAMS = ("tests/programs", "postgres/capture", "python/pytest")


@dataclass(frozen=True)
class Program:
    name: str
    # Makes Cargo build it.
    option: str
    # The file or folder that no other program has, if it is an integration test.
    own_sources: Path | None


@dataclass(frozen=True)
class Package:
    directory: Path
    programs: tuple[Program, ...]
    # The directories of the packages that its library needs, and of those that its tests need.
    needs: frozenset[Path]
    tests_need: frozenset[Path]


def job_name(directory: Path, target: dict[str, Any]) -> str:
    """The packages in a late folder have its name, so that its build is selected with them."""
    owner = next((ROOT / path for path in LATE if directory.is_relative_to(ROOT / path)), directory)
    return f"{owner.name}/{'lib' if 'lib' in target['kind'] else target['name']}"


def program(directory: Path, target: dict[str, Any]) -> Program:
    kind, source = target["kind"][0], Path(target["src_path"]).resolve()
    own_sources = None if kind != "test" else source.parent if source.name == "main.rs" else source
    # `--lib` would also build the tests of libraries that have turned them off.
    return Program(job_name(directory, target), "--tests" if kind == "lib" else f"--{kind}={target['name']}", own_sources)


@cache
def members(folder: str = ".") -> list[Package]:
    """Returns the packages in a folder. Those of the root are the ones that the first build has."""
    command = ["cargo", "metadata", "--no-deps", "--format-version=1", f"--manifest-path={ROOT / folder}/Cargo.toml"]
    packages = []
    for package in json.loads(subprocess.check_output(command))["packages"]:
        directory, ours = Path(package["manifest_path"]).parent, [other for other in package["dependencies"] if "path" in other]
        if not directory.is_relative_to(ROOT / folder) or folder == "." and package["name"] in WITH_DATAFUSION:
            continue
        programs = tuple(program(directory, target) for target in package["targets"] if target["test"])
        needs = frozenset(Path(other["path"]) for other in ours if other["kind"] != "dev")
        packages.append(Package(directory, programs, needs, frozenset(Path(other["path"]) for other in ours)))
    return packages
