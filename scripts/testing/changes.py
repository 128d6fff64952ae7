"""`make test SINCE=main`: finds the jobs that depend on some files. A file that belongs to nothing known selects all of them."""

import re
import subprocess
from collections.abc import Iterable
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

from packages import LATE, ROOT, START_PROGRAMS, Package, members

EVERYTHING = ""
PAGES = ("tests/programs", "workspace/doc")
# Files that tests read or run, which Cargo does not know.
READ_BY = {
    "*.md": PAGES,
    "docs/*": PAGES,
    "ops/*": ("tests/operations",),
    "scripts/testing/*": ("scripts/",),
    "scripts/tests/*": ("scripts/",),
    ".ci/*": ("scripts/",),
    "tests/upgrade/fixtures/*": ("upgrade/", "sql/"),
}


def git(*arguments: str, root: Path = ROOT) -> list[str]:
    return [name for name in subprocess.check_output(["git", *arguments], cwd=root, text=True).split("\0") if name]


def changed_files(since: str, root: Path = ROOT) -> list[str]:
    """Returns the files that differ from where this branch has left `since`, whether committed, deleted or new."""
    differing = git("diff", "-z", "--name-only", "--no-renames", "--merge-base", since, "--", root=root)
    return differing + git("ls-files", "-z", "--others", "--exclude-standard", root=root)


@cache
def packages() -> dict[Package, set[str]]:
    """Returns each package with all its jobs."""
    outside = {package: {f"{Path(path).name}/"} for path in (*LATE, "addons/python") for package in members(path)}
    return {package: {program.name for program in package.programs} for package in members()} | outside


@cache
def references() -> list[tuple[Path, Path]]:
    """Returns each source with the files and folders that it includes, and with the pages that it names."""
    found = []
    for source in filter(Path.exists, (ROOT / name for name in git("ls-files", "-z", "*.rs", "addons/python/tests/*.py"))):
        text = source.read_text()
        included = re.findall(r'(?:#\[path = |include(?:_str|_bytes)?!\(\s*)"(.+?)"', text)
        found += [(source, (source.parent / name).resolve()) for name in included]
        found += [(source, ROOT / name) for name in re.findall(r'((?:docs/[\w/-]+|README)\.md)"', text)]
    return found


def readers(file: Path) -> set[Path]:
    direct = {source for source, path in references() if file.is_relative_to(path)}
    indirect = {source for source, path in references() if path in direct}
    # The files directly in that folder are doc tests, or are only included.
    return {source for source in direct | indirect if source.parent != ROOT / "tests"}


def package_of(file: Path) -> Package | None:
    around = (package for package in packages() if file.is_relative_to(package.directory))
    return max(around, key=lambda package: package.directory, default=None)


def programs_of(file: Path) -> set[str]:
    """Returns the integration tests of the workspace that a file is a part of."""
    programs = (program for package in members() for program in package.programs)
    return {program.name for program in programs if program.own_sources and file.is_relative_to(program.own_sources)}


def dependents(changed: Package) -> set[str]:
    libraries = {changed.directory}
    while more := {package.directory for package in packages() if package.needs & libraries} - libraries:
        libraries |= more
    tested = (package for package in packages() if package == changed or package.tests_need & libraries)
    jobs = {job for package in tested for job in packages()[package]}
    return jobs | {"workspace/doc", *START_PROGRAMS} if changed in members() else jobs


def jobs_of(name: str) -> set[str]:
    file = ROOT / name
    jobs = {job for pattern, named in READ_BY.items() if fnmatch(name, pattern) for job in named} or programs_of(file)
    if not jobs:
        if not (package := package_of(file)):
            return {EVERYTHING}
        jobs = set(packages()[package]) if file.is_relative_to(package.directory / "tests") else dependents(package)
    for source in readers(file):
        if package := package_of(source):
            jobs |= programs_of(source) or packages()[package]
    # It reads all sources and pages.
    return jobs | {"tests/docs"}


def affected(files: Iterable[str]) -> set[str]:
    """Returns how the names of the jobs begin."""
    return {job for name in files for job in jobs_of(name)}
