"""Measures graph algorithms alternately with networkx. Takes the release build of the test program, and names of measurements.

Both sides start from a list of edges in memory.
"""

import subprocess
import sys
import time

import networkx as nx


def vertex(x):
    """As `random_edge` in tests/graph/main.rs."""
    for _ in range(2):
        x = (x ^ (x >> 31)) * 0x9E3779B97F4A7C15 % 2**64
    return (x >> 32) % 50_000


EDGES = [(vertex(2 * number), vertex(2 * number + 1)) for number in range(150_000)]
THEIRS = {"components_small": nx.number_connected_components, "triangles": nx.triangles}

for name in sys.argv[2:] or [*THEIRS, "components_large", "components_on_disk"]:
    for _ in range(3):
        ours = subprocess.check_output([sys.argv[1], f"speed_{name}", "--ignored", "--nocapture"], text=True)
        print(*(line for line in ours.splitlines() if "records/s" in line), flush=True)
        if name in THEIRS:
            began = time.perf_counter()
            graph = nx.Graph(EDGES)
            built = time.perf_counter()
            THEIRS[name](graph)
            ended = time.perf_counter()
            print(f"  networkx: {len(EDGES) / (ended - began):.0f} records/s, {len(EDGES) / (ended - built):.0f} on a built graph")
