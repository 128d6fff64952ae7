"""Exports scikit-learn pipelines with skl2onnx into a directory.

Beside each is a table with its rows and what scikit-learn predicts. A line is `NAME=VALUE,...;NUMBER,...;LABEL`.
"""

import pathlib
import sys

import numpy as np
from skl2onnx import to_onnx
from sklearn.base import is_classifier
from sklearn.compose import make_column_transformer
from sklearn.datasets import load_diabetes
from sklearn.ensemble import RandomForestClassifier
from sklearn.impute import SimpleImputer
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder, StandardScaler
from sklearn.svm import SVC

directory = pathlib.Path(sys.argv[1])
people, progress = load_diabetes(return_X_y=True, as_frame=True, scaled=False)
people, worse = people[["sex", "bmi", "bp"]], (progress > 140).astype(int)
floats = people.to_numpy("float32")


def export(name, x, y, *steps, **options):
    model = make_pipeline(*steps).fit(x, y)
    network = to_onnx(model, x[:1], options=options or None, target_opset={"": 18, "ai.onnx.ml": 3})
    (directory / f"{name}.onnx").write_bytes(network.SerializeToString())
    method = next(method for method in ("predict_proba", "decision_function", "predict") if hasattr(model, method))
    numbers = getattr(model, method)(x).reshape(len(x), -1).tolist()
    labels = model.predict(x) if is_classifier(model) else [""] * len(x)
    names = getattr(x, "columns", ["X"] * x.shape[1])
    with (directory / f"{name}.txt").open("w", encoding="utf-8") as table:
        for row, values, label in zip(np.asarray(x, object), numbers, labels, strict=True):
            cells = ",".join(f"{name}={value}" for name, value in zip(names, row, strict=True))
            print(cells, ",".join(map(str, values)), label, sep=";", file=table)


def scaled():
    return StandardScaler(), LogisticRegression()


def encoded(category, *numbers, **more):
    return make_column_transformer((OneHotEncoder(**more), [category]), (StandardScaler(), list(numbers))), LogisticRegression()


export("zipmap", floats, worse, *scaled())
export("no_zipmap", floats, worse, *scaled(), zipmap=False)
export("twelve_classes", floats, progress.rank().astype(int) * 12 // 443 - 1, *scaled())
export("text_labels", floats, np.array(["mild", "élevé", "Severe"])[(progress // 120).astype(int)], *scaled())
export("forest", floats, worse, RandomForestClassifier(3, max_depth=3, random_state=0))
export("svc", floats, (progress // 90).astype(int), StandardScaler(), SVC())
export("imputed", np.where(floats == 2, np.nan, floats), worse, SimpleImputer(), *scaled())
# ONNX Runtime rejects the zipmap that skl2onnx writes for doubles.
export("doubles", people.to_numpy(), worse, *scaled(), zipmap=False)
# A float cannot tell these values apart.
export("large_doubles", people.to_numpy() + 1e9, progress, LinearRegression())
export("integers", people.to_numpy("int64"), progress, LinearRegression())
export("strict", floats, worse, *encoded(0, 1, 2))
export("lenient", floats, worse, *encoded(0, 1, 2, handle_unknown="ignore"))
frame = people.astype({"sex": "int64", "bmi": "float32", "bp": "float32"})
texts = frame.assign(sex=frame.sex.map({1: "één", 2: "twee"}).astype(object))
export("frame", frame, worse, *encoded("sex", "bmi", "bp"))
export("swapped", frame[["sex", "bp", "bmi"]], worse, *encoded("sex", "bmi", "bp"))
export("texts", texts, worse, *encoded("sex", "bmi", "bp"))
export("texts_and_doubles", people.assign(sex=texts.sex), progress, encoded("sex", "bmi", "bp")[0], LinearRegression())
export("spaces", frame.rename(columns={"bp": "blood pressure"}), worse, *encoded("sex", "bmi", "blood pressure"))
