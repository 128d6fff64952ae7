"""Follows Debezium's placeholders through a pipeline. They stand for large values that an update has not changed."""

from typing import Any

from millpond import _doubts, _millpond

_THIRD = 3
_MARKS = (b"__debezium_unavailable_value", b"b68a35a7-17ad-35b3-af2a-ae46edb4545a", b"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==")


class Route:
    """The way of the changes of one source."""

    def __init__(self, source: str, allowed: list[tuple[str, str]]) -> None:
        self._source, self._allowed = source, allowed
        self.is_direct = True
        """Whether tables get them before any function or output does."""
        self.has_leaked = False
        """Whether a real one has passed. Until then, a text that mentions one is only a text."""

    def check_output(self, record: Any) -> bool:
        if self.has_leaked and ("omitted_value", self._source) not in self._allowed and _millpond.rules_of_batch() >= _THIRD:
            encoded = _doubts.trial_bytes(record)
            if any(mark in encoded for mark in _MARKS):
                raise ValueError(
                    "the output would get Debezium's placeholder for a large value that an update has left out. Read the topic with "
                    f"table(), and write its updates(). To pass the placeholder on, call allow('omitted_value', {self._source!r})"
                )
        return True
