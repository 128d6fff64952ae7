"""Scores payments with a scikit-learn pipeline, which you can replace while it runs. Needs scikit-learn, pandas and pyarrow.

python payment_scores.py train    writes a new model.pickle, at any time
python payment_scores.py pay      adds a file of invented payments to payments/
python payment_scores.py          writes each payment's risk to scores/, with the version of the model that has scored it
"""

# mypy: disable-error-code="import-untyped"

import pickle
import random
import sys
import threading
import uuid
from dataclasses import dataclass
from pathlib import Path

import millpond as mp
import pandas as pd
from sklearn.compose import make_column_transformer
from sklearn.ensemble import HistGradientBoostingClassifier
from sklearn.pipeline import Pipeline, make_pipeline
from sklearn.preprocessing import OneHotEncoder

MODEL = Path("model.pickle")


@dataclass
class Payment:
    id: int
    cents: int
    hour: int
    country: str


@dataclass
class Score:
    id: int
    risk: float
    version: str


def load(file: bytes) -> Pipeline:
    """Refuses a model that cannot score a payment. A pickle can run code, so deploy only files that you trust."""
    pipeline = pickle.loads(file)
    pipeline.predict_proba(invent(1))
    return pipeline


def score(model: mp.Versioned[Pipeline], payments: pd.DataFrame) -> pd.DataFrame:
    return payments[["id"]].assign(risk=model.predict_proba(payments)[:, 1], version=model.version)


def watch(deploy: mp.Deploy[Pipeline], running: mp.Running) -> None:
    """Deploys the file whenever it changes, and at the start, because it may have changed while the service was down."""
    seen = None
    while not running.await_termination(0.2):
        try:
            if (changed := MODEL.stat().st_mtime_ns) != seen:
                seen = changed
                print("deployed", deploy.replace(MODEL), flush=True)
        except (OSError, mp.Error) as error:
            print(error, file=sys.stderr)


def serve() -> None:
    deploy = mp.Deploy("fraud", MODEL, load=load)
    app = mp.StreamingContext("payment-scores", directory="payment-scores.pond", batch_interval=0.2)
    payments = app.source("payments", mp.FileSource("payments"), Payment)
    payments.map_batches(score, Score, model=deploy).sink("scores", mp.FileSink("scores", format="json"))
    app.run(ready=lambda running: threading.Thread(target=watch, args=(deploy, running)).start())


def invent(count: int, seed: int | None = None) -> pd.DataFrame:
    dice = random.Random(seed)
    return pd.DataFrame(
        {
            "id": [dice.getrandbits(53) for _ in range(count)],
            "cents": [int(dice.lognormvariate(8, 1)) for _ in range(count)],
            "hour": dice.choices(range(24), k=count),
            "country": dice.choices(["BR", "DE", "JP", "US"], k=count),
        }
    )


def train(seed: int | None = None, count: int = 2000) -> bytes:
    """Learns from invented payments, in which large, nightly and foreign ones are more often frauds."""
    payments, dice = invent(count, seed), random.Random(seed)
    risks = payments.cents / 100_000 + 0.2 * (payments.hour < 5) + 0.1 * (payments.country != "DE")
    columns = make_column_transformer((OneHotEncoder(handle_unknown="ignore"), ["country"]), ("passthrough", ["cents", "hour"]))
    pipeline = make_pipeline(columns, HistGradientBoostingClassifier())
    return pickle.dumps(pipeline.fit(payments, [dice.random() < risk for risk in risks]))


def publish(path: Path, content: bytes) -> None:
    """Makes a file appear all at once."""
    hidden = path.with_name(f".{path.name}")
    hidden.write_bytes(content)
    hidden.replace(path)


if __name__ == "__main__":
    Path("payments").mkdir(exist_ok=True)
    match sys.argv[1:]:
        case ["train"]:
            publish(MODEL, train())
        case ["pay"]:
            publish(Path("payments", f"{uuid.uuid4()}.json"), invent(1000).to_json(orient="records", lines=True).encode())
        case [] if MODEL.exists():
            serve()
        case _:
            sys.exit(__doc__)
