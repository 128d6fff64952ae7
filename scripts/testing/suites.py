"""`make test`: runs all test programs, those that wait next to those that compute, and builds the later ones meanwhile.

Arguments select the programs whose names begin with one of them, such as `state/` or `tests/kafka`.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event

from changes import EVERYTHING, affected, changed_files
from jobs import Job, Outcome, run
from packages import LATE, ROOT, START_PROGRAMS, WITH_DATAFUSION, job_name, members
from records import Records

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
LOGS = TARGET / "test-logs"
TEST_SERVER = str(TARGET / "debug/test_server")
WORKSPACE = ["--locked", "--workspace", "--all-features", *(f"--exclude={name}" for name in WITH_DATAFUSION)]
CARGO_TEST = ["scripts/cargo", "test", *WORKSPACE]
BUILD_ONLY = ["--no-run", "--message-format=json-render-diagnostics"]
# For the compiler, as in the Makefile.
HUGE_PAGES = {"MALLOC_CONF": "thp:always,metadata_thp:always"}
# These programs wait for servers, processes and timeouts most of the time. They start in this order, so long ones come first.
WAITING = (
    *("tests/recovery", "tests/cluster", "tests/kafka", "upgrade/upgrade_servers", "chaos/", "tests/"),
    *("objects/tables", "postgres/capture", "conformance/lives", "billing/", "own-loop/", "example-service/"),
)
# These sync many files, and do not test the disk.
IN_MEMORY = ("conformance/", "ml/", "graph/")


def programs(messages: str, memory: str) -> Iterator[Job]:
    """Returns the test programs that Cargo has reported."""
    for built in (json.loads(line) for line in messages.splitlines() if line.startswith('{"reason"')):
        if built.get("executable") and built["profile"]["test"]:
            directory = Path(built["manifest_path"]).parent
            name = job_name(directory, built["target"])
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


@contextmanager
def load() -> Iterator[None]:
    """Keeps each core busy twice over. The processes also end if this one is killed."""
    spin = f"import os\nwhile os.getppid() == {os.getpid()}: pass"
    with ExitStack() as stack:
        for _ in range(2 * len(os.sched_getaffinity(0))):
            stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-c", spin])).kill)
        yield


class Lanes:
    """Queues of jobs that run side by side. With `times`, they repeat the tests that have `test` in their names, under load."""

    def __init__(self, selected: tuple[str, ...], records: Records, times: int = 0, test: str = "") -> None:
        self.selected, self.records, self.times, self.filter = selected, records, times, test
        # More lanes do not help on two cores: these keep both busy.
        self.lanes = {name: ThreadPoolExecutor(1) for name in ("building", "waiting", "computing")}
        self.cancelled = Event()
        self.futures: list[Future[Outcome]] = []

    def selects(self, package: str) -> bool:
        return any(f"{package}/".startswith(prefix) or prefix.startswith(f"{package}/") for prefix in self.selected)

    def test(self, job: Job) -> None:
        # A failed build has kept all its tests from running.
        if job.name.startswith(self.selected) or f"{job.name.partition('/')[0]}/build" in self.selected:
            if self.filter:
                job = replace(job, command=[*job.command, *(["-k"] if job.name.endswith("/pytest") else []), self.filter])
            self.submit("waiting" if job.name.startswith(WAITING) else "computing", job)

    def build(self, package: str, command: list[str], tests: Callable[[str], list[Job]]) -> None:
        """Builds on idle cores, and then queues the tests that follow from the output."""
        if self.selects(package):
            job = Job(f"{package}/build", ["chrt", "--idle", "0", *command], ROOT, HUGE_PAGES, has_tests=False)
            self.submit("building", job, tests)

    def submit(self, lane: str, job: Job, tests: Callable[[str], list[Job]] = lambda _: []) -> None:
        self.mark(job, has_passed=False)
        self.futures.append(self.lanes[lane].submit(self.carry_out, lane, job, tests))

    def mark(self, job: Job, has_passed: bool) -> None:
        # One test says nothing about the others of its job.
        if not self.filter:
            self.records.mark(job.name, has_passed)

    def carry_out(self, lane: str, job: Job, tests: Callable[[str], list[Job]]) -> Outcome:
        times = self.times if job.has_tests else 0
        with load() if times else ExitStack():
            for _ in range(times or 1):
                outcome = run(job, LOGS / job.name.replace("/", "-"), self.cancelled)
                self.records.add(lane, outcome)
                result = f"{outcome.count('passed')} passed" if job.has_tests else "done"
                result = f"FAILED, {outcome.problem}" if outcome.problem else result
                print(f"{outcome.seconds:5.0f} s {outcome.cpu_seconds:5.0f} CPU s  {job.name}: {result}", flush=True)
                if outcome.problem:
                    return outcome
        for test in tests(outcome.output):
            self.test(test)
        self.mark(job, has_passed=True)
        return outcome

    def finish(self) -> list[Outcome]:
        """Waits for all jobs. After a signal, it reports those that had ended, and exits."""
        try:
            # The list grows meanwhile: a build adds its tests before it ends.
            return [future.result() for future in self.futures]
        except KeyboardInterrupt:
            ended = [future.result() for future in self.futures if future.done()]
        finally:
            self.cancelled.set()
            for lane in self.lanes.values():
                lane.shutdown(cancel_futures=True)
        print_failures(ended)
        sys.exit("test: interrupted")


def queue(lanes: Lanes, built: str, memory: str) -> None:
    def package(path: str) -> None:
        name, cargo = Path(path).name, ["scripts/cargo", "test", "--locked", *LATE[path]]
        docs = [Job(f"{name}/doc", [*cargo, "--doc"], ROOT)] if (ROOT / path / "src/lib.rs").exists() else []
        lanes.build(name, [*cargo, *BUILD_ONLY], lambda output: [*programs(output, memory), *docs])

    # These two come first, and the builds after them: an idle build would hold Cargo's lock for long.
    # `--doc` ignores `doctest = false`.
    docs = [*CARGO_TEST, "--exclude=millpond-decoders-state", "--no-fail-fast", "--doc"]
    lanes.test(Job("workspace/doc", docs, ROOT, HUGE_PAGES))
    if lanes.selects("python"):
        lanes.submit("computing", Job("python/build", ["scripts/test-python", "--build-only"], ROOT, has_tests=False))
    lanes.lanes["building"].submit(wait, list(lanes.futures))
    lanes.test(Job("python/pytest", ["scripts/test-python", "--built"], ROOT))
    lanes.test(Job("scripts/pytest", ["scripts/python-tool", "pytest", "-q", "-p", "no:cacheprovider", "scripts/tests"], ROOT))
    for job in sorted(programs(built, memory), key=lambda job: (rank(job), job.name)):
        lanes.test(job)
    for path in LATE:
        package(path)


def print_failures(outcomes: list[Outcome]) -> None:
    for outcome in (each for each in outcomes if each.problem):
        lines = [line[:1000] for line in outcome.output.splitlines() if not re.match(r'{"reason"|.* \.\.\. ok$', line)]
        earlier = [line for line in lines[:-80] if re.search(r"^---- |SEED=|panicked at", line)]
        print(f"\n=== {outcome.job.name}: {outcome.problem}", *earlier, *lines[-80:], sep="\n", flush=True)


def report(outcomes: list[Outcome], seconds: float) -> bool:
    """Prints the failures last, because often only the end of the output is kept. Returns whether all is well."""
    print_failures(outcomes)
    failures = [outcome for outcome in outcomes if outcome.problem]
    passed = sum(outcome.count("passed") for outcome in outcomes)
    print(f"\n{len(outcomes)} jobs took {seconds:.0f} s. Their output is in {LOGS}")
    print(f"{passed} passed, {sum(outcome.count('failed') or 1 for outcome in failures)} failed")
    return passed > 0 and not failures


def options(selected: tuple[str, ...]) -> list[str]:
    """Returns the options that build these programs of the workspace. `--package` would change the features of dependencies."""
    return sorted({program.option for package in members() for program in package.programs if program.name.startswith(selected)})


def build_workspace(selected: tuple[str, ...]) -> tuple[str, bool]:
    """Returns Cargo's messages about the test programs, and whether the binaries and examples are built too."""

    def cargo(*command: str) -> str:
        done = subprocess.run(command, cwd=ROOT, env=os.environ | HUGE_PAGES, stdout=subprocess.PIPE, text=True)
        return done.stdout if done.returncode == 0 else sys.exit("test: the build has failed")

    if EVERYTHING in selected:
        return cargo(*CARGO_TEST, "--quiet", *BUILD_ONLY), True
    if starts_programs := any(job.startswith(selected) for job in (*START_PROGRAMS, "python/build")):
        cargo("scripts/cargo", "build", *WORKSPACE, "--bins", "--examples")
    return cargo(*CARGO_TEST, *BUILD_ONLY, *options(selected)) if options(selected) else "", starts_programs


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=[EVERYTHING])
    parser.add_argument("--changed", metavar="COMMIT", help="select the jobs that depend on the files changed since then")
    parser.add_argument("--failed", action="store_true", help="select the jobs that have not passed")
    parser.add_argument("--times", type=int, default=0, help="repeat each job under load, until it fails")
    parser.add_argument("--test", default="", help="run only the tests that have this in their names")
    return parser.parse_args()


def main() -> None:
    began, asked, records = time.monotonic(), parse_arguments(), Records(TARGET)
    names = records.failed() if asked.failed else affected(changed_files(asked.changed)) if asked.changed else asked.names
    if not (selected := tuple(sorted(names))):
        return print("test: no job has failed" if asked.failed else f"test: no file has changed since {asked.changed}")
    print("test:", *(["all jobs"] if EVERYTHING in selected else selected), flush=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # Backtraces slow down the tests that panic on purpose. With a single thread, Rust would not report slow tests.
    os.environ.update(CARGO_TARGET_DIR=str(TARGET), RUST_BACKTRACE="0", RUST_TEST_THREADS=str(2 * len(os.sched_getaffinity(0))))
    # Packages are installed without bytecode, which each of the many Python processes would otherwise compile again.
    os.environ.update(PYTHONDONTWRITEBYTECODE="", PYTHONPYCACHEPREFIX=str(TARGET / "bytecode"))
    LOGS.mkdir(parents=True, exist_ok=True)
    built, has_test_server = build_workspace(selected)
    # A container often has only 64 MiB there.
    room = os.statvfs("/dev/shm")
    place = "/dev/shm" if room.f_bavail * room.f_frsize > 2 << 30 else None
    with ExitStack() as stack:
        # Otherwise each program that needs a broker starts its own.
        if has_test_server:
            os.environ["MILLPOND_SHARED_KAFKA"] = stack.enter_context(shared_broker())
        if EVERYTHING in selected and not asked.test:
            records.open_jobs.unlink(missing_ok=True)
        lanes = Lanes(selected, records, asked.times, asked.test)
        queue(lanes, built, stack.enter_context(TemporaryDirectory(dir=place)))
        outcomes = lanes.finish()
    print(records.summary())
    sys.exit(not report(outcomes, time.monotonic() - began))


if __name__ == "__main__":
    main()
