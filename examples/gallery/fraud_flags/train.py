"""Trains the model on invented payments. model.txt has 10 trees.

usage: scripts/python examples/gallery/fraud_flags/train.py TREES FILE
"""

import sys

import lightgbm
import numpy as np

random = np.random.default_rng(1)
is_fraud = random.random(20_000) < 0.1
either = lambda fraud, honest: np.where(is_fraud, fraud, honest)
features = {
    "times_the_average": random.lognormal(either(0.7, 0), either(1.5, 0.7)),
    "seconds_since_previous": random.lognormal(either(1.5, 5.5), either(3, 1.6)),
    "is_other_country": random.binomial(1, either(0.4, 0.03)),
    "payments_in_last_minute": random.binomial(5, either(0.3, 0.08)),
}
rows = np.column_stack(list(features.values()))
# The first payment of a card.
rows[random.random(len(rows)) < 0.1] = [np.nan, np.nan, np.nan, 0]
data = lightgbm.Dataset(rows, is_fraud.astype(float), feature_name=list(features))
parameters = dict(objective="binary", num_leaves=6, learning_rate=0.4, verbose=-1)
lightgbm.train(parameters, data, int(sys.argv[1])).save_model(sys.argv[2])
