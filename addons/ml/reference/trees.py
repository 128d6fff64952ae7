"""Trains LightGBM and XGBoost, and prints a line of JSON for each model, with its file, rows and results. A test runs this.

Numbers are printed as their bits.
"""

import json
import re
import sys

# Both libraries would import it, which takes seconds.
sys.modules["sklearn"] = None

import lightgbm
import numpy as np
import xgboost

import packaged

random = np.random.default_rng(1)
cancer = np.array(packaged.numbers("sklearn/datasets/data/breast_cancer.csv", 1))
x = cancer[:, [0, 1, 4, 7, 21, 27]]
x = x - np.median(x, axis=0)
# Two columns become categories, and one of them needs several words of bits.
for column, count in (0, 70), (1, 3):
    x[:, column] = random.permutation(count)[x[:, column].argsort().argsort() * count // len(x)]
x[random.random(x.shape) < 0.1] = 0
# The last two columns are never missing in training.
x[:, :4][random.random((len(x), 4)) < 0.1] = np.nan
binary, amount, classes = cancer[:, 30], cancer[:, 20], cancer[:, 23].argsort().argsort() * 3 // len(x)


def rows_for(splits, is_complete):
    """Returns rows of the data set, and rows with a value at or next to each threshold, or with an unusual value."""
    unusual = [np.nan, 0.0, -0.0, 1e-36, -1e-36, -0.5, -1, 0.5, 2.9, 500, 2.0**32, 1e30, -1e30]
    values = [(feature, value) for feature in range(6) for value in unusual]
    for feature, threshold in splits if is_complete else []:
        for t in (np.float64(threshold), np.float32(threshold)) if abs(threshold) < 1e30 else ():
            values += [(feature, value) for value in (t, np.nextafter(t, -np.inf), np.nextafter(t, np.inf))]
    rows = x[random.integers(len(x), size=len(values) * (3 if is_complete else 1))]
    for row, (feature, value) in zip(rows, values * 3):
        row[feature] = value
    return np.vstack([x, rows]) if is_complete else rows


def report(name, file, rows, **results):
    bits = {key: np.array(value, np.float64).reshape(len(rows), -1).view(np.uint64).tolist() for key, value in dict(rows=rows, **results).items()}
    print(json.dumps(dict(name=name, file=file, **bits)))


def with_lightgbm(y, is_complete=False, **parameters):
    data = lightgbm.Dataset(x, y, categorical_feature=[0, 1])
    model = lightgbm.train(dict(num_leaves=8, min_data_per_group=2, cat_smooth=1, verbose=-1, **parameters), data, 12 if is_complete else 3)
    file = model.model_to_string()
    words = lambda key: " ".join(re.findall(f"^{key}=(.*)", file, re.M)).split()
    assert not is_complete or words("cat_threshold")
    rows = rows_for(zip(map(int, words("split_feature")), map(float, words("threshold"))), is_complete)
    report(f"LightGBM {parameters}", file, rows, leaves=model.predict(rows, pred_leaf=True), sums=model.predict(rows, raw_score=True), scores=model.predict(rows))


def with_xgboost(y, is_complete=False, types="ccqqqq", **parameters):
    matrix = lambda *data: xgboost.DMatrix(*data, feature_types=list(types), enable_categorical=True)
    model = xgboost.train(dict(max_depth=3, **parameters), matrix(x, y), 12 if is_complete else 3)
    file = model.save_raw("json").decode()
    trees = json.loads(file)["learner"]["gradient_booster"].get("model", {}).get("trees", [])
    assert not is_complete or any(tree["categories"] for tree in trees)
    nodes = [node for tree in trees for node in zip(tree["split_indices"], tree["split_conditions"], tree["left_children"])]
    rows = rows_for([(feature, threshold) for feature, threshold, left in nodes if left > 0], is_complete)
    predict = lambda **kind: model.predict(matrix(rows), **kind)
    report(f"XGBoost {parameters}", file, rows, leaves=predict(pred_leaf=True), sums=predict(output_margin=True), scores=predict())


with_lightgbm(binary, True, objective="binary", sigmoid=0.7)
with_lightgbm(amount, True, zero_as_missing=True)
with_lightgbm(amount, use_missing=False, reg_sqrt=True)
with_lightgbm(amount, min_gain_to_split=1e9)
with_lightgbm(amount, boosting="dart", drop_rate=0.9, skip_drop=0)
with_lightgbm(binary, objective="cross_entropy", boosting="rf", bagging_freq=1, bagging_fraction=0.7)
for objective in "multiclass", "multiclassova":
    with_lightgbm(classes, objective=objective, num_class=3)
for objective in "regression_l1", "huber", "fair", "quantile", "mape", "poisson", "gamma", "tweedie":
    with_lightgbm(amount, objective=objective)

with_xgboost(binary, True, objective="binary:logistic")
with_xgboost(amount, True)
with_xgboost(amount, types="qqqqqq", tree_method="exact", gamma=200)
with_xgboost(np.c_[amount, binary], num_parallel_tree=2, subsample=0.7)
with_xgboost(np.minimum(classes, binary + 1), objective="multi:softprob", num_class=3)
with_xgboost(amount, objective="reg:quantileerror", quantile_alpha=0.9)
with_xgboost(binary, objective="binary:logistic", base_score=1e-8)
for objective in "binary:logitraw", "reg:logistic", "rank:pairwise", "rank:ndcg", "rank:map":
    with_xgboost(binary, objective=objective)
for objective in "reg:squaredlogerror", "reg:pseudohubererror", "reg:absoluteerror", "count:poisson", "reg:gamma", "reg:tweedie":
    with_xgboost(amount, objective=objective)

# These must be refused.
with_lightgbm(amount, linear_tree=True)
with_lightgbm(binary, objective="cross_entropy_lambda")
with_xgboost(np.c_[amount, binary], types="qqqqqq", multi_strategy="multi_output_tree")
