"""The gallery's scoring service is killed while its model is replaced. For a long run, set `KILLS=30`, and perhaps `SEED`."""

import json
import os
import pickle
import random
import re
import runpy
import signal
import time

import pandas as pd
import pytest
from conftest import PACKAGE, lines_in, put
from threadpoolctl import threadpool_limits

PROGRAM = PACKAGE / "examples/payment_scores.py"
KILLS = int(os.environ.get("KILLS", 3))
REPLACEMENTS = 10


@pytest.fixture
def example():
    names = runpy.run_path(str(PROGRAM))
    with threadpool_limits(1):
        yield names


@pytest.mark.timeout(300 + 30 * KILLS)
def test_each_payment_has_one_score_which_is_that_of_the_version_in_its_row(example, start, tmp_path):
    dice, files, frames, lives = random.Random(os.environ.get("SEED", "1")), [], [], []

    def pay():
        frames.append(example["invent"](200, len(frames)))
        put(tmp_path / "payments", f"{len(frames)}.json", frames[-1].to_json(orient="records", lines=True))

    def retrain():
        files.append(example["train"](len(files), 300))
        example["publish"](tmp_path / "model.pickle", files[-1])

    def versions():
        return list(dict.fromkeys(re.findall(r"^deployed (\w{16})", "".join(life.said() for life in lives), re.MULTILINE)))

    def score_with_the_newest_model():
        lives[-1].until("the deployment", lambda: len(versions()) == len(files))
        pay()
        lives[-1].until("the scores", lambda: len(lines_in(tmp_path / "scores")) >= sum(map(len, frames)))

    retrain()
    pay()
    for kill in range(1, KILLS + 1):
        lives.append(start(PROGRAM, OMP_NUM_THREADS="1"))
        lives[-1].says("deployed")
        while len(files) <= REPLACEMENTS * kill // KILLS:
            score_with_the_newest_model()
            retrain()
        # The kill comes before, during or after the replacement and the batch.
        for _ in range(dice.randint(1, 8)):
            pay()
            time.sleep(dice.random() / 10)
        assert lives[-1].end(signal.SIGKILL) == -signal.SIGKILL, lives[-1].said()
    lives.append(start(PROGRAM, OMP_NUM_THREADS="1"))
    score_with_the_newest_model()
    example["publish"](tmp_path / "model.pickle", files[0][:1000])
    lives[-1].says("is refused")
    score_with_the_newest_model()
    assert lives[-1].end() == 0, lives[-1].said()

    payments, scores = pd.concat(frames), pd.DataFrame(map(json.loads, lines_in(tmp_path / "scores")))
    assert sorted(scores.id) == sorted(payments.id)
    numbers = scores.version.map(versions().index)
    assert numbers.is_monotonic_increasing and numbers.nunique() == REPLACEMENTS + 1
    for number, rows in scores.merge(payments).groupby(numbers):
        assert rows.risk.tolist() == pickle.loads(files[number]).predict_proba(rows[payments.columns])[:, 1].tolist()
