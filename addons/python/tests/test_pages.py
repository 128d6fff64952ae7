"""Runs the Python blocks of the book."""

import re
import runpy
import subprocess
import sys
from types import ModuleType

import millpond as mp
import pytest
from conftest import PACKAGE, ROOT

# `make test SINCE=main` finds the pages of a test by these names.
PAGES = [
    "docs/addons/models.md",
    "docs/addons/python.md",
    "docs/addons/sql.md",
    "docs/connect/README.md",
    "docs/connect/files.md",
    "docs/connect/kafka.md",
    "docs/connect/object-stores.md",
    "docs/connect/postgres-changes.md",
    "docs/connect/postgres.md",
    "docs/connect/pushes.md",
    "docs/connect/your-own.md",
    "docs/from/spark.md",
    "docs/run/back-up.md",
    "docs/run/backfill.md",
    "docs/run/change-a-program.md",
    "docs/run/clusters.md",
    "docs/run/deploy.md",
    "docs/run/personal-data.md",
    "docs/run/tune.md",
    "docs/run/watch.md",
    "docs/start/concepts.md",
    "docs/start/tutorial.md",
    "docs/write/bad-records.md",
    "docs/write/calls.md",
    "docs/write/event-time.md",
    "docs/write/joins.md",
    "docs/write/operators.md",
    "docs/write/state.md",
    "docs/write/testing.md",
    "docs/write/types.md",
    "docs/write/windows.md",
]

build = runpy.run_path(str(PACKAGE / "examples/payments.py"))["build"]


def test_spending_survives_a_crash(pond):
    payment = {"card": "a", "cents": 5, "at": "2026-12-25T10:00:00Z"}
    test = pond(build)
    test.feed("payments", [payment]).tick()
    test.crash()
    test.feed("payments", [payment]).tick()
    assert [card.spent for _, card in test.output("cards-out")] == [5, 10]


def blocks_of(page):
    """Returns the Python blocks. Empty lines in front give errors the line numbers of the page."""
    text = (ROOT / page).read_text()
    return ["\n" * text.count("\n", 0, found.start(1)) + found[1] for found in re.finditer(r"```python\n(.*?)```", text, re.S)]


@pytest.fixture
def execute(tmp_path, monkeypatch):
    """Runs a block, and returns its names. `app.run()` starts and stops with replaced connectors, so it reaches no server."""
    monkeypatch.chdir(tmp_path)
    rig = mp._millpond.Rig(0)  # The programs of a page continue each other.
    monkeypatch.setattr(mp.StreamingContext, "run", lambda app: app._start(rig).stop_gracefully())
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)

    def execute(page, block):
        module = ModuleType("block")
        monkeypatch.setitem(sys.modules, "block", module)
        exec(compile(block, ROOT / page, "exec"), vars(module))
        return vars(module)

    return execute


def test_all_pages_with_python_are_listed():
    pages = [str(page.relative_to(ROOT)) for page in (ROOT / "docs").rglob("*.md")]
    assert set(filter(blocks_of, pages)) == set(PAGES)


@pytest.mark.parametrize("page", PAGES)
def test_the_blocks_run_and_their_pipelines_open(page, execute, pond):
    for block in blocks_of(page):
        for name, value in execute(page, block).items():
            if name == "build":
                pond(value).tick().stop_gracefully()
            elif name.startswith("test_"):
                value()


@pytest.mark.parametrize(
    ("page", "function", "batches", "expected"),
    [
        ("docs/start/concepts.md", "totals", [[(7, 3), (7, 2)], [], [(7, 1)]], [[(7, 5)], [], [(7, 6)]]),
        ("docs/start/concepts.md", "jumps", [[(7, 20), (7, 30)], [(7, 900), (8, 900)]], [[], [(7, 900)]]),
        ("docs/start/concepts.md", "new_devices", [[(7, 100)], [(7, 100), (7, 200)]], [[(7, 100)], [(7, 200)]]),
        ("docs/write/windows.md", "recent", [[(7, 2)], [(7, 5)], [], [], []], [[(7, 2)], [(7, 7)], [(7, 7)], [(7, 5)], []]),
    ],
)
def test_an_operator_has_the_results_that_its_page_shows_for_rust(page, function, batches, expected, execute, pond):
    [block] = [block for block in blocks_of(page) if f"def {function}(" in block]
    operator = execute(page, block)[function]

    def build(app):
        operator(app.source("in", mp.FileSource("in"), tuple[int, int])).sink("out", mp.FileSink("out"))

    test = pond(build)
    assert [test.feed("in", batch).tick().new_output("out") for batch in batches] == expected


def test_the_blocks_pass_mypy_strict(tmp_path):
    for page in PAGES:
        for number, block in enumerate(blocks_of(page)):
            (tmp_path / (re.sub(r"\W", "_", page) + f"_{number}.py")).write_text(block)
    subprocess.run([sys.executable, "-m", "mypy", "--config-file", PACKAGE / "pyproject.toml", "."], check=True, cwd=tmp_path)
