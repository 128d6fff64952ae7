"""Writes tests/expected/learners.json with Spark, scikit-learn, River and SciPy.

usage: scripts/python --spark addons/ml/reference/learners.py
"""

import json
import pathlib

import numpy as np
from pyspark.mllib.classification import LogisticRegressionWithSGD
from pyspark.mllib.clustering import StreamingKMeans
from pyspark.mllib.regression import LabeledPoint, LinearRegressionWithSGD
from pyspark import SparkConf, SparkContext
from river import linear_model, preprocessing
from scipy import stats
from sklearn.cluster import MiniBatchKMeans
from sklearn.linear_model import SGDClassifier
from sklearn.metrics import roc_auc_score

import packaged

settings = {"spark.ui.enabled": "false", "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1"}
spark = SparkContext("local[1]", conf=SparkConf().setAll(settings.items()))
iris = np.array(packaged.numbers("sklearn/datasets/data/iris.csv", 1))[:, :4]
digits = np.array(packaged.numbers("sklearn/datasets/data/digits.csv.gz", 0))[:, :64]
phishing = np.array(packaged.numbers("river/datasets/phishing.csv.gz", 1))
approval = np.array(packaged.numbers("river/datasets/trump_approval.csv.gz", 1))


def kmeans(configure, third_center, batches):
    """Batch i has every fourth flower from i on. None is an empty batch."""
    learner = configure(StreamingKMeans(3)).setInitialCenters([iris[0] + 0.0123, iris[50] + 0.0456, third_center], [1.0, 2.0, 3.0])
    model = learner.latestModel()
    for batch in batches:
        # This is what trainOn does with each batch.
        model.update(spark.parallelize([] if batch is None else list(iris[batch::4])), learner._decayFactor, learner._timeUnit)
    return [float(x) for center in model.centers for x in center] + list(model.clusterWeights)


def descent(algorithm, **parameters):
    weights = np.zeros(9)
    for batch in np.split(phishing[:300], 3):
        points = spark.parallelize([LabeledPoint(row[9], row[:9]) for row in batch])
        weights = algorithm.train(points, initialWeights=weights, **parameters).weights
    return list(weights)


def progressive(model, predict, features, labels):
    """Returns the prediction for each row, made before learning from it."""
    model, predictions = preprocessing.StandardScaler() | model, []
    for row, label in zip(features, labels):
        predictions.append(predict(model, dict(enumerate(row))))
        model.learn_one(dict(enumerate(row)), label)
    return np.array(predictions)


def sklearn_auc():
    model, margins = SGDClassifier(loss="log_loss", random_state=0), []
    for row in phishing:
        margins.append(model.decision_function([row[:9]])[0] if margins else 0)
        model.partial_fit([row[:9]], row[9:], classes=[0, 1])
    return roc_auc_score(phishing[:, 9], margins)


def inertia(seed):
    model = MiniBatchKMeans(10, random_state=seed)
    for start in range(0, len(digits), 200):
        model.partial_fit(digits[start : start + 200])
    return -model.score(digits)


def t_tests(rows):
    """Returns Welch's and Student's test for each feature."""
    tests = [stats.ttest_ind(rows[rows[:, 9] == 1, f], rows[rows[:, 9] == 0, f], equal_var=e) for f in range(9) for e in (False, True)]
    return [float(x) for test in tests for x in (test.statistic, test.df, test.pvalue)]


batches = [0, 1, None, 2, 3]
exact = dict(iterations=5, step=0.2, convergenceTol=0.0)
probabilities = progressive(linear_model.LogisticRegression(), lambda m, x: m.predict_proba_one(x)[True], phishing[:, :9], phishing[:, 9] == 1)
approvals = progressive(linear_model.LinearRegression(intercept_lr=0.1), lambda m, x: m.predict_one(x), np.delete(approval, 1, 1), approval[:, 1])
expected = {
    "kmeans, factor": kmeans(lambda k: k.setDecayFactor(0.7), iris[100], batches),
    "kmeans, batches": kmeans(lambda k: k.setHalfLife(3.0, "batches"), iris[100], batches),
    "kmeans, points": kmeans(lambda k: k.setHalfLife(50.0, "points"), iris[100], batches),
    "kmeans, dying": kmeans(lambda k: k.setDecayFactor(1e-5), np.full(4, 99.0), [0, 1]),
    "linear": descent(LinearRegressionWithSGD, **exact),
    "linear, l1": descent(LinearRegressionWithSGD, regType="l1", regParam=0.05, **exact),
    "linear, early end": descent(LinearRegressionWithSGD, iterations=50, step=0.1, convergenceTol=0.02),
    "logistic, l2": descent(LogisticRegressionWithSGD, regType="l2", regParam=0.1, **exact),
    "logistic, defaults": descent(LogisticRegressionWithSGD, iterations=50, step=0.1, regParam=0.0),
    "inertia": [np.mean([inertia(seed) for seed in range(10)])],
    "auc": [roc_auc_score(phishing[:, 9], probabilities), sklearn_auc()],
    "mean absolute error": [np.abs(approvals - approval[:, 1]).mean()],
    "t-tests, all but 50": t_tests(phishing[50:]),
    "t-tests, last 100": t_tests(phishing[-100:]),
}
lines = ",\n".join(f"{json.dumps(name)}: {json.dumps(numbers)}" for name, numbers in expected.items())
(pathlib.Path(__file__).parent / "../tests/expected/learners.json").write_text("{\n" + lines + "\n}\n")
