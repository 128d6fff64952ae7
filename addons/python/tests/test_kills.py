"""The promise: after SIGKILL at every failpoint, readers see each result once. The chaos suite kills and judges."""

import subprocess
import sys

import pytest
from conftest import BUILT, PACKAGE


@pytest.mark.parametrize("world", [[], ["--kafka"]], ids=["files", "kafka"])
def test_a_word_count_that_is_killed_at_every_point_is_exactly_once(world):
    subprocess.run([BUILT / "foreign_victim", *world, "--", sys.executable, PACKAGE / "tests/programs/victim.py"], check=True)
