"""Collects the licences of all that the wheel contains into addons/python/licenses. Takes the arguments of `maturin build`."""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
NOTICE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)(?!.*\.(rs|py|sh|toml)$)", re.IGNORECASE)
# These C libraries offer the GPL as an alternative, which the wheel does not take.
NOT_TAKEN = re.compile(r"(rocksdb|zstd)/COPYING$|COPYING\.A?GPL")
# A crate that lacks the licence of its repository, and one from the same repository that has it.
SAME_NOTICE = {"alloc-stdlib": "alloc-no-stdlib"}


def output(*command: str) -> str:
    return subprocess.check_output(command, cwd=HERE.parent, text=True)


def features() -> list[str]:
    """Returns the options that choose the wheel's features."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--features", "-F", action="append", default=[])
    parser.add_argument("--all-features", action="store_true")
    asked, _ = parser.parse_known_args()
    return ["--all-features"] if asked.all_features else [f"--features={names}" for names in asked.features]


def crates() -> list[dict[str, Any]]:
    """Returns the crates of others in the native module. Those that only build it are left out."""
    target = os.environ.get("CARGO_BUILD_TARGET") or output("rustc", "--print", "host-tuple").strip()
    options = ["--locked", *features()]
    tree = output("cargo", "tree", *options, "--edges=normal,no-proc-macro", "--prefix=none", f"--target={target}")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    known = json.loads(output("cargo", "metadata", *options, "--format-version=1", f"--filter-platform={target}"))["packages"]
    return [crate for crate in known if crate["source"] and (crate["name"], f"v{crate['version']}") in linked]


def texts_of(crate: dict[str, Any]) -> list[str]:
    """Returns the notices of a crate and of the C code in it. One without a file gets the standard text of its licence."""
    directory = Path(crate["manifest_path"]).parent
    files = [Path(folder, name) for folder, _, names in os.walk(directory) for name in names if NOTICE.match(name)]
    files += directory.glob("LICENSES/*")
    texts = [file.read_text("utf-8", "replace") for file in sorted(files) if not NOT_TAKEN.search(str(file))]
    choices = re.split(r" OR |\s*/\s*", crate["license"] or "")
    if any(file.parent in (directory, directory / "LICENSES") for file in files):
        return texts
    if "Apache-2.0" in choices:
        return [*texts, (ROOT / "LICENSE-APACHE").read_text()]
    if "MIT" in choices:
        authors = ", ".join(crate["authors"]) or f"the authors of {crate['name']}"
        return [*texts, f"Copyright (c) {authors}\n\n" + "".join((ROOT / "LICENSE-MIT").read_text().partition("Permission")[1:])]
    sys.exit(f"licenses: the crate {crate['name']} has no file with its licence, {crate['license']}. Add its text to {__file__}")


def main() -> None:
    owners: dict[str, set[str]] = defaultdict(set)
    linked = crates()
    for crate in linked:
        for text in texts_of(next((other for other in linked if other["name"] == SAME_NOTICE.get(crate["name"])), crate)):
            owners[text.strip()].add(f"{crate['name']} {crate['version']} ({crate['license']})")
    out = HERE.parent / "licenses"
    out.mkdir(exist_ok=True)
    sections = ("\n".join(["=" * 80, *sorted(names), "=" * 80, "", text, ""]) for text, names in owners.items())
    (out / "CRATES.txt").write_text("\n".join(sections), "utf-8")
    for file in ROOT / "LICENSE-APACHE", ROOT / "LICENSE-MIT", HERE / "LIBRARIES.txt":
        shutil.copy(file, out)


if __name__ == "__main__":
    main()
