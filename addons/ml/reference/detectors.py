"""Writes River's results to tests/expected/detectors.json: scripts/python addons/ml/reference/detectors.py"""

import functools
import json
import operator
import pathlib

import packaged
from river import anomaly, drift

SHUTTLE = "river/datasets/shuttle.csv.gz"


def rows(path):
    return [line.split(",") for line in packaged.text(path).splitlines()[1:]]


def shuttle():
    """Returns the records, with each feature scaled to [0, 1], and their labels."""
    *columns, labels = zip(*([float(cell) for cell in row] for row in rows(SHUTTLE)))
    ranges = [(min(column), max(column)) for column in columns]
    scaled = [[(x - low) / (high - low) for x in column] for column, (low, high) in zip(columns, ranges)]
    return [dict(enumerate(record)) for record in zip(*scaled)], labels


def scores(model, records):
    found = []
    for record in records:
        found.append(float(model.score_one(record)))
        model.learn_one(record)
    return found


def alarms(detector, values):
    found = []
    for number, value in enumerate(values):
        detector.update(value)
        if detector.drift_detected:
            found.append(number)
    return found


def print_scores():
    """A test calls this, because the result is too large to keep. Floats are strings, which Rust parses exactly."""
    records, _ = shuttle()
    trees, loda = anomaly.HalfSpaceTrees(n_trees=20, seed=1), anomaly.LODA(seed=1)
    # Python's own sum compensates rounding errors since 3.12, so it would tie the scores to a version.
    loda._project = lambda weights, x: functools.reduce(operator.add, (w * x[i] for i, w in weights.items()))
    result = {"trees": list(map(repr, scores(trees, records[:5000]))), "loda": list(map(repr, scores(loda, records[:2000])))}
    result["splits"] = [(node.feature, repr(node.threshold)) for tree in trees.trees for node in list(tree.iter_bfs())[:255]]
    result["weights"] = [[(feature, repr(weight)) for feature, weight in weights.items()] for weights in loda.projections_]
    print(json.dumps(result))


def write_expected():
    from sklearn.metrics import roc_auc_score

    records, labels = shuttle()

    def mean_auc(model, count):
        return sum(roc_auc_score(labels[:count], scores(model(seed), records[:count])) for seed in range(10)) / 10

    series = []
    for name, column in [("occupancy", 1), ("occupancy", 4), ("apple", 4), ("bitcoin", 1)]:
        path = f"river/drift/datasets/{name}.csv"
        values = [float(row[column]) for row in rows(path)]
        detectors = {
            "adwin": drift.ADWIN(),
            "adwin_tuned": drift.ADWIN(delta=0.05, clock=1),
            "page_hinkley": drift.PageHinkley(),
            "page_hinkley_tuned": drift.PageHinkley(min_instances=10, delta=0.1, threshold=5, alpha=0.99, mode="down"),
        }
        series.append({"path": path, "column": column} | {key: alarms(detector, values) for key, detector in detectors.items()})
    expected = {
        "trees_auc": mean_auc(lambda seed: anomaly.HalfSpaceTrees(seed=seed), len(records)),
        "loda_auc": mean_auc(lambda seed: anomaly.LODA(n_random_cuts=20, seed=seed), 10_000),
        "series": series,
    }
    (pathlib.Path(__file__).parent.parent / "tests/expected/detectors.json").write_text(json.dumps(expected) + "\n")


if __name__ == "__main__":
    write_expected()
