"""A process is killed while it divides the state of two old tasks among three new ones."""

import json
import os
import shutil
import signal
from contextlib import contextmanager

import pytest
from clusters import Site
from conftest import until
from test_connectors import produce

KEYS = [f"key{number:02}" for number in range(48)]
PARTITIONS = 3

PROGRAM = """
import json, sys
from datetime import timedelta
import millpond as mp
brokers, name, disk = sys.argv[1:]
tasks, only = {"old": (2, range(2)), "survivor": (3, range(1)), "victim": (3, range(1, 3))}[disk]
cluster = mp.Cluster(brokers, checkpoints=f"store{tasks}", tasks=tasks, only=only, handover_timeout=100)
app = mp.StreamingContext(
    f"{name}-by{tasks}", directory=disk, batch_interval=0.2, partitions=1, graceful_stop_timeout=100, cluster=cluster
)
if disk != "old":
    app.rescale_from(f"{name}-by2", mp.Cluster(brokers, checkpoints="store2", tasks=2))
def write(stream, sink):
    stream.map(lambda record: (sink, json.dumps(record))).sink(sink, mp.KafkaSink(brokers, f"{name}-out"))
records = app.source("in", mp.KafkaSource(brokers, f"{name}-in")).map(json.loads)
write(records.map(lambda record: record["key"]).running_count("by-key"), "counts")
events = records.event_time("time", lambda record: record["ms"], out_of_orderness=0, idle_after=None, at_most_ahead=timedelta.max)
amounts = events.map(lambda record: (record["key"], record["amount"])).shuffle("amounts")
sums = amounts.tumbling(10).reduce("by-window", lambda a, b: a + b)
write(sums.map(lambda pair: (pair[0][0], pair[0][1].start_ms // 1000, pair[1])), "sums")
app.run()
"""


def send(site, second, amount):
    """Sends one record for each key, with the amount times the key's number. Each partition gets some."""
    records = [json.dumps({"key": key, "ms": 1000 * second, "amount": amount * number}) for number, key in enumerate(KEYS, 1)]
    for partition in range(PARTITIONS):
        produce(site.brokers, site.input, records[partition::PARTITIONS], partition=partition)


@contextmanager
def stalled(store, task_id, aside):
    """Replaces the files of a task's checkpoints with FIFOs. They have no writer, so whoever opens one waits for ever."""
    runs = {file.name.split(".")[0] for file in store.rglob("*.checkpoint") if task_id.encode() in file.read_bytes()}
    files = [file for run in runs for file in store.rglob(f"{run}.*") if file.suffix != ".checkpoint"]
    assert files
    aside.mkdir()
    for file in files:
        file.rename(aside / file.name)
        os.mkfifo(file)
    yield
    for file in files:
        (aside / file.name).replace(file)


@pytest.mark.parametrize("disk", ["kept", "lost"])
def test_counts_and_windows_are_exact_after_a_kill_while_the_state_is_divided(brokers, start, tmp_path, disk):
    site, file = Site(brokers, tmp_path, PARTITIONS), tmp_path / "rescaled.py"
    file.write_text(PROGRAM)

    def run(role):
        return start(file, brokers, site.name, role)

    def await_results(program, sink, per_key):
        program.until(f"{per_key} {sink} of each key", lambda: len(site.read(sink)) >= per_key * len(KEYS))

    # The old application closes one window, and leaves the next one open.
    old = run("old")
    send(site, second=1, amount=1)
    await_results(old, "counts", 1)
    send(site, second=11, amount=10)
    await_results(old, "counts", 2)
    await_results(old, "sums", 1)
    assert old.end() == 0, old.said()

    # Task 0 seals the old tasks, which it would refuse with FIFOs. It shuffles records to the tasks that have no state yet.
    survivor = run("survivor")
    send(site, second=12, amount=100)
    survivor.until("a count of the new application", lambda: len(site.read("counts")) > 2 * len(KEYS))

    # New task 1 copies its keys from old task 0, and then gets stuck in the fetch of old task 1.
    with stalled(tmp_path / "store2", f"{site.name}-by2-1", tmp_path / "aside"):
        victim, task = run("victim"), tmp_path / "victim/task-1"
        fetch = task / "transfer/1/files"
        victim.until("the fetch of the second old task", fetch.is_dir)
        assert victim.end(signal.SIGKILL) == -signal.SIGKILL, victim.said()
    assert fetch.is_dir()
    assert os.listdir(task / "checkpoints/manifests") == []
    if disk == "lost":
        shutil.rmtree(tmp_path / "victim")

    successor = run("victim")
    await_results(successor, "counts", 3)
    send(site, second=13, amount=1000)
    await_results(successor, "counts", 4)
    send(site, second=21, amount=10000)
    await_results(successor, "counts", 5)
    await_results(successor, "sums", 2)
    for program in survivor, successor:
        assert program.end() == 0, program.said()
    assert not fetch.parent.exists()

    # The output has one partition, so any duplicate precedes this record.
    produce(brokers, site.output, ["true"], key="end")
    until("the end of the output", lambda: site.read("end"))
    counts, sums = (sorted(site.read(sink), key=lambda record: record[0]) for sink in ("counts", "sums"))
    assert counts == [[key, count] for key in KEYS for count in range(1, 6)]
    assert sums == [[key, second, total * number] for number, key in enumerate(KEYS, 1) for second, total in [(0, 1), (10, 1110)]]
