"""Gives the parsers of a pipeline the flags of its directory, once for each start."""

from collections.abc import Callable
from typing import Any

from millpond.legacy.releases import NEWEST, Flags, flags_of

Facts = Callable[[], tuple[bool, bool]]
"""Returns whether a task replays a batch that an earlier release has committed, and whether its sinks have older rows."""


class SourceParser:
    """The function that makes the records of a source."""

    def __init__(self, make: Callable[[Flags], Any], format: str) -> None:
        self._make, self._is_json, self._is_planned = make, format == "json", format in ("json", "csv")
        self._use(flags_of(NEWEST, self._is_json))

    def select(self, number: int, is_replay: Callable[[], bool]) -> None:
        self._use(flags_of(number, self._is_json)._replace(is_replay=is_replay))

    def _use(self, flags: Flags) -> None:
        self.current = parser = self._make(flags)
        self._read: Callable[[Any], Any] = parser.document.read if self._is_planned else lambda record: parser.parse(record[0])

    def read(self, record: Any) -> Any:
        """Takes a pair of a value and its origin."""
        return self._read(record)


class Opening:
    """One start of an application."""

    def __init__(self, parsers: list[SourceParser]) -> None:
        self._parsers = parsers
        self._number = NEWEST
        self._tasks: dict[int, Facts] = {}

    def settle(self, task: int, number: int, facts: Facts) -> None:
        """The native module calls this before the first batch of each task. The tasks of a process share the parsers."""
        if not self._tasks:
            self._number = number
            for parser in self._parsers:
                parser.select(number, self.is_replay)
        self._tasks[task] = facts

    def is_inherited(self) -> bool:
        """Returns whether an earlier release has made keys in the directory."""
        return self._number < NEWEST

    def is_replay(self) -> bool:
        return any(facts()[0] for facts in list(self._tasks.values()))

    def has_older_rows(self) -> bool:
        return any(facts()[1] for facts in list(self._tasks.values()))
