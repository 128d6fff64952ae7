"""What runs the tests must fail when they fail, hang or do not run."""

import os
import subprocess
import sys
from pathlib import Path
from threading import Event

import pytest

SCRIPTS = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(SCRIPTS / "testing"))

import build_cache  # noqa: E402
import suites  # noqa: E402
from jobs import Job, run  # noqa: E402

PASSED = "echo 'test result: ok. 3 passed; 0 failed; 0 ignored'"
SLOW = "test a::b has been running for over 60 seconds"


@pytest.mark.parametrize(
    ("script", "problem"),
    [
        (PASSED, None),
        (f"{PASSED}; kill -9 $$", "its exit status is -9"),
        ("echo running 3 tests", "it has ended without a result"),
        ("echo '2 passed, 1 skipped in 0.10s'", "it has skipped tests"),
        (f"echo {SLOW}; sleep 1000", "the test a::b has not ended within 60 s"),
        (f"printf '{SLOW}\ntest a::b ... ok\n'; sleep 1; {PASSED}", None),
    ],
)
def test_a_job_passes_only_if_all_its_tests_end_well(tmp_path, script, problem):
    outcome = run(Job("job", ["sh", "-c", script], tmp_path), tmp_path / "log", Event(), test_limit=60)
    assert outcome.problem == problem
    assert suites.report([outcome], 0) == (problem is None)


@pytest.mark.parametrize(("build", "jobs"), [("true", ["a/build", "a/tests"]), ("false", ["a/build"])])
def test_the_tests_of_a_late_build_run_or_the_run_fails(tmp_path, monkeypatch, build, jobs):
    monkeypatch.setattr(suites, "LOGS", tmp_path)
    lanes = suites.Lanes(())
    lanes.build("a", [build], lambda _: [Job("a/tests", ["sh", "-c", PASSED], tmp_path)])
    outcomes = lanes.finish()
    assert sorted(outcome.job.name for outcome in outcomes) == jobs
    assert suites.report(outcomes, 0) == (build == "true")


def test_a_run_without_tests_fails():
    assert not suites.report([], 0)


@pytest.mark.parametrize("failing", ["fmt", "test", "package", "none"])
def test_ci_fails_if_any_step_does(tmp_path, failing):
    (tmp_path / "make").write_text(f'#!/bin/sh\n[ "$1" != {failing} ]\n')
    (tmp_path / "make").chmod(0o755)
    ci = subprocess.run(["bash", SCRIPTS.parent / ".ci/run"], env={"PATH": f"{tmp_path}:{os.environ['PATH']}"})
    assert (ci.returncode == 0) == (failing == "none")


def test_a_new_clone_gets_the_builds_of_third_parties_and_none_of_ours(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    theirs = {".fingerprint/signal-hook-1a/lib", "build/signal-hook-1a/out/code.rs", "deps/libsignal_hook-1a.rlib"}
    for name in theirs | {".fingerprint/millpond-wal-2b/lib", "deps/libmillpond_wal-2b.rlib", "deps/kill-3c", "millpond"}:
        file = tmp_path / "old/debug" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        os.utime(file, (7, 7))
    build_cache.main("save", tmp_path / "old")
    build_cache.main("restore", tmp_path / "new")
    new = tmp_path / "new/debug"
    assert {str(file.relative_to(new)): file.stat().st_mtime for file in new.rglob("*") if file.is_file()} == dict.fromkeys(
        theirs, 7
    )
