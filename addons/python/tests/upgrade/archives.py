"""Writes the missing fixtures of some sets with the package that Python finds.

usage: python -m upgrade.archives TEST_SERVER FOLDER_OF_A_SET...

A pipeline has the archives `PIPELINE-BACKEND-ENDING.tar.xz`, and `PIPELINE.json.xz` with the results of their writer.
"""

import json
import lzma
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from upgrade import mirrors, upserts
from upgrade.pipelines import PIPELINES
from upgrade.process import LAST_BATCH, LIMIT_SECONDS, time_ms
from upgrade.shuffles import broker_in

HERE = Path(__file__).resolve().parent
FIXTURES = HERE / "fixtures"
ENDINGS = {"killed": -signal.SIGKILL, "stopped": 0}
"""Each with its exit status."""
WITH_EDITION = "-edition"
"""Ends the name of a set whose writer had edition 2, a setting of d796706b that chose other defaults."""
PLACES = ("directory", "store")
YEAR_NS = 365 * 86_400 * 10**9


def build_clock(directory, shift_ns=0):
    """Returns a library that shifts the clock of a process by its variable `shift_ns`."""
    library, clock = directory / "clock.so", HERE.parents[3] / "testing/chaos/preload/clock.c"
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


def write_service(place: str, ending: str, clock: Path, directory: Path) -> None:
    run_module(clock, directory, ["upgrade.service", place, "stopped", "a"], 0)
    run_module(clock, directory, ["upgrade.service", place, ending, "b", "c"], ENDINGS[ending])
    if place == "store":
        shutil.rmtree(directory / "pond")


def write_upserts(test_server: Path, ending: str, clock: Path, directory: Path) -> None:
    with upserts.database(test_server) as connection:
        upserts.psql(connection, upserts.TABLES)
        run_module(clock, directory, ["upgrade.upserts", connection, "stopped", "1"], 0)
        run_module(clock, directory, ["upgrade.upserts", connection, ending, "2"], ENDINGS[ending])
        (directory / "tables.sql").write_text(upserts.dump(connection))


def write_mirrors(test_server: Path, ending: str, clock: Path, directory: Path) -> None:
    with upserts.database(test_server) as connection:
        upserts.psql(connection, mirrors.TABLES)
        for end, rows in [("stopped", "(1, 1.50), (2, 2)"), (ending, "(3, NULL), (4, 4)")]:
            run_module(clock, directory, ["upgrade.mirrors", connection, end, f"INSERT INTO orders VALUES {rows}"], ENDINGS[end])
        (directory / "tables.sql").write_text(upserts.dump(connection))


def unpack(archive: Path, directory: Path) -> None:
    subprocess.run(["tar", "-xf", archive, "-C", directory], check=True)


def continued(archive: Path, clock: Path, directory: Path) -> list[list[str]]:
    """Continues the archive of a pipeline, and returns the sorted lines of each batch."""
    unpack(archive, directory)
    run(clock, directory, *archive.name.split("-")[:2], "continued")
    batches = (directory.glob(f"out/batch-*{time_ms(batch)}/part-*") for batch in range(1, LAST_BATCH + 1))
    return [sorted(line for part in parts for line in part.read_text("utf-8").splitlines()) for parts in batches]


def write_results(folder: Path, name: str) -> None:
    results = []
    for archive in folder.glob(f"{name}-*.tar.xz"):
        with tempfile.TemporaryDirectory() as directory:
            results.append(continued(archive, build_clock(Path(directory)), Path(directory)))
    assert results[0] == results[1], f"the results of {name} depend on its ending"
    (folder / f"{name}.json.xz").write_bytes(lzma.compress(json.dumps(results[0]).encode()))


def write(test_server: Path, folder: Path) -> None:
    has_edition = folder.name.endswith(WITH_EDITION)
    os.environ["MILLPOND_UPGRADE_EDITION"] = "2" if has_edition else ""
    variants = list(zip(["memory", "rocksdb"] if has_edition else ["rocksdb", "memory"], ENDINGS, strict=True))
    writers = {"-".join([name, *variant]): partial(write_pipeline, name, *variant) for name in PIPELINES for variant in variants}
    writers |= {f"service.{place}.{ending}": partial(write_service, place, ending) for place in PLACES for ending in ENDINGS}
    writers |= {f"upserts.{ending}": partial(write_upserts, test_server, ending) for ending in ENDINGS}
    writers |= {f"mirrors.{ending}": partial(write_mirrors, test_server, ending) for ending in ENDINGS}
    writers |= {"connectors": write_connectors, "shuffles": partial(write_shuffles, test_server)}
    folder.mkdir(parents=True, exist_ok=True)
    for name, writer in writers.items():
        archive = folder / f"{name}.tar.xz"
        if archive.exists():
            continue
        with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryDirectory() as aside:
            # So a new fixture is continued after a long downtime, just as an old one is.
            writer(build_clock(Path(aside), -YEAR_NS), Path(directory))
            neutral = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=2024-01-01T00:00Z"]
            # Every start deletes the open database, and RocksDB describes the machine in it.
            command = ["tar", "-cJf", archive.name, *neutral, "--exclude=pond/live", "-C", directory, "."]
            subprocess.run(command, cwd=aside, check=True)
            shutil.move(Path(aside, archive.name), archive)
        print(f"wrote {archive}")
    # The edition changes no result of these pipelines.
    for name in PIPELINES:
        if not has_edition and not (folder / f"{name}.json.xz").exists():
            write_results(folder, name)


if __name__ == "__main__":
    for folder in sys.argv[2:]:
        write(Path(sys.argv[1]), Path(folder))
