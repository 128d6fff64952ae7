"""Counts all words that a TCP server has ever sent. Start `nc -lk 9999`, then this with `localhost:9999`."""

import sys

import millpond as mp

INITIAL = {"hello": 1, "world": 1}


def update(new_values: list[int], last_sum: int | None) -> int:
    return sum(new_values) + (last_sum or 0)


app = mp.StreamingContext("stateful-word-count", directory="stateful-word-count.pond", batch_interval=1)
lines = app.source("lines", mp.SocketSource(sys.argv[1]))
pairs = lines.flat_map(lambda line: line.split(" ")).map(lambda word: (word, 1))
running_counts = pairs.update_state_by_key("counts", update).initial_state(INITIAL)
running_counts.print()
app.run()
