"""Writes tests/expected/graphs.json with networkx: scripts/python addons/graph/reference/graphs.py

With the argument `streams`, it prints the input instead: for each graph, its batches of edges.
With `random SEED`, it prints a random stream and its results.
"""

import json
import pathlib
import random
import sys

import networkx as nx

# In batches.
LENGTH, SLIDE = 6, 2


def streams():
    found = {}
    for make in (nx.karate_club_graph, nx.les_miserables_graph, nx.florentine_families_graph):
        edges = list(nx.convert_node_labels_to_integers(make()).edges)
        found[make.__name__] = [edges[batch::LENGTH] for batch in range(LENGTH)] + [[]] * SLIDE
    return found


def components(edges):
    return sorted(sorted(component) for component in nx.connected_components(nx.Graph(edges)))


def slide(batches):
    edges = sum(batches[-LENGTH:], [])
    directed = nx.MultiDiGraph(edges)
    ranks = nx.pagerank(directed, alpha=0.85, tol=1e-14, max_iter=1000)
    distances = nx.shortest_path_length(directed, 0, weight=lambda a, b, _: (a + b) % 5) if 0 in directed else {}
    return {
        "growing": [component for component in components(sum(batches, [])) if len(component) > 1],
        "components": components(edges),
        "triangles": sorted(nx.triangles(nx.Graph(edges)).items()),
        "ranks": sorted((vertex, round(rank * len(ranks), 12)) for vertex, rank in ranks.items()),
        "distances": sorted(distances.items()),
    }


def slides(batches):
    return [slide(batches[:end]) for end in range(SLIDE, len(batches) + 1, SLIDE)]


def random_stream(seed):
    """Alternates between dense and sparse phases, which have loops, repeated edges, sinks and empty windows."""
    generator, batches = random.Random(seed), []
    for vertices, most in [(60, 8), (6, 6), (1, 0), (25, 30), (200, 30), (12, 2)]:
        for _ in range(20):
            batches.append([generator.choices(range(vertices), k=2) for _ in range(generator.randint(0, most))])
    return batches


if sys.argv[1:] == ["streams"]:
    print(json.dumps(streams()))
elif sys.argv[1:2] == ["random"]:
    stream = random_stream(int(sys.argv[2]))
    print(json.dumps([stream, slides(stream)]))
else:
    expected = json.dumps({name: slides(batches) for name, batches in streams().items()}, separators=(",", ":"))
    (pathlib.Path(__file__).parent.parent / "tests/expected/graphs.json").write_text(expected + "\n")
