"""`make bench ONLY=memory`: the peak of resident memory above that of the idle process, for programs that make much of their input."""

import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path
from typing import Any

# The checks of types run without these packages.
mp, kafka = import_module("millpond"), import_module("confluent_kafka")
MEMORY_MIB, ALLOWED = 128, 1.25


async def large_answer(request: str) -> str:
    return request.ljust(50_000)


async def large_outcome(call: Any) -> str:
    return await large_answer(call.request)


CURSORS: dict[str, Any] = {}


class Slow:
    """Commits 10,000 records per second."""

    def read_cursor(self, key: str) -> Any:
        return CURSORS.get(key)

    def commit(self, new: Any) -> bool:
        if CURSORS.get(new.key) != new.previous:
            return False
        time.sleep(len(new.records) / 10_000)
        CURSORS[new.key] = new.cursor
        return True


def count(stream: Any) -> None:
    stream.count().sink("out", mp.FileSink("out"))


def multiply(lines: Any) -> Any:
    return lines.flat_map(lambda line: (line + str(n) for n in range(2000)))


def read_twice(stream: Any) -> None:
    count(stream)
    stream.map(len).reduce(max).sink("longest", mp.FileSink("longest"))


def join(lines: Any) -> None:
    by_digit = lines.key_by(lambda line: line[0])
    count(by_digit.join(by_digit))


def table(sink: Any) -> Callable[[Any], None]:
    return lambda lines: lines.map(lambda line: (line,)).sink("out", sink(Path("out").absolute(), {"line": str}))


# The number of lines, their length, and the program.
SHAPES: dict[str, tuple[int, int, Callable[[Any], None]]] = {
    "flat_map": (2000, 100, lambda lines: count(multiply(lines))),
    "readers": (2000, 100, lambda lines: read_twice(multiply(lines))),
    "grouped": (2000, 100, lambda lines: count(multiply(lines).key_by(lambda line: line[-2:]).group_by_key())),
    "join": (8000, 100, join),
    "answers": (10_000, 32, lambda lines: count(lines.map_async("answers", str, large_answer))),
    "outcomes": (10_000, 32, lambda lines: count(lines.key_by(str).call_after_commit("outcomes", large_outcome))),
    "window": (300_000, 1000, lambda lines: count(lines.window("all", 600, 10))),
    "slide": (300_000, 1000, lambda lines: lines.window("all", 600, 10).sink("out", mp.FileSink("out"))),
    "delta": (300_000, 1000, table(mp.DeltaSink)),
    "parquet": (300_000, 1000, table(mp.ParquetSink)),
    "slow-sink": (250_000, 1000, lambda lines: lines.sink("out", mp.TransactionalSink(Slow))),
    "words": (400_000, 40, lambda lines: count(lines.flat_map(lambda line: line.split("0")).count_by_value())),
    "large": (800, 500_000, count),
    "kafka-zstd": (6000, 100_000, count),
}


def resident_mib(field: str) -> float:
    return int(Path("/proc/self/status").read_text().partition(f"{field}:")[2].split()[0]) / 1024


def measure(shape: str, brokers: str) -> None:
    lines, _, build = SHAPES[shape]

    def start(name: str) -> Any:
        app = mp.StreamingContext(name, directory="pond", memory_bytes=MEMORY_MIB << 20, threads=2, graceful_stop_timeout=300)
        build(app.source("in", mp.KafkaSource(brokers, name) if brokers else mp.FileSource("in")))
        return app.start()

    interpreter = resident_mib("VmRSS")
    os.makedirs("idle/in")
    os.chdir("idle")
    with start("idle") as running:
        running.await_termination(2)
        idle = resident_mib("VmRSS")
    os.chdir("..")
    with start("in") as running:
        while running.progress().records < lines:
            running.await_termination(0.1)
        # One more slide reads the whole window.
        running.await_termination(11 if shape in ("window", "slide") else 0.1)
    peak = resident_mib("VmHWM") - idle
    print(
        f"{shape:12} {peak:4.0f} MiB, {peak / MEMORY_MIB:.2f} of its memory; the idle pipeline takes {idle - interpreter:.0f} MiB"
    )
    sys.exit(peak > ALLOWED * MEMORY_MIB)


def fill_topic(stack: ExitStack, lines: int, length: int) -> str:
    """Starts a broker with records that compress to a twentieth, and returns its address."""
    program = Path(os.environ.get("CARGO_TARGET_DIR", "target")) / "debug/test_server"
    server = stack.enter_context(subprocess.Popen([program, "kafka"], stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    assert server.stdout
    brokers: str = json.loads(server.stdout.readline())["brokers"]
    admin = import_module("confluent_kafka.admin")
    client = admin.AdminClient({"bootstrap.servers": brokers})
    for name in ("idle", "in"):
        client.create_topics([admin.NewTopic(name, 12)])[name].result()
    producer = kafka.Producer({"bootstrap.servers": brokers, "compression.type": "zstd"})
    for number in range(lines):
        producer.produce("in", 10 * random.randbytes(length // 20).hex(), partition=number % 12)
    producer.flush()
    return brokers


def run(shape: str) -> int:
    (lines, length, _), brokers = SHAPES[shape], ""
    random.seed(1)
    with ExitStack() as stack:
        place = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        if shape.startswith("kafka"):
            brokers = fill_topic(stack, lines, length)
        else:
            (place / "in").mkdir()
            with (place / "in/lines").open("w") as file:
                file.writelines(random.randbytes(length // 2).hex() + "\n" for _ in range(lines))
        return subprocess.call([sys.executable, Path(__file__).absolute(), "--measure", shape, brokers], cwd=place)


if sys.argv[1:2] == ["--measure"]:
    measure(*sys.argv[2:])
sys.exit(any([run(shape) for shape in sys.argv[1:] or SHAPES]))
