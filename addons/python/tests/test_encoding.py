"""A value crosses the engine whole, or as its plain type. One that would lose a part stops the pipeline."""

import dataclasses
import enum
import itertools
import threading
from collections import defaultdict
from datetime import datetime, timedelta

import millpond as mp
import numpy
import pandas
import pytest
from millpond import _millpond
from pipelines import collect, outputs, source


@dataclasses.dataclass
class Guarded:
    number: int

    def __post_init__(self):
        self.lock = threading.Lock()


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (Guarded, "Guarded.lock would be lost"),
        (lambda _: defaultdict(itertools.count().__next__), "the factory of a defaultdict would be lost"),
    ],
)
def test_a_part_that_would_be_lost_stops_the_pipeline_whatever_takes_its_errors(pond, make, message):
    def build(app):
        collect(source(app).map(make).split_errors()[0])
        collect(app.dead_letters(), "letters")

    test = pond(build)
    with pytest.raises(mp.ConfigurationError, match=message):
        test.feed("in", [1]).tick()
    assert test.output("out") == test.output("letters") == []


def test_a_timestamp_of_pandas_becomes_a_datetime():
    assert repr(outputs(lambda texts: texts.map(pandas.Timestamp), ["2026-03-01"])) == repr([[datetime(2026, 3, 1)]])


def test_a_time_of_numpy_keeps_its_nanoseconds_and_is_cut_for_keys_and_sinks():
    time, span = numpy.datetime64("2026-03-01T10:00:00.000001999"), numpy.timedelta64(1999, "ns")
    assert repr(outputs(lambda same: same, [(time, span)])) == repr([[(time, span)]])
    assert _millpond.json([time, span, numpy.timedelta64(2, "M")]) == '["2026-03-01T10:00:00.000001","PT0.000001S","2 months"]'
    key = datetime(2026, 3, 1, 10, 0, 0, 1), timedelta(microseconds=1)
    assert outputs(lambda keys: keys.running_count("counts"), [(time, span)]) == [[(key, 1)]]


def test_a_time_of_numpy_has_these_bytes_and_is_read_without_its_ticks():
    details, plain = {"dtype": "timedelta64[ns]", "ticks": 1999}, timedelta(microseconds=1)
    parts = _millpond.encode((details, plain))[2:]
    head = (stored := _millpond.encode(numpy.timedelta64(1999, "ns"))).removesuffix(parts)
    assert head != stored and head.endswith(b"detailed\0details\0value")
    assert _millpond.decode(head + _millpond.encode(({"dtype": "timedelta64[ns]"}, 1999))[2:]) == numpy.timedelta64(1999, "ns")


def test_pandas_gets_integers_with_none_as_floats():
    def texts(rows: pandas.DataFrame):
        return rows["value"].dropna().map(str)

    assert outputs(lambda rows: rows.map_batches(texts, str), [5, None, 6]) == [["5.0", "6.0"]]


def test_a_migration_gets_the_plain_value_of_an_object_that_cannot_be_decoded(pond):
    def build(app):
        return source(app).reduce_state("kept", max)

    test = pond(build).feed("in", [("a", enum.Enum("Shade", "GREY").GREY)]).tick().stop_gracefully()
    mp.register(enum.Enum("Shade", "GRAY"))
    test.build = lambda app: build(app).schema(2, str.lower)
    assert test.tick().state("kept").get("a") == "grey"
