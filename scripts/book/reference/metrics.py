"""The engine's table of metrics."""

import re
from collections.abc import Iterator
from pathlib import Path

FAMILY = re.compile(r'^ +\w+: (\w+) "(\w+)"((?: "\w+")*),\s+"(.*)";$', re.MULTILINE)


def page(root: Path) -> Iterator[str]:
    rows = ["| metric | kind | label | meaning |", "|---|---|---|---|"]
    for kind, name, labels, meaning in FAMILY.findall((root / "crates/engine/src/observe/metrics/families.rs").read_text()):
        rows.append(f"| `{name}` | {kind.lower()} | {', '.join(labels.replace('"', '`').split())} | {meaning} |")
    yield "\n".join(rows)
