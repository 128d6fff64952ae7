"""Programs that follow the book of the last release still find their names."""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "scripts/book"))

import names  # noqa: E402


def test_each_name_of_the_released_book_exists_or_has_an_upgrade_step():
    released = set(names.RELEASED.read_text().splitlines())
    assert {"rust fold_state", "rust read_cursor", "python running_count", "metric millpond_lag_seconds"} <= released
    steps = (ROOT / "docs/run/upgrade.md").read_text()
    with_step = set(re.findall(r"\w+", " ".join(re.findall(r"`[^`\n]+`", steps))))
    assert sorted(name for name in released - names.defined(ROOT) if name.split()[1] not in with_step) == []
