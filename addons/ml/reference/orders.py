"""Prints public data sets in several orders as JSON, with River's error on held-out rows after each order. A test runs this.

The error is 1 - AUC, the mean absolute error, or the mean distance to the nearest center. The last value of a row is its label.
"""

# mypy: disable-error-code="import-not-found, import-untyped"

import json
from typing import Any

import numpy as np
from river import cluster, datasets, linear_model, preprocessing
from sklearn.datasets import load_breast_cancer, load_diabetes, load_iris, load_wine
from sklearn.metrics import roc_auc_score


def features(row: Any) -> dict[int, float]:
    return dict(enumerate(row[:-1].tolist()))


def logistic(rows: Any, held: Any) -> Any:
    model = preprocessing.StandardScaler() | linear_model.LogisticRegression()
    for row in rows:
        model.learn_one(features(row), bool(row[-1]))
    return 1 - roc_auc_score(held[:, -1], [model.predict_proba_one(features(row))[True] for row in held])


def linear(rows: Any, held: Any) -> Any:
    model = preprocessing.StandardScaler() | linear_model.LinearRegression()
    for row in rows:
        model.learn_one(features(row), float(row[-1]))
    return np.mean([abs(model.predict_one(features(row)) - row[-1]) for row in held])


def kmeans(rows: Any, held: Any) -> Any:
    errors = []
    for seed in range(5):
        model = cluster.KMeans(3, seed=seed)
        for row in rows:
            model.learn_one(features(row))
        centers = np.array([[center[at] for at in features(rows[0])] for center in model.centers.values()])
        errors.append(np.linalg.norm(held[:, None, :-1] - centers, axis=2).min(axis=1).mean())
    return np.mean(errors)


def of_river(data: Any) -> Any:
    return np.array([[*x.values(), y] for x, y in data.take(10_000)], float)


def standardized(x: Any, y: Any) -> Any:
    return np.c_[(x - x.mean(axis=0)) / x.std(axis=0), y]


for name, task, table in [
    ("Phishing", logistic, of_river(datasets.Phishing())),
    ("Shuttle", logistic, of_river(datasets.Shuttle())),
    ("breast cancer", logistic, np.column_stack(load_breast_cancer(return_X_y=True))),
    ("approval", linear, of_river(datasets.TrumpApproval())),
    ("diabetes", linear, np.column_stack(load_diabetes(return_X_y=True, scaled=False))),
    ("chicks", linear, of_river(datasets.ChickWeights())),
    ("iris", kmeans, standardized(*load_iris(return_X_y=True))),
    ("wine", kmeans, standardized(*load_wine(return_X_y=True))),
]:
    held, rows = table[::5], np.random.default_rng(0).permutation(np.delete(table, np.s_[::5], axis=0))
    for order, key in ("shuffled", np.arange(len(rows))), ("sorted", rows[:, 0]), ("split by label", rows[:, -1]):
        ordered = rows[key.argsort(kind="stable")]
        found = {"rows": ordered.tolist(), "held": held.tolist(), "river": task(ordered, held)}
        print(json.dumps({"name": name, "task": task.__name__, "order": order, **found}))
