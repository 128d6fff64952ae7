"""The Python names, command lines, console routes and metrics of each release still work. The lists are in `tests/released`."""

import re
import subprocess

import command_line
import console
import millpond as mp
import pytest
import python_api
from conftest import BUILT, until
from lists import released
from test_connectors import create

ADVICE = "These were released, and no longer work. Keep them next to what replaces them"


def test_the_names_and_signatures_of_python_still_work():
    assert [line for line in released("python", python_api.offered()) if not python_api.holds(line)] == [], ADVICE


@pytest.mark.parametrize(
    "new, is_accepted",
    [
        (lambda a, b=1, added=0, *, more=0, c=2, **rest: 0, True),
        (lambda a=0, b=1, c=2: 0, True),
        (lambda renamed, b=1, *, c=2: 0, False),
        (lambda a, b=1, *, renamed=2: 0, False),
        (lambda a, inserted=0, b=1, *, c=2: 0, False),
        (lambda a, *, b=1, c=2: 0, False),
        (lambda a, /, b=1, *, c=2: 0, False),
        (lambda a, b=9, *, c=2: 0, False),
        (lambda a, b, *, c=2: 0, False),
        (lambda a, b=1, *, c=2, required: 0, False),
    ],
)
def test_a_signature_may_only_grow(new, is_accepted):
    assert python_api.accepts_calls_of(lambda a, b=1, *, c=2: 0, new) == is_accepted


def test_the_commands_and_flags_of_millpond_still_work():
    assert command_line.broken(BUILT / "millpond") == [], ADVICE


@pytest.mark.parametrize(
    "line",
    [
        "gone",
        "inspect --gone",
        "inspect --json <VALUE>",
        "demo --kills",
        "demo --kills <KILLS> [default: 11]",
        "savepoint <DIRECTORY>",
        "savepoint <TARGET> <DIRECTORY>",
        "verify <DIRECTORY> [GONE]",
    ],
)
def test_a_command_line_that_does_not_work_is_found(line):
    assert not command_line.works(BUILT / "millpond", f"millpond {line}")


def test_the_flags_of_millpond_kafka_still_work():
    usage = subprocess.run([BUILT / "millpond-kafka", "--help"], capture_output=True, text=True).stderr
    for flag in released("millpond-kafka", re.findall(r"--[\w-]+", usage)):
        subprocess.run([BUILT / "millpond-kafka", flag], stdin=subprocess.DEVNULL, check=True)


@pytest.mark.parametrize("kind", ["application", "cluster"])
def test_the_routes_and_metrics_of_the_console_still_work(kind, brokers, tmp_path):
    create(brokers, f"{kind}-in", f"{kind}-out", partitions=1)
    cluster, channel = None, mp.Channel()
    if kind == "cluster":
        cluster = mp.Cluster(brokers, checkpoints=str(tmp_path / "checkpoints"), tasks=1, only=range(1))
        channel = mp.Channel(through=mp.KafkaTopic(brokers, "cluster-in"))
    # A cluster notes the address of its console only in a directory that exists.
    (tmp_path / "pond").mkdir()
    app = mp.StreamingContext(kind, directory=tmp_path / "pond", cluster=cluster, console="127.0.0.1:0")
    events = app.source("in", channel).event_time("time", lambda pair: pair[1], out_of_orderness=0, idle_after=None)
    events.shuffle("by-key").tumbling(1).count("counts").sink("out", mp.KafkaSink(brokers, f"{kind}-out"))
    with app.start():
        address = (tmp_path / "pond/console").read_text()
        channel.push_blocking(("key", 1000))
        # Other series exist from the start.
        for name in ("millpond_watermark_timestamp_seconds", "millpond_watermark_waits_for_partition"):
            until(f"a series of {name}", lambda name=name: f"\n{name}{{" in console.get(address, "/metrics")[2])
        routes = released(f"routes-{kind}", console.routes(address))
        assert console.missing(routes, [" ".join(console.route(address, line.split()[0])) for line in routes]) == [], ADVICE
        metrics = list(console.metrics(address))
        assert console.missing(released(f"metrics-{kind}", metrics), metrics) == [], ADVICE
