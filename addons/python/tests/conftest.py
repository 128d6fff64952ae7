"""Fixtures: real servers, and programs in processes of their own. `make python` builds what they need, and runs the tests."""

import json
import os
import re
import signal
import subprocess
import sys
import time
import uuid
from contextlib import contextmanager
from glob import glob
from pathlib import Path

import pytest

PACKAGE = Path(__file__).resolve().parent.parent
ROOT = PACKAGE.parent.parent
BUILT = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "debug"
LIMIT_SECONDS = 120


def pytest_configure():
    """Takes on the environment without clouds, however pytest was started."""
    listed = os.fsdecode(subprocess.check_output([ROOT / "scripts/without-clouds", "env", "--null"]))
    os.environ.clear()
    os.environ.update(entry.split("=", 1) for entry in listed.split("\0") if entry)
    # Debian's `psql` first starts Perl to choose a version, and the threads of numpy spin when it is imported.
    os.environ["PATH"] = os.pathsep.join([*sorted(glob("/usr/lib/postgresql/*/bin"))[-1:], os.environ["PATH"]])
    os.environ["OPENBLAS_NUM_THREADS"] = "1"


def until(what, look):
    """Returns the first result of `look` that is true."""
    deadline = time.monotonic() + LIMIT_SECONDS
    while not (found := look()):
        assert time.monotonic() < deadline, f"waited {LIMIT_SECONDS} s for {what}"
        time.sleep(0.02)
    return found


def put(directory, name, text):
    """Makes a file appear all at once."""
    directory.mkdir(exist_ok=True)
    (directory.parent / "aside").write_text(text)
    (directory.parent / "aside").rename(directory / name)


def lines_in(directory):
    """Returns what a file sink has committed, in the order of its batches."""
    return [line for file in sorted(directory.glob("batch-*/*")) for line in file.read_text().splitlines()]


def incidents(running):
    """Returns the kind, the place and the count of each incident in the metrics."""
    series = re.findall(r'^millpond_incidents_total\S*kind="(\w+)",place="(.*)"} (\d+)', running.prometheus(), re.M)
    return [(kind, place, int(count)) for kind, place, count in series]


class Program:
    def __init__(self, command, directory, environment):
        self.log = directory / f"said-{uuid.uuid4().hex}"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log, env=os.environ | environment)

    def said(self):
        return self.log.read_text()

    def until(self, what, look):
        def look_while_alive():
            has_ended = self.process.poll() is not None
            found = look()
            assert found or not has_ended, f"the program has ended before {what}:\n{self.said()}"
            return found

        return until(what, look_while_alive)

    def says(self, text):
        self.until(repr(text), lambda: text in self.said())

    def wait(self):
        return self.process.wait(LIMIT_SECONDS)

    def handles(self, how):
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(r"SigCgt:\s*(\w+)", status)[1], 16) >> (how - 1) & 1

    def end(self, how=signal.SIGTERM):
        if how == signal.SIGTERM:
            # `run` handles it only after the start, and batches may commit before that.
            until("a handler of SIGTERM", lambda: self.process.poll() is not None or self.handles(how))
        self.process.send_signal(how)
        return self.wait()


@pytest.fixture
def start(tmp_path):
    """Starts a Python file, Python code or another program in the test's directory."""
    programs = []

    def start(program, *arguments, **environment):
        if isinstance(program, str):
            (tmp_path / "program.py").write_text(program)
            program = tmp_path / "program.py"
        command = [sys.executable, program] if program.suffix == ".py" else [program]
        programs.append(Program([*command, *arguments], tmp_path, environment))
        return programs[-1]

    yield start
    for program in programs:
        program.end(signal.SIGKILL)


@contextmanager
def server_of(name):
    with subprocess.Popen([BUILT / "test_server", name], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        yield json.loads(server.stdout.readline())


@pytest.fixture(scope="session")
def brokers():
    with server_of("kafka") as server:
        yield server["brokers"]


@pytest.fixture(scope="module")
def secure_kafka():
    with server_of("secure-kafka") as server:
        yield server


@pytest.fixture
def postgres():
    with server_of("postgres") as server:
        yield server["connection"]


@pytest.fixture
def s3():
    with server_of("s3") as server:
        yield server
