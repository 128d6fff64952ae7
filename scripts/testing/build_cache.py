"""Keeps the builds of third-party crates in the user's cache, so that a new clone does not compile them again.

usage: build_cache.py save|restore TARGET_DIRECTORY

Clones cannot simply share a target directory: Cargo would take the build of one clone's crates for that of another's. The cache is a
copy of a single target directory, because crates of different builds do not always fit together. Cargo decides what is still fresh.
"""

import fcntl
import os
import shutil
import sys
import tomllib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def third_parties(locks: Iterable[Path]) -> set[str]:
    return {package["name"] for lock in locks for package in tomllib.loads(lock.read_text())["package"] if "source" in package}


@contextmanager
def locked(path: Path) -> Iterator[None]:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def link_or_copy(source: str, target: str) -> None:
    # The compiler replaces these files. Others are overwritten in place, which would change all links.
    if source.endswith((".rlib", ".rmeta")):
        with suppress(OSError):
            return os.link(source, target)
    shutil.copy2(source, target)


def copy(source: Path, target: Path, packages: set[str]) -> None:
    """Replaces `target` by what `source` has built of these packages. It appears complete or not at all."""

    def others(directory: str, names: list[str]) -> list[str]:
        kept = {source: {"build"}, source / "build": packages}.get(Path(directory))
        return [name for name in names if kept is not None and name not in kept]

    partial = target.with_suffix(".partial")
    shutil.rmtree(partial, ignore_errors=True)
    shutil.copytree(source, partial, symlinks=True, ignore=others, copy_function=link_or_copy)
    shutil.rmtree(target, ignore_errors=True)
    partial.rename(target)


def main(verb: str, target: Path) -> None:
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "millpond/builds"
    packages = third_parties([*ROOT.glob("Cargo.lock"), *ROOT.glob("*/*/Cargo.lock")])
    built, saved = target / "debug", cache / "debug"
    with locked(cache / "lock"):
        if verb == "save" and built.is_dir():
            with locked(built / ".cargo-lock"):
                copy(built, saved, packages)
        elif verb == "restore" and saved.is_dir() and not built.exists():
            copy(saved, built, packages)
            # Cargo writes this only into a directory that it creates, and `cargo clean` looks for it.
            (built.parent / "CACHEDIR.TAG").write_text("Signature: 8a477f597d28d172789f06886806bc55\n")


if __name__ == "__main__":
    if len(sys.argv) != 3 or sys.argv[1] not in ("save", "restore"):
        sys.exit(__doc__)
    main(sys.argv[1], Path(sys.argv[2]))
