"""Saves LightGBM and XGBoost models as notebooks do, and prints them as JSON with the predictions of the saved objects.

Tests run this. Newer versions of XGBoost need a newer Python than the tests do, so their results are recorded:

    python addons/ml/reference/saved.py > addons/ml/tests/expected/xgboost-VERSION.json
"""

# mypy: disable-error-code="import-not-found, import-untyped"

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import xgboost as xgb
from sklearn.datasets import load_diabetes
from sklearn.preprocessing import OneHotEncoder

Cases = Iterator[tuple[str, dict[str, Any]]]

people, progress = load_diabetes(return_X_y=True, as_frame=True, scaled=False)
people, worse = people[["age", "bp", "bmi", "s5"]], (progress > 140).astype(int)
ages = people.assign(age=people.age.astype(int).astype("category"))
bands = ages.assign(bmi=people.bmi.map(lambda bmi: f"band {bmi // 2:02.0f}").astype("category"))
towns = people.assign(bmi=pd.qcut(people.bmi, 4, ["Bonn", "Köln", "Zürich", "東京"]).cat.as_unordered())


def case(model: Any, frame: Any, suffix: str = "json", given: Any = None) -> dict[str, Any]:
    """`given` is what the library gets in place of `frame`. Each character of the file stands for a byte."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, f"model.{suffix}")
        getattr(model, "booster_", model).save_model(path)
        file = path.read_bytes().decode("latin-1")
    is_classifier = hasattr(model, "predict_proba")
    scores = (model.predict_proba if is_classifier else model.predict)(frame if given is None else given).reshape(len(frame), -1)
    if is_classifier and scores.shape[1] == 2:
        scores = scores[:, 1:]
    rows = frame.astype(object).where(frame.notna(), None).to_numpy().tolist()
    return {"file": file, "names": list(map(str, frame.columns)), "rows": rows, "scores": scores.tolist()}


def holes(frame: Any) -> Any:
    return frame.mask(np.random.default_rng(0).random(frame.shape) < 0.1)


def xgboost(kind: Any = xgb.XGBClassifier, **more: Any) -> Any:
    return kind(**{"n_estimators": 3, "max_depth": 2, "n_jobs": 1, "enable_categorical": True, **more})


def stopped_early(labels: Any, **more: Any) -> Any:
    model = xgboost(n_estimators=50, early_stopping_rounds=2, learning_rate=1, **more)
    model.fit(people[:300], labels[:300], eval_set=[(people[300:], labels[300:])], verbose=False)
    assert model.best_iteration + 1 < model.get_booster().num_boosted_rounds()
    return model


def of_every_version(rows: int) -> Cases:
    yield "early stopping", case(stopped_early(worse), people[:rows])
    model = xgboost(xgb.XGBRegressor, objective="reg:quantileerror", quantile_alpha=[0.49, 0.51], learning_rate=1)
    crossing = people[np.diff(model.fit(people, progress).predict(people, output_margin=True))[:, 0] < 0]
    assert len(crossing)
    yield "quantiles", case(model, crossing[:rows])
    yield "dart", case(xgboost(booster="dart", rate_drop=0.5, one_drop=True).fit(people, worse), people[:rows])
    yield "ubj", case(xgboost().fit(holes(bands), worse), holes(bands)[:rows], "ubj")
    yield "XGBoost towns", case(xgboost().fit(towns, worse), towns[:rows])


def of_pinned_versions() -> Cases:
    import lightgbm

    yield from of_every_version(len(people))
    classes = (progress // 120).astype(int)
    yield "early stopping, forests of classes", case(stopped_early(classes, num_parallel_tree=2, subsample=0.7), people, "ubj")
    yield "early stopping, dart", case(stopped_early(worse, booster="dart", one_drop=True), people)
    yield "early stopping, Booster", case(stopped_early(worse).get_booster(), people, given=xgb.DMatrix(people))
    yield "model", case(xgboost(xgb.XGBRegressor, max_depth=8).fit(people, progress), holes(people), "model")
    yield "dart, classes", case(xgboost(booster="dart", one_drop=True).fit(bands, classes), holes(bands), "ubj")
    sparse = OneHotEncoder().fit_transform(bands[["bmi"]])
    yield "sparse", case(xgboost().fit(sparse, worse), pd.DataFrame(sparse.toarray()).replace(0, np.nan), given=sparse)

    later = bands[bands.bmi != "band 09"]
    frames = {
        "numbers": people,
        "ages": ages,
        "bands": bands,
        "spaces": bands.rename(columns={"bp": "blood pressure"}),
        "constant": bands.assign(age=pd.Categorical([40] * len(bands))),
        "retrained": later,
        "shifted": later.assign(bmi=later.bmi.cat.remove_unused_categories()),
        "appended": bands.assign(bmi=bands.bmi.cat.add_categories("band 99")),
        "shortened": bands.assign(bmi=bands.bmi.cat.remove_categories(bands.bmi.cat.categories[-1])),
        "older": bands.assign(age=bands.age.cat.rename_categories(lambda age: age + 1)),
        # LightGBM lists the categories of an ordered column, but splits its codes like numbers.
        "ordered": bands.assign(bmi=bands.bmi.cat.as_ordered()),
    }
    light = lightgbm.LGBMClassifier(n_estimators=8, verbose=-1, n_jobs=1, min_data_per_group=5)
    for name, frame in frames.items():
        yield f"LightGBM {name}", case(light.fit(frame, worse[frame.index]), holes(frame))
        yield f"XGBoost {name}", case(xgboost(max_depth=4).fit(frame, worse[frame.index]), holes(frame))
    yield "LightGBM towns", case(light.fit(towns, worse), towns)
    yield "LightGBM codes", case(light.fit(people, worse, categorical_feature=["age"]), people)


def show(cases: Cases) -> None:
    print("{\n" + ",\n".join(f"{json.dumps(name)}: {json.dumps(found)}" for name, found in cases) + "\n}")


if __name__ == "__main__":
    show(of_every_version(12))
