"""What happens when a function raises, or a record does not fit."""

import dataclasses
import json
import traceback
from datetime import datetime
from decimal import Decimal
from typing import Annotated, Literal
from uuid import UUID

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import until
from ordinary import Status
from parsers.documents import model, record, struct
from pipelines import collect, outputs, source


def parse(line):
    return int(line)


def test_an_exception_shows_the_users_line_and_the_way_out_but_not_the_record(pond):
    test = pond(lambda app: collect(source(app).map(str.strip).map(parse)))
    with pytest.raises(mp.TaskFailed) as raised:
        test.feed("in", ["1", " two "]).tick()
    for part in ["ValueError: invalid literal", "in parse: return int(line)", ".split_errors()", "batch 1000"]:
        assert part in str(raised.value)
    # The cause would quote the record in a traceback.
    assert "two" not in str(raised.value) and raised.value.__cause__ is None
    assert traceback.extract_tb(raised.value.__traceback__)[-1].line == "return int(line)"
    assert test.output("out") == []


def test_an_exception_that_quotes_no_record_is_the_cause(pond):
    test = pond(lambda app: collect(source(app).map(lambda line: 1 // int(line))))
    with pytest.raises(mp.TaskFailed) as raised:
        test.feed("in", ["0"]).tick()
    assert isinstance(raised.value.__cause__, ZeroDivisionError)


def test_a_corrected_program_computes_the_failed_batch(pond):
    test = pond(lambda app: collect(source(app).map(parse)))
    with pytest.raises(mp.TaskFailed):
        test.feed("in", ["1", "two"]).tick()
    test.build = lambda app: collect(source(app).map(len))
    assert test.tick().output("out") == [1, 3]


def test_a_lasting_failure_after_a_good_batch_stops_a_program_without_sinks(tmp_path):
    app, lines, seen = (
        mp.StreamingContext("app", directory=tmp_path, batch_interval=0.05, state_backend="memory"),
        mp.Channel(),
        [],
    )
    app.source("in", lines).for_each_batch(lambda batch, _: seen.extend(map(parse, batch)))
    with pytest.raises(mp.TaskFailed, match="invalid literal"), app.start():
        lines.push_blocking("1")
        until("the good batch", lambda: seen)
        lines.push_blocking("two")
    assert len(seen) <= 4


def test_split_errors_is_not_recommended_where_it_cannot_follow():
    with pytest.raises(mp.TaskFailed, match="has no time zone(.|\n)*Correct the program") as raised:
        outputs(lambda times: times.event_time("time", lambda at: at, out_of_orderness=0), [datetime(2026, 1, 1)])
    assert "split_errors" not in str(raised.value) and "try_map" not in str(raised.value)


def test_split_errors_keeps_the_order_and_covers_all_functions_before_it(pond):
    def build(app):
        good, failed = source(app).flat_map(str.split).map(parse).map(lambda number: 6 // number).split_errors()
        collect(good)
        collect(failed, "failed")

    test = pond(build).feed("in", ["1 0 x", None, "3"]).tick().crash().tick()
    failed = test.output("failed")
    assert test.output("out") == [6, 2]
    assert [(one.record, one.error.split(":")[0]) for one in failed] == [
        (0, "ZeroDivisionError"),
        ("x", "ValueError"),
        (None, "TypeError"),
    ]
    assert failed[1].traceback.splitlines()[1:3] == [
        '  File "test_errors.py", in parse',
        "    return int(line)",
    ]


def test_a_failed_record_has_no_address_that_a_replay_would_change():
    def refuse(record):
        raise KeyError(record)

    [[failed]] = outputs(lambda records: records.map(lambda _: object()).map(refuse).split_errors()[1], [1])
    assert (failed.record, failed.error) == ("<object object>", "KeyError: <object object>")


def test_a_generator_that_fails_half_way_leaves_nothing():
    def half(record):
        yield record
        raise ValueError

    assert outputs(lambda records: records.flat_map(half).split_errors()[0], [1]) == [[]]


@pytest.mark.parametrize(
    ("operator", "records", "message"),
    [
        (lambda s: s.flat_map(lambda _: None), [1], "flat_map has returned None"),
        (lambda s: s.map(lambda _: next(iter([]))), [1], "StopIteration"),
        (lambda s: s.map(lambda _: object()), [1], "type object cannot be encoded"),
        (lambda s: s.map(lambda _: "\ud800"), [1], "surrogates"),
        (lambda s: s.group_by_key(), ["word"], "a record of the type str is not a tuple of a key and a value"),
        (lambda s: s.running_count("c", key_type=int), [True], "a key of the type bool is no int"),
        (lambda s: s.running_count("c", key_type=int), [2**63], "is no int of 64 bits"),
        (lambda s: s.running_count("c"), [float("nan")], "cannot be a key"),
        (lambda s: s.running_count("c"), [[1]], "Use a tuple"),
        (lambda s: s.reduce_state("s", mp.sum), [("a", 2**62), ("a", 2**62)], "cannot add .* within 64 bits"),
        (lambda s: s.reduce_by_key(mp.sum), [("a", "one")], 'millpond.sum cannot take "one"'),
        (
            lambda s: s.update_active_by_key("s", lambda new, old: old + 1),
            [("a", 5)],
            r"unsupported operand.*\n  File",
        ),
        (lambda s: s.reduce_by_key_and_window("w", lambda a, b: a / 0, 1, 1), [("a", 1), ("a", 2)], "division by zero\n  File"),
    ],
)
def test_what_does_not_fit_fails_its_batch_and_is_named(operator, records, message):
    with pytest.raises(mp.TaskFailed, match=message) as raised:
        outputs(operator, records)
    assert "panicked" not in str(raised.value)


@dataclasses.dataclass
class Order:
    id: int
    at: datetime
    items: list[tuple[str, float]]
    note: str | None = None


def test_json_is_checked_against_the_annotations_of_its_class(pond):
    def build(app):
        orders, failed = app.source("in", mp.FileSource("in"), Order).split_errors()
        collect(orders)
        collect(failed.map(lambda failed: failed.error), "failed")

    good = {"id": 1, "at": "2026-12-25T10:00:00Z", "items": [["tea", 2]], "unknown": 0}
    test = pond(build).feed("in", [good, good | {"id": "1"}, "[]"]).tick()
    assert test.output("out") == [Order(1, datetime.fromisoformat("2026-12-25T10:00+00:00"), [("tea", 2.0)])]
    assert test.output("failed")[0] == "TypeError: Order.id must be int, but it is of the type str"
    assert test.output("failed")[1].startswith("TypeError: the record must be Order(id: int")


def test_json_that_is_deep_or_has_long_floats_is_read_like_python_reads_it(pond):
    lines = ["[" * 127 + "]" * 127, "[0.21291890726713458, 1.2345678901234567e-300, 2.638344616030823e-256]"]
    test = pond(lambda app: collect(app.source("in", mp.FileSource("in"), object).map(repr)))
    assert test.feed("in", lines).tick().output("out") == [repr(json.loads(line)) for line in lines]


def test_an_annotation_that_cannot_be_resolved_is_refused_and_hides_no_other(tmp_path):
    @dataclasses.dataclass
    class Event:
        at: "datetime"
        kind: "Unknown"  # noqa: F821

    assert mp._types.hints(Event) == {"at": datetime}
    with pytest.raises(TypeError, match="Event.kind"):
        mp.StreamingContext("app", directory=tmp_path).source("in", mp.FileSource("in"), Event)


CARD = "4111111111111111"


@pytest.mark.parametrize("make", [record, model, struct])
@pytest.mark.parametrize("annotation", [bool, Decimal, datetime, UUID, Status, Literal["a"], dict[str, bool], bool | list[int]])
def test_the_error_of_a_parser_names_the_field_but_no_value(pond, make, annotation):
    value = {CARD: CARD} if annotation == dict[str, bool] else f"#{CARD}"
    test = pond(lambda app: collect(app.source("in", mp.FileSource("in"), make(annotation))))
    with pytest.raises(mp.TaskFailed, match=r"\bk\b") as raised:
        test.feed("in", [{"k": value}]).tick()
    assert CARD not in "".join(traceback.format_exception(raised.value))


def tagged(name):
    return pydantic.create_model(name, k=(Literal[name], ...))


@pytest.mark.parametrize(
    "annotation",
    [
        Annotated[tagged("A") | tagged("B"), pydantic.Field(discriminator="k")],
        msgspec.defstruct("A", [], tag=True, tag_field="k") | msgspec.defstruct("B", [], tag=True, tag_field="k"),
    ],
)
def test_an_unknown_tag_stays_out_of_the_error(pond, annotation):
    test = pond(lambda app: collect(app.source("in", mp.FileSource("in"), annotation).split_errors()[1]))
    [failed] = test.feed("in", [{"k": CARD}]).tick().output("out")
    assert "k" in failed.error and CARD not in failed.error + failed.traceback
