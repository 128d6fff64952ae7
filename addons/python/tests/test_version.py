"""The default `program_version` is equal for equal code, wherever it is, and changes with the code."""

import os
import subprocess
import sys

FILES = {
    "main.py": """
import importlib
import millpond as mp
from shop.pipeline import build
app = mp.StreamingContext("shop", directory="unused", cluster=mp.Cluster("127.0.0.1:1", checkpoints="unused"))
exec(open("cell.txt").read(), cell := {})
build(app, 1).key_by(importlib.import_module("plugin").key).map(cell["outer"]).running_count("counts")
print(mp._version.of(app._plan.callers, app._plan.compile()))
""",
    "site-packages/shop/__init__.py": "",
    "site-packages/shop/pipeline.py": """
import millpond as mp
def price(line):
    from .rates.tax import RATE
    return RATE
def build(app, _):
    return app.source("in", mp.Channel()).map(price)
""",
    "site-packages/shop/rates/tax.py": "RATE = 1",
    "plugin.py": "def key(record): return 1",
    "cell.txt": "def inner(x): return x in {'a', 'b', 'c', 1}\ndef outer(x): return inner(x)",
    "unused.py": "x = 1",
}


def version(place, edited):
    for name, text in FILES.items():
        (place / name).parent.mkdir(parents=True, exist_ok=True)
        (place / name).write_text(text.replace(" 1", " 2") if name == edited else text)
    return subprocess.check_output([sys.executable, "main.py"], cwd=place, env=os.environ | {"PYTHONPATH": "site-packages"})


def test_the_version_follows_the_code_that_the_pipeline_can_reach(tmp_path):
    edits = [None, "unused.py", "main.py", "site-packages/shop/rates/tax.py", "plugin.py", "cell.txt"]
    first, *others = (version(tmp_path / str(number), edited) for number, edited in enumerate(edits))
    assert [other == first for other in others] == [True, False, False, False, False]
