"""`make test`: runs all test programs, those that wait next to those that compute, and builds the later ones meanwhile.

Arguments select the programs whose names begin with one of them, such as `state/` or `tests/kafka`.
"""

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event

from jobs import Job, Outcome, run

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
LOGS = TARGET / "test-logs"
TEST_SERVER = str(TARGET / "debug/test_server")
CARGO_TEST = ["scripts/cargo", "test", "--locked", "--workspace", "--all-features"]
BUILD_ONLY = ["--no-run", "--message-format=json-render-diagnostics"]
# For the compiler, as in the Makefile.
HUGE_PAGES = {"MALLOC_CONF": "thp:always,metadata_thp:always"}
# These programs wait for servers, processes and timeouts most of the time. They start in this order, so long ones come first.
WAITING = ("tests/recovery", "tests/cluster", "tests/kafka", "chaos/", "tests/", "example-service/")
# These sync many files, and do not test the disk.
IN_MEMORY = ("conformance/", "ml/", "graph/")
# Packages outside of the workspace, as a user's are. The last ones are built while the tests of SQL run.
OUTSIDE = ("fault-injection/example-service", "crates/sql", "examples/operators", "examples/nats", "examples/axum")


def programs(messages: str, memory: str) -> Iterator[Job]:
    """Returns the test programs that Cargo has reported."""
    for built in (json.loads(line) for line in messages.splitlines() if line.startswith('{"reason"')):
        if built.get("executable") and built["profile"]["test"]:
            directory = Path(built["manifest_path"]).parent
            name = f"{directory.name}/{'lib' if 'lib' in built['target']['kind'] else built['target']['name']}"
            variables = {"CARGO_MANIFEST_DIR": str(directory)} | ({"TMPDIR": memory} if name.startswith(IN_MEMORY) else {})
            yield Job(name, [built["executable"]], directory, variables)


def rank(job: Job) -> int:
    return next((place for place, prefix in enumerate(WAITING) if job.name.startswith(prefix)), len(WAITING))


@contextmanager
def shared_broker() -> Iterator[str]:
    """Runs the broker that `KafkaBroker::shared` returns in all programs."""
    with subprocess.Popen([TEST_SERVER, "kafka"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        assert server.stdout
        broker = json.loads(server.stdout.readline() or sys.exit("test: the Kafka broker has not started"))
        yield broker["data"]


class Lanes:
    """Queues of jobs that run side by side."""

    def __init__(self, selected: tuple[str, ...]) -> None:
        self.selected = selected or ("",)
        # More lanes do not help on two cores: these keep both busy.
        self.waiting, self.computing, self.building = ThreadPoolExecutor(1), ThreadPoolExecutor(1), ThreadPoolExecutor(1)
        self.cancelled = Event()
        self.futures: list[Future[Outcome]] = []

    def test(self, job: Job) -> None:
        if job.name.startswith(self.selected):
            lane = self.waiting if job.name.startswith(WAITING) else self.computing
            self.futures.append(lane.submit(self.carry_out, job, lambda _: []))

    def build(self, package: str, command: list[str], tests: Callable[[str], list[Job]]) -> None:
        """Builds on idle cores, and then queues the tests that follow from the output."""
        if any(f"{package}/".startswith(prefix) or prefix.startswith(f"{package}/") for prefix in self.selected):
            job = Job(f"{package}/build", ["chrt", "--idle", "0", *command], ROOT, HUGE_PAGES, has_tests=False)
            self.futures.append(self.building.submit(self.carry_out, job, tests))

    def carry_out(self, job: Job, tests: Callable[[str], list[Job]]) -> Outcome:
        outcome = run(job, LOGS / job.name.replace("/", "-"), self.cancelled)
        result = (
            f"FAILED, {outcome.problem}" if outcome.problem else f"{outcome.count('passed')} passed" if job.has_tests else "done"
        )
        print(f"{outcome.seconds:5.0f} s {outcome.cpu_seconds:5.0f} CPU s  {job.name}: {result}", flush=True)
        if not outcome.problem:
            for test in tests(outcome.output):
                self.test(test)
        return outcome

    def finish(self) -> list[Outcome]:
        try:
            # The list grows meanwhile: a build adds its tests before it ends.
            return [future.result() for future in self.futures]
        finally:
            self.cancelled.set()
            for lane in (self.building, self.waiting, self.computing):
                lane.shutdown(cancel_futures=True)


def queue(lanes: Lanes, built: str, memory: str) -> None:
    def package(path: str) -> None:
        name, cargo = Path(path).name, [*CARGO_TEST, f"--manifest-path={path}/Cargo.toml"]
        docs = [Job(f"{name}/doc", [*cargo, "--doc"], ROOT)] if (ROOT / path / "src/lib.rs").exists() else []
        lanes.build(name, [*cargo, *BUILD_ONLY], lambda output: [*programs(output, memory), *docs])

    # These two come first, and the builds after them: an idle build would hold Cargo's lock for long.
    lanes.test(Job("python/pytest", ["scripts/test-python"], ROOT))
    # `--doc` ignores `doctest = false`.
    docs = [*CARGO_TEST, "--exclude=millpond-decoders-state", "--no-fail-fast", "--doc"]
    lanes.test(Job("workspace/doc", docs, ROOT, HUGE_PAGES))
    lanes.building.submit(wait, list(lanes.futures))
    for job in sorted(programs(built, memory), key=lambda job: (rank(job), job.name)):
        lanes.test(job)
    for path in OUTSIDE:
        package(path)


def report(outcomes: list[Outcome], seconds: float) -> bool:
    """Prints the failures last, because often only the end of the output is kept. Returns whether all is well."""
    failures = [outcome for outcome in outcomes if outcome.problem]
    for outcome in failures:
        lines = [line[:1000] for line in outcome.output.splitlines() if not re.match(r'{"reason"|.* \.\.\. ok$', line)]
        earlier = [line for line in lines[:-80] if re.search(r"^---- |SEED=|panicked at", line)]
        print(f"\n=== {outcome.job.name}: {outcome.problem}", *earlier, *lines[-80:], sep="\n")
    passed = sum(outcome.count("passed") for outcome in outcomes)
    print(f"\n{len(outcomes)} jobs took {seconds:.0f} s. Their output is in {LOGS}")
    print(f"{passed} passed, {sum(outcome.count('failed') or 1 for outcome in failures)} failed")
    return passed > 0 and not failures


def main() -> None:
    began = time.monotonic()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # Backtraces slow down the tests that panic on purpose. With a single thread, Rust would not report slow tests.
    os.environ.update(CARGO_TARGET_DIR=str(TARGET), RUST_BACKTRACE="0", RUST_TEST_THREADS=str(2 * len(os.sched_getaffinity(0))))
    # Packages are installed without bytecode, which each of the many Python processes would otherwise compile again.
    os.environ.update(PYTHONDONTWRITEBYTECODE="", PYTHONPYCACHEPREFIX=str(TARGET / "bytecode"))
    LOGS.mkdir(parents=True, exist_ok=True)
    built = subprocess.check_output([*CARGO_TEST, "--quiet", *BUILD_ONLY], cwd=ROOT, text=True)
    # A container often has only 64 MiB there.
    room = os.statvfs("/dev/shm")
    place = "/dev/shm" if room.f_bavail * room.f_frsize > 2 << 30 else None
    with shared_broker() as broker, TemporaryDirectory(dir=place) as memory:
        os.environ["MILLPOND_SHARED_KAFKA"] = broker
        lanes = Lanes(tuple(sys.argv[1:]))
        queue(lanes, built, memory)
        outcomes = lanes.finish()
    sys.exit(not report(outcomes, time.monotonic() - began))


if __name__ == "__main__":
    main()
