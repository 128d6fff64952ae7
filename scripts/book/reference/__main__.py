"""Writes the pages of docs/reference from the code. Each keeps the introduction above its marker.

usage: scripts/book/reference [--check] [MILLPOND]      The page of the command is written only if its path is given.
"""

import argparse
import sys
from collections.abc import Iterator
from pathlib import Path

import commands
import metrics
import python_api
import settings

ROOT = Path(__file__).resolve().parents[3]
MARKER = "<!-- `make reference` writes the rest of this page from the code. -->"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing, and fail if a page is out of date")
    parser.add_argument("millpond", nargs="?")
    asked = parser.parse_args()
    pages: dict[str, Iterator[str]] = {
        "python": python_api.page(ROOT),
        "settings": settings.page(ROOT),
        "metrics": metrics.page(ROOT),
    }
    if asked.millpond:
        pages["command-line"] = commands.page(asked.millpond)
    for name, paragraphs in pages.items():
        path = ROOT / f"docs/reference/{name}.md"
        old = path.read_text()
        new = "\n\n".join([old.partition(MARKER)[0] + MARKER, *filter(None, paragraphs)]) + "\n"
        if new != old and asked.check:
            sys.exit(f"{path.relative_to(ROOT)} is out of date. Run `make reference`")
        if new != old:
            path.write_text(new)


main()
