"""Writes the missing fixtures of a commit with the package that Python finds, each as `PIPELINE-BACKEND-ENDING.tar.xz`.

usage: python -m upgrade.archives COMMIT
"""

import itertools
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from upgrade.pipelines import PIPELINES
from upgrade.process import LIMIT_SECONDS

HERE = Path(__file__).resolve().parent
FIXTURES = HERE / "fixtures"
VARIANTS = list(itertools.product(["memory", "rocksdb"], ["killed", "stopped"]))


def build_clock(directory):
    """Returns a library that shifts the clock of a process by its variable `shift_ns`."""
    library, clock = directory / "clock.so", HERE.parents[2] / "chaos/preload/clock.c"
    shift = b"#include <stdint.h>\nint64_t shift_ns; int64_t clock_offset_ns(void) { return shift_ns; }"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, clock, "-xc", "-", "-ldl"], input=shift, check=True)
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


def write(commit):
    (FIXTURES / commit).mkdir(parents=True, exist_ok=True)
    for name, (backend, ending) in itertools.product(PIPELINES, VARIANTS):
        archive = FIXTURES / commit / f"{name}-{backend}-{ending}.tar.xz"
        if archive.exists():
            continue
        with tempfile.TemporaryDirectory() as temporary:
            directory = Path(temporary)
            run(build_clock(directory), directory, name, backend, ending)
            neutral = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=2024-01-01T00:00Z"]
            subprocess.run(["tar", "-cJf", archive.name, *neutral, "pond", "out"], cwd=directory, check=True)
            shutil.move(directory / archive.name, archive)
        print(f"wrote {archive}")


if __name__ == "__main__":
    write(*sys.argv[1:])
