"""Runs one program of `make test` within time limits, and reads what it reports."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event

DEPTH = max(1, float(os.environ.get("MILLPOND_DEPTH", 1)))
# pytest has its own limit for a test, in addons/python/pyproject.toml.
TEST_LIMIT_SECONDS = 15 * 60 * DEPTH
JOB_LIMIT_SECONDS = 80 * 60 * DEPTH


@dataclass(frozen=True)
class Job:
    name: str
    command: Sequence[str]
    directory: Path
    variables: Mapping[str, str] = field(default_factory=dict)
    # A build or an installation has no tests to report.
    has_tests: bool = True


@dataclass(frozen=True)
class Outcome:
    job: Job
    output: str
    # Seconds since 1970.
    start: float
    seconds: float
    cpu_seconds: float
    # Of all cores of the machine, while the job ran.
    idle_seconds: float
    problem: str | None

    def count(self, result: str) -> int:
        """Returns the number of tests that have `passed` or `failed`."""
        return sum(int(number) for line in summaries(self.output) for number in re.findall(rf"(\d+) {result}", line))


def summaries(output: str) -> list[str]:
    """Returns the closing lines of Rust's test programs and of pytest."""
    return re.findall(r"(?m)^(?:test result: .*|\d+ (?:passed|failed).* in [\d.]+s.*)$", output)


def slow_tests(output: str) -> set[str]:
    """Returns the Rust tests that have run for a minute and have not ended."""
    slow = re.findall(r"test (.+) has been running for over 60 seconds", output)
    return {name for name in slow if not re.search(rf"test {re.escape(name)}( - [a-z ]+)? \.\.\. ", output)}


def idle_seconds() -> float:
    idle, waiting_for_disks = Path("/proc/stat").read_text().split()[4:6]
    return (int(idle) + int(waiting_for_disks)) / os.sysconf("SC_CLK_TCK")


def run(job: Job, log: Path, cancelled: Event, test_limit: float = TEST_LIMIT_SECONDS) -> Outcome:
    """Blocks until the job has ended. Kills what is left of its processes."""
    start, began, idle = time.time(), time.monotonic(), idle_seconds()
    with log.open("w") as file:
        process = subprocess.Popen(
            job.command,
            cwd=job.directory,
            env={**os.environ, **job.variables},
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            process_group=0,
        )
    problem = None
    started: dict[str, float] = {}
    while not problem and not os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
        now = time.monotonic()
        for name in slow_tests(log.read_text(errors="replace")) if job.has_tests else ():
            if now - started.setdefault(name, now - 60) > test_limit:
                problem = f"the test {name} has not ended within {test_limit:.0f} s"
        if now - began > JOB_LIMIT_SECONDS:
            problem = f"it has not ended within {JOB_LIMIT_SECONDS:.0f} s"
        if cancelled.wait(0.2):
            problem = "it was cancelled"
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    output = log.read_text(errors="replace")
    problem = problem or judge(job, process.returncode, output)
    return Outcome(job, output, start, time.monotonic() - began, usage.ru_utime + usage.ru_stime, idle_seconds() - idle, problem)


def judge(job: Job, status: int, output: str) -> str | None:
    """Returns what is wrong with a job that has ended by itself."""
    if status:
        return f"its exit status is {status}"
    if job.has_tests and not summaries(output):
        return "it has ended without a result"
    if any("skipped" in line for line in summaries(output)):
        return "it has skipped tests"
    return None
