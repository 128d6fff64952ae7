"""The test that docs/python/README.md shows."""

import runpy

from conftest import PACKAGE

build = runpy.run_path(str(PACKAGE / "examples/payments.py"))["build"]


def test_spending_survives_a_crash(pond):
    payment = {"card": "a", "cents": 5, "at": "2026-12-25T10:00:00Z"}
    test = pond(build, edition=2)
    test.feed("payments", [payment]).tick()
    test.crash()
    test.feed("payments", [payment]).tick()
    assert [card.spent for _, card in test.output("cards-out")] == [5, 10]
