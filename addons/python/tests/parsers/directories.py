"""Runs `program`, and packs the directories that the releases leave of it.

usage: python -m parsers.directories PYTHON_OF_fdf0251 PYTHON_OF_72b0c910
"""

import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

from upgrade.archives import build_clock, run_module

FIXTURES = Path(__file__).resolve().parent / "fixtures"


def run(clock, directory, batch, *options, status=0):
    """Returns what the program has logged."""
    return run_module(clock, directory, ["parsers.program", str(batch), *options], -9 if "killed" in options else status)


def unpack(name, directory):
    subprocess.run(["tar", "-xf", FIXTURES / f"{name}.tar.xz", "-C", directory], check=True)


def write(first, second):
    histories = {"both-stopped": [first, second]}
    for option in ("stopped", "killed", "stateless"):
        histories |= {f"fdf0251-{option}": [first], f"72b0c910-{option}": [second]}
    for name, pythons in histories.items():
        with tempfile.TemporaryDirectory() as directory, (FIXTURES / f"{name}.tar.xz").open("xb") as archive:
            for batch, python in enumerate(pythons, 1):
                with mock.patch("sys.executable", python):
                    run(build_clock(Path(directory)), directory, batch, name.split("-")[1])
            # An unpacked file would be a new one. The log has its content.
            neutral = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--exclude=in/*"]
            subprocess.run(["tar", "-cJ", *neutral, "in", "pond", "out"], cwd=directory, stdout=archive, check=True)


if __name__ == "__main__":
    write(*sys.argv[1:])
