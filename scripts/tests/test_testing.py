"""What runs the tests must fail when they fail, hang or do not run."""

import csv
import os
import subprocess
import sys
from pathlib import Path
from threading import Event
from unittest.mock import Mock

import pytest

SCRIPTS = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(SCRIPTS / "testing"))

import build_cache  # noqa: E402
import suites  # noqa: E402
from jobs import Job, run  # noqa: E402
from records import Records  # noqa: E402

PASSED = "echo 'test result: ok. 3 passed; 0 failed; 0 ignored'"
SLOW = "test a::b has been running for over 60 seconds"


@pytest.fixture
def records(tmp_path, monkeypatch):
    monkeypatch.setattr(suites, "LOGS", tmp_path)
    monkeypatch.delenv("MILLPOND_TIMES", raising=False)
    return Records(tmp_path)


def times_in(target):
    (file,) = target.glob("times/*")
    return list(csv.DictReader(file.read_text().splitlines(), delimiter="\t"))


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
def test_the_tests_of_a_late_build_run_or_the_run_fails(tmp_path, records, build, jobs):
    lanes = suites.Lanes(("",), records)
    lanes.build("a", [build], lambda _: [Job("a/tests", ["sh", "-c", PASSED], tmp_path)])
    outcomes = lanes.finish()
    assert sorted(outcome.job.name for outcome in outcomes) == jobs
    assert suites.report(outcomes, 0) == (build == "true")


def test_an_interrupted_run_shows_what_had_failed(tmp_path, records, capsys):
    lanes = suites.Lanes(("",), records)
    lanes.test(Job("a/bad", ["sh", "-c", "echo 2 is not 3; exit 1"], tmp_path))
    lanes.test(Job("a/endless", ["sh", "-c", "sleep 1000"], tmp_path))
    lanes.futures[1].result = Mock(side_effect=KeyboardInterrupt)
    with pytest.raises(SystemExit, match="interrupted"):
        lanes.finish()
    assert capsys.readouterr().out.endswith("=== a/bad: its exit status is 1\n2 is not 3\n")


def test_failed_jobs_are_repeated_with_the_tests_of_a_failed_build_and_all_times_are_kept(tmp_path, records):
    def carry_out(selected, command):
        lanes = suites.Lanes(selected, records)
        lanes.test(Job("tests/good", ["sh", "-c", f"sleep 0.3; {PASSED}"], tmp_path))
        lanes.test(Job("b/bad", ["sh", "-c", f"{PASSED}; {command}"], tmp_path))
        lanes.build("a", [command], lambda _: [Job("a/tests", ["sh", "-c", PASSED], tmp_path)])
        return sorted(outcome.job.name for outcome in lanes.finish())

    carry_out(("",), "false")
    rows = {row["name"]: row for row in times_in(tmp_path)}
    assert [(rows[name]["lane"], rows[name]["result"]) for name in ("tests/good", "b/bad")] == [
        ("waiting", "passed"),
        ("computing", "FAILED"),
    ]
    assert float(rows["tests/good"]["wall"]) >= 0.3 > float(rows["tests/good"]["cpu"])
    assert "waiting: tests/good" in records.summary()
    assert carry_out(("tests/",), "true") == ["tests/good"]
    assert carry_out(tuple(records.failed()), "true") == ["a/build", "a/tests", "b/bad"]
    assert records.failed() == set()


@pytest.mark.parametrize(("times", "runs"), [(2, 2), (9, 3)])
def test_a_test_is_repeated_until_it_fails(tmp_path, records, times, runs):
    lanes = suites.Lanes(("a/",), records, times, "racy")
    lanes.test(Job("a/tests", ["sh", "-c", f"echo $0 >>runs; {PASSED}; [ $(wc -l <runs) -lt 3 ]"], tmp_path))
    assert suites.report(lanes.finish(), 0) == (runs < 3)
    assert (tmp_path / "runs").read_text().split() == ["racy"] * runs


def variables_of_cargo(tmp_path, arguments, **variables):
    (tmp_path / "cargo").write_text("#!/bin/sh\nenv\n")
    (tmp_path / "cargo").chmod(0o755)
    variables |= {"PATH": f"{tmp_path}:{os.environ['PATH']}", "HOME": str(tmp_path), "MILLPOND_NATIVE": "source"}
    listed = subprocess.check_output([SCRIPTS / "cargo", *arguments.split()], env=variables, text=True)
    return dict(line.split("=", 1) for line in listed.splitlines())


def test_tests_get_no_login_of_a_cloud_and_only_addresses_on_this_machine(tmp_path):
    names = "AWS_ENDPOINT_URL_S3 AWS_PROFILE AZURE_CLIENT_SECRET IDENTITY_ENDPOINT GOOGLE_BASE_URL SERVICE_ACCOUNT OTHER".split()
    found = variables_of_cargo(tmp_path, "test", **dict.fromkeys(names, "own"))
    assert [name for name, value in found.items() if value == "own"] == ["OTHER"]
    addresses = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL_KINESIS", "AZURE_MSI_ENDPOINT", "GOOGLE_BASE_URL", "GCE_METADATA_IP"]
    assert {found[name].rpartition("/")[2] for name in addresses} == {"127.0.0.1:0"}
    assert variables_of_cargo(tmp_path, "run", AWS_PROFILE="own")["AWS_PROFILE"] == "own"


def test_only_the_dev_profile_optimizes_c_less(tmp_path):
    commands = ["test", "run --profile dev", "build --release", "bench", "rustc --profile release", "run --profile=release"]
    assert [variables_of_cargo(tmp_path, command).get("CFLAGS") for command in commands] == ["-O1 -g0"] * 2 + [None] * 4


def test_a_run_without_tests_fails():
    assert not suites.report([], 0)


@pytest.mark.parametrize("failing", ["fmt", "test", "package", "none"])
def test_ci_fails_if_any_step_does(tmp_path, failing):
    (tmp_path / "make").write_text(f'#!/bin/sh\n[ "$1" != {failing} ] && [ "$2" != ONLY={failing} ]\n')
    (tmp_path / "make").chmod(0o755)
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "CARGO_TARGET_DIR": str(tmp_path)}
    ci = subprocess.run(["bash", SCRIPTS.parent / ".ci/run"], env=variables)
    assert (ci.returncode == 0) == (failing == "none")
    last = times_in(tmp_path)[-1]
    assert (last["name"], last["result"]) == (("doc", "passed") if failing == "none" else (failing, "FAILED"))


def test_a_new_clone_gets_the_builds_of_third_parties_and_none_of_ours(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    theirs = {"build/signal-hook/1a/fingerprint/lib", "build/signal-hook/1a/out/libsignal_hook-1a.rlib"}
    for name in theirs | {"build/millpond-wal/2b/fingerprint/lib", "build/millpond-wal/3c/out/kill-3c", "millpond"}:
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
