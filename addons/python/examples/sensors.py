"""Finds the highest reading of each sensor and minute of event time, and notices sensors that have gone silent."""

from dataclasses import dataclass
from datetime import datetime

import millpond as mp


@dataclass
class Reading:
    sensor: str
    value: float
    at: datetime


def watch(sensor: str, reading: Reading | None, last: mp.State[datetime]) -> str | None:
    if reading is None:  # the timeout has passed
        return f"{sensor} has been silent since {last.get()}"
    last.update(reading.at)
    return None


def build(app: mp.StreamingContext) -> None:
    readings, errors = app.source("readings", mp.FileSource("readings"), Reading).split_errors()
    errors.sink("errors", mp.FileSink("errors", format="json"))

    events = readings.event_time("time", lambda reading: reading.at, out_of_orderness=5)
    peaks, late = events.map(lambda reading: (reading.sensor, reading.value)).tumbling(60).reduce("peaks", mp.max).split_late()
    peaks.sink("peaks-out", mp.FileSink("peaks", format="json"))  # ((sensor, Window), peak)
    late.sink("late", mp.FileSink("late", format="json"))

    silent = readings.key_by(lambda reading: reading.sensor).map_with_state("last", watch, timeout=10)
    silent.sink("silent", mp.FileSink("silent"))
