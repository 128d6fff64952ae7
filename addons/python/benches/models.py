"""Measures models in a pipeline beside the bare libraries, alternately and on one thread. `make bench ONLY=python ARGS=models` runs it.

usage: models.py [--rounds N] [--batches N]

Both sides begin with records in memory, and must have as many results. A pipeline's time includes its start and its last checkpoint.
"""

# mypy: disable-error-code="import-not-found, import-untyped"

import argparse
import runpy
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any

import millpond as mp
import pandas as pd
from river import compose, datasets, linear_model, preprocessing
from threadpoolctl import threadpool_limits

EXAMPLE = runpy.run_path(str(Path(__file__).resolve().parents[1] / "examples/payment_scores.py"))
PAYMENTS_PER_BATCH = 65_536
SITES_PER_BATCH = 20_000
KEYS = 100

# The seconds of a run, and the number of its results.
Run = tuple[float, int]


def bare(work: Callable[[], int]) -> Run:
    began, results = time.perf_counter(), work()
    return time.perf_counter() - began, results


def in_pipeline(queue: Any, operator: Callable[[Any], Any]) -> Run:
    with tempfile.TemporaryDirectory() as name:
        place = Path(name)
        app = mp.StreamingContext(
            "models", directory=place / "pond", batch_interval=0.05, checkpoint_interval=1, threads=1, graceful_stop_timeout=600
        )
        operator(app.source("records", queue)).count().sink("out", mp.FileSink(place / "out"))
        began = time.perf_counter()
        with app.start() as running:
            while queue.waiting():
                running.await_termination(0.01)
        return time.perf_counter() - began, sum(int(file.read_text()) for file in place.glob("out/batch-*/*"))


def scikit_learn(batches: int) -> tuple[Run, Run]:
    """The gallery's model and function. The bare side gets the very frames that the function has got."""
    file, queue, chunks = EXAMPLE["train"](0), mp.Queue(), []
    model, deploy = EXAMPLE["load"](file), mp.Deploy("fraud", file, load=EXAMPLE["load"])
    for seed in range(batches):
        queue.push_rows(EXAMPLE["invent"](PAYMENTS_PER_BATCH, seed), EXAMPLE["Payment"])

    def score(model: Any, payments: pd.DataFrame) -> Any:
        chunks.append(payments)
        return EXAMPLE["score"](model, payments)

    ours = in_pipeline(queue, lambda payments: payments.map_batches(score, EXAMPLE["Score"], model=deploy))
    return ours, bare(lambda: sum(len(model.predict_proba(chunk)) for chunk in chunks))


def river(batches: int) -> tuple[Run, Run]:
    """A scaler and a logistic regression for each key, which predict and then learn. The results are their mistakes."""
    sites, queue = list(datasets.Phishing()), mp.Queue()
    pairs = [(number % KEYS, sites[number % len(sites)]) for number in range(SITES_PER_BATCH)]
    for _ in range(batches):
        queue.push(pairs)

    def new() -> Any:
        return preprocessing.StandardScaler() | linear_model.LogisticRegression()

    def is_mistaken(model: Any, site: Any) -> bool:
        predicted = model.predict_one(site[0])
        model.learn_one(*site)
        return bool(predicted != site[1])

    def learn(key: int, site: Any, state: Any) -> int | None:
        model = state.get() if state.exists() else new()
        result = key if is_mistaken(model, site) else None
        state.update(model)
        return result

    mp.pickled(compose.Pipeline)
    models: dict[int, Any] = defaultdict(new)
    ours = in_pipeline(queue, lambda records: records.map_with_state("models", learn))
    return ours, bare(lambda: sum(is_mistaken(models[key], site) for key, site in pairs * batches))


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--batches", type=int, default=8)
    options = parser.parse_args()
    threadpool_limits(1)
    for workload, size, goal in (scikit_learn, PAYMENTS_PER_BATCH, 0.7), (river, SITES_PER_BATCH, 0.5):
        ratios, records = [], size * options.batches
        for _ in range(options.rounds):
            (ours, found), (theirs, expected) = workload(options.batches)
            assert found == expected
            ratios.append(theirs / ours)
            print(f"{workload.__name__}, records/s: bare {records / theirs:,.0f}, Millpond {records / ours:,.0f}", flush=True)
        print(f"{workload.__name__}: median ratio {statistics.median(ratios):.2f}, goal {goal}", flush=True)
