"""Measures logistic regression beside River and k-means beside Spark, alternately. `make bench ONLY=ml` runs it.

usage: scripts/python --spark addons/ml/reference/speed.py TEST_PROGRAM [logistic|kmeans]

Both sides get normal random numbers that are in memory already.
"""

import re
import subprocess
import sys
import time

import numpy as np

ROUNDS = 3
random = np.random.default_rng(1)


def ours(test):
    printed = subprocess.check_output([sys.argv[1], "--ignored", "--nocapture", "--exact", f"speed::speed_{test}"], text=True)
    return [int(speed) for speed in re.findall(r"(\d+) records/s", printed)]


def speed(records, work):
    began = time.perf_counter()
    work()
    return round(records / (time.perf_counter() - began))


def logistic():
    """Both sides standardize, predict and learn."""
    from river import linear_model, preprocessing

    rows = [(dict(enumerate((label + random.normal(size=10)).tolist())), bool(label)) for label in random.integers(2, size=30_000)]
    model = preprocessing.StandardScaler() | linear_model.LogisticRegression()

    def river():
        for features, label in rows:
            model.predict_proba_one(features)
            model.learn_one(features, label)

    for _ in range(ROUNDS):
        print(f"logistic regression, records/s: River {speed(len(rows), river)}, Millpond {ours('logistic')[0]}", flush=True)


def kmeans():
    """Spark only updates its model, as trainOn does for each batch: from Python, and with points that never leave the JVM."""
    from pyspark import SparkConf, SparkContext
    from pyspark.mllib.clustering import StreamingKMeans

    spark = SparkContext("local[2]", conf=SparkConf().set("spark.ui.enabled", "false").set("spark.ui.showConsoleProgress", "false"))
    mllib = spark._jvm.org.apache.spark.mllib
    points = spark.parallelize(list(random.normal(size=(40_000, 16))), 2).cache()
    model = StreamingKMeans(10).setRandomCenters(16, 0.0, 1).latestModel()
    jvm_points = mllib.random.RandomRDDs.normalVectorRDD(spark._jsc.sc(), 500_000, 16, 2, 1).cache()
    jvm_model = mllib.clustering.StreamingKMeans().setK(10).setRandomCenters(16, 0.0, 1).latestModel()
    python = lambda: speed(40_000, lambda: model.update(points, 0.9, "batches"))
    jvm = lambda: max(speed(500_000, lambda: jvm_model.update(jvm_points, 0.9, "batches")) for _ in range(3))
    # Fills the caches, and lets the JVM compile.
    python(), jvm()
    for _ in range(ROUNDS):
        print(f"k-means, points/s: pyspark {python()}, Spark in the JVM {jvm()}, Millpond on 1 and 2 threads {ours('kmeans')}", flush=True)


for name in sys.argv[2:] or ["logistic", "kmeans"]:
    globals()[name]()
