"""Scores each payment over HTTP, adds the score to its card, and charges the new sum. Usage: PORT ID DIRECTORY [BROKERS]."""

import asyncio
import sys
from typing import Any

import millpond as mp

port, name, directory, *brokers = sys.argv[1:]


async def ask(path: str) -> int:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(f"GET /{path} HTTP/1.0\r\n\r\n".encode())
        return int((await reader.read()).partition(b"\r\n\r\n")[2])
    finally:
        writer.close()


def add(card: int, scored: Any, state: mp.State[int]) -> tuple[int, tuple[Any, ...]]:
    state.update((state.get() or 0) + scored[1])
    return card, (*scored, state.get())


def sink(output: str) -> mp.KafkaSink | mp.FileSink:
    return mp.KafkaSink(brokers[0], f"{name}-{output}", format="json") if brokers else mp.FileSink(output, format="json")


cluster = mp.Cluster(brokers[0], checkpoints="store", tasks=1, only=range(1)) if brokers else None
app = mp.StreamingContext(name, directory=directory, batch_interval=0.05, checkpoint_interval=2, cluster=cluster, partitions=2)
payments = app.source(
    "in", mp.KafkaSource(brokers[0], f"{name}-in") if brokers else mp.FileSource("in", existing_files=True), int
)
scored = payments.map_async("risk", lambda payment: f"risk/{payment}", ask, mp.Calls(in_flight=4))
sums = scored.key_by(lambda scored: scored[0] % 3).map_with_state("cards", add)
sums.sink("sums", sink("sums"))
charges = sums.call_after_commit("charge", lambda call: ask(f"charge/{call.id}/{call.request[0]}/{call.request[2]}"))
charges.map(lambda outcome: (outcome[0].id, outcome[1])).sink("charges", sink("charges"))
app.run(lambda _: print("ready", flush=True))
