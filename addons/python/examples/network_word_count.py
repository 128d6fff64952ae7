"""Counts the words that a TCP server sends in each second. Start `nc -lk 9999`, then this with `localhost:9999`."""

import sys

import millpond as mp

app = mp.StreamingContext("network-word-count", directory="network-word-count.pond", batch_interval=1)
lines = app.source("lines", mp.SocketSource(sys.argv[1]))
counts = lines.flat_map(lambda line: line.split(" ")).map(lambda word: (word, 1)).reduce_by_key(lambda a, b: a + b)
counts.print()
app.run()
