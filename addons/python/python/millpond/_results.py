"""Collects the rows that `StreamingContext.run_to_end` returns."""

from collections import Counter
from typing import Any

from millpond.events import EventStream
from millpond.streams import DStream
from millpond.views import View


class Results:
    """The records that a stream or a view has had in one run."""

    def __init__(self, of: DStream[Any] | EventStream[Any] | View[Any]) -> None:
        self._batches: list[tuple[int, list[Any]]] = []
        self._is_view = isinstance(of, View)
        stream = of._rows() if isinstance(of, View) else of.into_stream() if isinstance(of, EventStream) else of
        if not isinstance(stream, DStream):
            raise TypeError(
                f"run_to_end returns the rows of a stream or of a view, but it got {of!r}. For a table, pass updates()"
            )
        stream.for_each_batch(self._add)

    def _add(self, records: list[Any], time_ms: int) -> None:
        # A recovery repeats the batches from this one on.
        while self._batches and self._batches[-1][0] >= time_ms:
            self._batches.pop()
        if records:
            self._batches.append((time_ms, records))

    def rows(self) -> list[Any]:
        """Returns them in their order, without the rows that have left a view again."""
        records = [record for _, batch in self._batches for record in batch]
        if not self._is_view:
            return records
        copies, rows = Counter[object](), {}
        for place, (row, change) in enumerate(records):
            weight, identity = change or (1, place)
            copies[identity] += weight
            rows[identity] = row
        return [rows[identity] for identity in copies.elements()]
