"""A pipeline with a console, in one of several shapes. Its input is lines of `MILLISECOND TEXT`."""

import sys
import time
from pathlib import Path

import millpond as mp


def clean(line: str) -> str:
    return line.strip()


def is_valid(line: str) -> bool:
    return line != ""


def lookup_customer(line: str) -> str:
    text = line.partition(" ")[2]
    if text == "bad":
        raise ValueError("no such customer" + " at all" * 200 * (shape == "long"))
    time.sleep({"slow": 1.2, "hang": 3600}.get(text, 0))
    return text


def timed(name: str) -> mp.EventStream[str]:
    lines = app.source(name, mp.FileSource(name))
    return lines.event_time(f"{name}-time", lambda line: int(line.split()[0]), out_of_orderness=0, idle_after=None)


shape, port, *token = sys.argv[1:]
name = "shop" + "x" * 90 * (shape == "long")
app = mp.StreamingContext(
    name, directory=f"{port}.pond", batch_interval=0.3, console=f"127.0.0.1:{port}", console_token=next(iter(token), None)
)
if shape == "windows":
    both = timed("orders").union(timed("refunds")).map(lambda _: ("all", 1))
    both.tumbling(1).reduce("per-second", mp.sum).into_stream().map(str).sink("out", mp.FileSink("out"))
elif shape == "long":
    lines = app.source("orders" + "y" * 90, mp.FileSource("orders")).map(lookup_customer)
    for _ in range(22):
        lines = lines.map(clean)
    lines.sink("out", mp.FileSink("out"))
elif shape == "mistyped":
    app.source("orders", mp.FileSource("orders")).sink("out", mp.KafkaSink(Path("brokers").read_text(), "out"))
else:
    customers = timed("orders").map(clean).filter(is_valid).map(lookup_customer)
    customers.into_stream().sink("out", mp.FileSink(f"out-{port}"))
    if shape == "letters":
        app.dead_letters(10).map(lambda letter: letter.origin).sink("dead", mp.FileSink("dead"))
app.run()
