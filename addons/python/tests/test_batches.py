"""Vectorised functions."""

import dataclasses
import enum
from datetime import datetime, timedelta, timezone

import millpond as mp
import numpy
import pandas
import polars
import pyarrow
import pyarrow.compute
import pytest
from pipelines import collect, outputs


@dataclasses.dataclass
class Order:
    card: str
    cents: int


def with_arrow(orders: pyarrow.RecordBatch):
    return {"cents": pyarrow.compute.multiply(orders["cents"], 2), "card": orders["card"]}


def with_polars(orders: polars.DataFrame):
    return orders.with_columns(cents=polars.col("cents") * 2, unused=1)


def with_pandas(orders: pandas.DataFrame):
    return orders.assign(cents=orders.cents * 2)


def with_numpy(orders: dict[str, numpy.ndarray]):
    return orders | {"cents": orders["cents"] * 2}


@pytest.mark.parametrize("function", [with_arrow, with_polars, with_pandas, with_numpy])
def test_a_function_gets_the_form_that_its_annotation_names(function):
    doubled = outputs(lambda orders: orders.map_batches(function, Order), [Order("a", 1), Order("b", 2)], [])
    assert doubled == [[Order("a", 2), Order("b", 4)], []]


def test_values_of_all_types_come_back_and_none_is_not_nan():
    noon = datetime(2026, 12, 25, 12, 0, 0, 500, timezone(timedelta(hours=1)))
    rows = [
        {"b": True, "f": float("inf"), "raw": b"\0", "at": noon, "local": datetime(2026, 1, 1)},
        {"f": 1, "b": None, "new": "x"},
    ]
    missing = dict.fromkeys(["b", "f", "raw", "at", "local", "new"])
    assert outputs(lambda records: records.map_batches(lambda rows: rows, dict), rows) == [
        [missing | row for row in reversed(rows)]
    ]


def test_calls_end_after_max_rows_whatever_the_chunks_are():
    def size(numbers: numpy.ndarray):
        return numpy.array([len(numbers)])

    assert outputs(lambda numbers: numbers.map_batches(size, int, max_rows=5000), range(12_000)) == [[2000, 5000, 5000]]


@pytest.mark.parametrize(
    ("result", "message"),
    [
        (
            {"card": ["a"], "cents": [1.0]},
            r"\(card: string, cents: double\) do not fit the schema Order\(card: str, cents: int\)",
        ),
        ({"card": ["a"]}, "`cents` is missing"),
        ({"card": ["a", "b"], "cents": [1, None]}, "`cents` has missing values"),
        (None, "they are a NoneType"),
    ],
)
def test_results_that_do_not_fit_the_schema_are_refused(result, message):
    with pytest.raises(mp.TaskFailed, match=message):
        outputs(lambda orders: orders.map_batches(lambda _: result, Order), [1])


@pytest.mark.parametrize("other", ["2", 0.5])
def test_a_column_of_several_types_is_refused(other):
    with pytest.raises(mp.TaskFailed, match="`column_1` has values of several types"):
        outputs(lambda pairs: pairs.map_batches(lambda rows: rows, tuple), [("a", 2**60 + 1), ("b", other)])


def test_a_queue_takes_tables_and_records(pond):
    queue = mp.Queue()
    queue.push_rows(polars.DataFrame({"key": ["a", "b"] * 5000, "one": [1] * 10_000}), tuple[str, int])
    queue.push([("a", 1)])
    test = pond(lambda app: collect(app.source("in", queue).reduce_state("sums", mp.sum))).tick().crash().tick()
    assert sorted(test.output("out")) == [("a", 5000), ("a", 5001), ("b", 5000)]


class Kind(enum.Enum):
    HEAT = 1


@dataclasses.dataclass
class Reading:
    kind: Kind
    value: float | None
    limit: float


def test_the_annotations_of_a_class_give_types_that_the_values_do_not_show():
    def types(readings: polars.DataFrame):
        return {"value": [f"{readings.dtypes} {readings['kind'][0]}"]}

    assert outputs(lambda readings: readings.map_batches(types, str), [Reading(Kind.HEAT, None, 1)]) == [
        ["[String, Float64, Float64] HEAT"]
    ]


@pytest.mark.parametrize("number", [5, 2**60 + 1, -(2**63)])
@pytest.mark.parametrize("schema", [tuple, tuple[int | None]])
def test_integers_next_to_none_come_back_from_pandas(number, schema):
    def same(rows: pandas.DataFrame):
        return rows

    assert repr(outputs(lambda rows: rows.map_batches(same, schema), [(number,), (None,)])) == repr([[(number,), (None,)]])


@pytest.mark.parametrize(
    ("columns", "schema", "expected"),
    [
        (["cents"], dict, {"card": "a", "cents": 3}),
        (["cents"], tuple, ("a", 3)),
        (["cents"], tuple[int], (3,)),
        ("cents", tuple[str, int], ("a", 3)),
        ("cents", Order, Order("a", 3)),
        ("cents", int, 3),
    ],
)
def test_the_keys_of_groups_are_columns_if_the_schema_has_room(columns, schema, expected):
    def sums(orders: pandas.DataFrame):
        return orders.groupby("card")[columns].sum()

    assert outputs(lambda orders: orders.map_batches(sums, schema), [Order("a", 1), Order("a", 2)]) == [[expected]]
