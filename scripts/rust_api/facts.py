"""The lines of a listing, and the rule for whether today's API still satisfies one."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass


@dataclass(frozen=True)
class Fact:
    """A statement about a path. Later versions keep the statement, and may provide more or require less."""

    path: str
    statement: str
    provides: frozenset[str] = frozenset()
    requires: frozenset[str] = frozenset()

    def __str__(self) -> str:
        lists = (("PROVIDES", self.provides), ("REQUIRES", self.requires))
        return f"{self.path} {self.statement}" + "".join(f" {word} {' | '.join(sorted(of))}" for word, of in lists if of)

    @staticmethod
    def parse(line: str) -> "Fact":
        line, _, requires = line.partition(" REQUIRES ")
        line, _, provides = line.partition(" PROVIDES ")
        path, _, statement = line.partition(" ")
        return Fact(path, statement, frozenset(provides.split(" | ")) - {""}, frozenset(requires.split(" | ")) - {""})

    def satisfies(self, old: "Fact") -> bool:
        return self.statement == old.statement and self.provides >= old.provides and self.requires <= old.requires


def broken(released: set[Fact], current: Iterable[Fact]) -> list[str]:
    """Returns a message for each released fact that no longer holds."""
    by_path = defaultdict(list)
    for fact in current:
        by_path[fact.path].append(fact)
    messages = []
    for old in sorted(released, key=str):
        if not any(new.satisfies(old) for new in by_path[old.path]):
            instead = sorted(f"\n    now: {new}" for new in by_path[old.path] if new not in released)
            messages.append(f"{'changed' if instead else 'removed'}: {old}{''.join(instead)}")
    return messages
