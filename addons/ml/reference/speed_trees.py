"""Measures `Trees` beside LightGBM's own `predict`, alternately and on one thread. `make bench ONLY=ml` runs it.

usage: scripts/python addons/ml/reference/speed_trees.py TEST_PROGRAM

The model has LightGBM's default size, 100 trees of 31 leaves. LightGBM gets all rows in one call, and `Trees` one at a time.
"""

# mypy: disable-error-code="import-not-found, import-untyped"

import math
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import lightgbm
import numpy as np

ROUNDS = 5
random = np.random.default_rng(1)
rows = random.normal(size=(100_000, 20))
labels = np.sin(2 * rows).sum(axis=1) + rows[:, 0] * rows[:, 1] > 0
rows[:, :5][random.random((len(rows), 5)) < 0.1] = np.nan
model = lightgbm.train({"objective": "binary", "verbose": -1}, lightgbm.Dataset(rows[:20_000], labels[:20_000]))
command = [str(Path(sys.argv[1]).resolve()), "--ignored", "--nocapture", "--exact", "speed::speed_trees"]

with tempfile.TemporaryDirectory() as place:
    model.save_model(Path(place, "model.txt"))
    rows.tofile(Path(place, "rows"))
    ratios = []
    for _ in range(ROUNDS):
        began = time.perf_counter()
        scores = model.predict(rows, num_threads=1)
        theirs = len(rows) / (time.perf_counter() - began)
        [(ours, total)] = re.findall(r"(\d+) records/s, sum (\S+)", subprocess.check_output(command, cwd=place, text=True))
        assert math.isclose(float(total), scores.sum())
        ratios.append(int(ours) / theirs)
        print(f"trees, rows/s: LightGBM {theirs:.0f}, Millpond {ours}", flush=True)
    print(f"trees: median ratio {statistics.median(ratios):.2f}, goal 1")
