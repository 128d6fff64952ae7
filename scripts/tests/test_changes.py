"""`make test SINCE=main` selects the jobs that a file can break, in this repository."""

import subprocess
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "testing"))

import changes  # noqa: E402
import packages  # noqa: E402
import suites  # noqa: E402


@pytest.mark.parametrize(
    ("file", "selected", "spared"),
    [
        ("crates/wal/src/log.rs", "wal/wal engine/lib tests/kafka sql/sql python/pytest axum/build", "console/server"),
        ("addons/ml/src/lib.rs", "ml/ml upgrade/upgrade_local workspace/doc", "wal/wal sql/sql"),
        ("crates/state/tests/common/mod.rs", "state/state state/crash", "engine/lib"),
        ("tests/kafka/deleted.rs", "tests/kafka tests/docs", "tests/cluster workspace/doc"),
        ("tests/nexmark/main.rs", "conformance/nexmark", "tests/kafka"),
        ("testing/fault-injection/src/points.rs", "tests/recovery sql/sql", "wal/wal"),
        ("addons/python/python/millpond/context.py", "python/pytest", "tests/kafka sql/sql"),
        ("addons/sql/postgres/src/main.rs", "sql/clients", "python/pytest"),
        ("docs/start/concepts.md", "tests/docs tests/programs workspace/doc", "tests/kafka sql/sql"),
        ("crates/engine/FORMAT.md", "engine/lib kafka/lib", "sql/sql"),
        ("ops/millpond.service", "millpond/lib tests/operations", "wal/wal"),
        ("Cargo.lock", "wal/wal sql/sql python/pytest scripts/pytest", ""),
    ],
)
def test_a_file_selects_the_jobs_that_depend_on_it(file, selected, spared):
    prefixes = tuple(changes.affected([file]))
    assert [job for job in f"{selected} {spared}".split() if job.startswith(prefixes)] == selected.split()


def test_the_programs_that_the_tables_name_exist():
    jobs = {job for jobs in changes.packages().values() for job in jobs} | {"workspace/doc", "scripts/pytest", "python/pytest"}
    named = {*packages.START_PROGRAMS, *(job for readers in changes.READ_BY.values() for job in readers)}
    assert [name for name in named if not any(job.startswith(name) for job in jobs)] == []


def test_only_the_selected_programs_are_built():
    assert suites.options(("tests/kafka", "wal/lib", "sql/")) == ["--test=kafka", "--tests"]


def test_committed_moved_and_new_files_have_changed(tmp_path):
    git = "git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false"
    script = f"""git init -b main; echo 1 >same; echo 2 >old; git add .; {git} commit -m first
        git switch -c work; touch committed; git add .; {git} commit -m second; git mv old moved; touch 'new one'"""
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    assert changes.changed_files("main", tmp_path) == ["committed", "moved", "old", "new one"]
