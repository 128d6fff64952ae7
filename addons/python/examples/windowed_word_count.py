"""Counts the words of the last 30 seconds, every 2 seconds. Start `nc -lk 9999`, then this with `localhost:9999`."""

import sys

import millpond as mp

app = mp.StreamingContext("windowed-word-count", directory="windowed-word-count.pond", batch_interval=1)
lines = app.source("lines", mp.SocketSource(sys.argv[1]))
pairs = lines.flat_map(lambda line: line.split(" ")).map(lambda word: (word, 1))
windowed = pairs.reduce_by_key_and_window("window", lambda x, y: x + y, 30, 2, inverse=lambda x, y: x - y)
windowed.print()
app.run()
