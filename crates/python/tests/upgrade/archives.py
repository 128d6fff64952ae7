"""Writes the missing fixtures of a commit with the package that Python finds, each as `PIPELINE-BACKEND-ENDING.tar.xz`.

usage: python -m upgrade.archives COMMIT TEST_SERVER
"""

import itertools
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from upgrade.pipelines import PIPELINES
from upgrade.process import LIMIT_SECONDS
from upgrade.shuffles import broker_in

HERE = Path(__file__).resolve().parent
FIXTURES = HERE / "fixtures"
ENDINGS = {"killed": -signal.SIGKILL, "stopped": 0}
"""Each with its exit status."""
VARIANTS = list(itertools.product(["memory", "rocksdb"], ENDINGS))
YEAR_NS = 365 * 86_400 * 10**9


def build_clock(directory, shift_ns=0):
    """Returns a library that shifts the clock of a process by its variable `shift_ns`."""
    library, clock = directory / "clock.so", HERE.parents[2] / "chaos/preload/clock.c"
    command = ["cc", "-shared", "-fPIC", f"-DSHIFT_NS={shift_ns}", "-o", library, clock, HERE / "shift.c", "-ldl"]
    subprocess.run(command, check=True)
    return library


def run(clock, directory, name, backend, ending):
    run_module(clock, directory, ["upgrade.process", name, backend, ending], -signal.SIGKILL if ending == "killed" else 0)


def run_module(clock, directory, arguments, status):
    """Returns what the program has logged."""
    path = os.pathsep.join(filter(None, [str(HERE.parent), os.environ.get("PYTHONPATH")]))
    command = [sys.executable, "-m", *arguments]
    environment = os.environ | {"LD_PRELOAD": str(clock), "PYTHONPATH": path}
    ended = subprocess.run(command, cwd=directory, env=environment, timeout=LIMIT_SECONDS, capture_output=True, text=True)
    assert ended.returncode == status, ended.stderr
    return ended.stderr


def write_pipeline(name: str, backend: str, ending: str, clock: Path, directory: Path) -> None:
    run(clock, directory, name, backend, ending)


def write_connectors(clock: Path, directory: Path) -> None:
    for ending, status in ENDINGS.items():
        (directory / ending).mkdir()
        run_module(clock, directory / ending, ["upgrade.connectors", "1", "stopped"], 0)
        run_module(clock, directory / ending, ["upgrade.connectors", "3", ending], status)


def write_shuffles(test_server: Path, clock: Path, directory: Path) -> None:
    # A cluster compares its clock with that of the broker.
    with broker_in(directory, test_server, LD_PRELOAD=str(clock)) as brokers:
        for ending, status in ENDINGS.items():
            run_module(clock, directory, ["upgrade.shuffles", brokers, ending, "1"], 0)
            run_module(clock, directory, ["upgrade.shuffles", brokers, ending, "2"], status)


def write(commit: str, test_server: str) -> None:
    writers = {"-".join([name, *variant]): partial(write_pipeline, name, *variant) for name in PIPELINES for variant in VARIANTS}
    writers |= {"connectors": write_connectors, "shuffles": partial(write_shuffles, Path(test_server))}
    (FIXTURES / commit).mkdir(parents=True, exist_ok=True)
    for name, writer in writers.items():
        archive = FIXTURES / commit / f"{name}.tar.xz"
        if archive.exists():
            continue
        with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryDirectory() as aside:
            # So a new fixture is continued after a long downtime, just as an old one is.
            writer(build_clock(Path(aside), -YEAR_NS), Path(directory))
            neutral = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=2024-01-01T00:00Z"]
            subprocess.run(["tar", "-cJf", archive.name, *neutral, "-C", directory, "."], cwd=aside, check=True)
            shutil.move(Path(aside, archive.name), archive)
        print(f"wrote {archive}")


if __name__ == "__main__":
    write(*sys.argv[1:])
