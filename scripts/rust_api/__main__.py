"""Runs rustdoc on a workspace, and records its API or compares it with the recorded one."""

import gc
import json
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .facts import Fact, broken
from .items import Items, Json
from .listing import Listing, features

# The manifest of each workspace.
WORKSPACES = {"main": "Cargo.toml", "sql": "crates/sql/Cargo.toml"}


def run(*command: str, **variables: str) -> str:
    done = subprocess.run(command, env=os.environ | variables, stdout=subprocess.PIPE, text=True)
    if done.returncode != 0:
        sys.exit(f"{done.stdout}semver: `{' '.join(command)}` failed; see its messages above")
    return done.stdout


class Workspace:
    def __init__(self, name: str, commit: str) -> None:
        self.name, self.commit = name, commit
        self.manifest = WORKSPACES[name]
        self.file = Path(f"tests/released/{commit[:7]}/rust-{name}.txt")
        self.heading = f"# The Rust API of {commit}, written by scripts/semver --record."
        metadata = json.loads(run("cargo", "metadata", "--no-deps", "--format-version=1", "--manifest-path", self.manifest))
        self.packages = [package for package in metadata["packages"] if package["publish"] != []]
        self.published = libraries(self.packages)
        self.documented = self.published + [library for library in libraries(metadata["packages"]) if library["doc"]]

    def crates(self) -> list[Json]:
        target = Path(os.environ.get("CARGO_TARGET_DIR", "target")).absolute()
        with tempfile.TemporaryDirectory() as directory:
            run(
                *("scripts/cargo", "test", "--quiet", "--doc", "--workspace", "--all-features", "--no-fail-fast"),
                *("--manifest-path", self.manifest, "--target-dir", str(target)),
                RUSTDOC=str(Path(__file__).absolute().with_name("rustdoc")),
                API_CRATES=" ".join(library["name"] for library in self.documented),
                API_DIRECTORY=directory,
            )
            with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
                list(pool.map(lambda script: run("bash", str(script)), Path(directory).glob("*.sh")))
            return [json.loads(Path(directory, f"{library['name']}.json").read_bytes()) for library in self.published]

    def facts(self, crates: list[Json], released: set[Fact]) -> set[Fact]:
        # A released item that is hidden today still works.
        listing = Listing(Items(crates, with_internal=bool(released)), released)
        return {*listing.facts(), *(fact for package in self.packages for fact in features(package))}

    def record(self) -> None:
        sources = (str(Path(library["src_path"]).parent) for library in self.published)
        if changed := run("git", "diff", "--name-only", self.commit, "--", *sources):
            sys.exit(f"{changed}semver: these sources differ from {self.commit}; record in a checkout of that commit")
        lines = sorted(map(str, self.facts(self.crates(), set())))
        self.file.parent.mkdir(parents=True, exist_ok=True)
        self.file.write_text("\n".join([self.heading, *lines, ""]))
        print(f"semver: wrote {len(lines)} facts to {self.file}")

    def check(self) -> None:
        lines = self.file.read_text().splitlines() if self.file.exists() else []
        if len(lines) < 2 or lines[0] != self.heading:
            sys.exit(f"semver: {self.file} does not list the API of {self.commit}; run `scripts/semver --record {self.name}`")
        crates = self.crates()
        # A listing lacks what its release had hidden, so the older ones still count. Each has its own paths for the items.
        for file in sorted(self.file.parents[1].glob(f"*/{self.file.name}")):
            released = set(map(Fact.parse, file.read_text().splitlines()[1:]))
            if messages := broken(released, self.facts(crates, released)):
                advice = "Restore these items, and add what is new under another name."
                sys.exit("\n".join([*messages, f"semver: programs for {file.parent.name} would no longer compile. {advice}"]))
            print(f"semver: all {len(released)} facts of {file} hold")


def libraries(packages: list[Json]) -> list[Json]:
    return [target for package in packages for target in package["targets"] if {"lib", "proc-macro"} & set(target["kind"])]


def main(arguments: list[str]) -> None:
    names = [argument for argument in arguments if argument != "--record"]
    if set(names) - set(WORKSPACES):
        sys.exit("usage: scripts/semver [--record] [main] [sql]")
    for name in names or WORKSPACES:
        workspace = Workspace(name, Path("RELEASED").read_text().strip())
        if "--record" in arguments:
            workspace.record()
        else:
            workspace.check()


if __name__ == "__main__":
    # The JSON has millions of objects and no cycles. Collecting would take most of the time.
    gc.disable()
    main(sys.argv[1:])
