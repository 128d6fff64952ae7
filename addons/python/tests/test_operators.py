"""The operators within a batch and over windows by arrival."""

import decimal
import operator
import re
import time

import millpond as mp
import pytest
from pipelines import collect, outputs, source

PAIRS = [("a", 1), ("b", 2), ("a", 3)]


def test_functions_of_single_records_apply_in_order():
    def words(lines):
        return lines.flat_map(str.split).filter(lambda word: word != "or").key_by(len).map_values(str.upper).map(list)

    assert outputs(words, ["to be or not", ""]) == [[[2, "BE"], [2, "TO"], [3, "NOT"]]]


def test_a_generator_is_run_to_its_end():
    def twice(record):
        yield from (record, record)

    assert outputs(lambda pairs: pairs.flat_map_values(twice), [("a", 1)]) == [[("a", 1), ("a", 1)]]


def test_a_stream_with_two_readers_is_computed_once_and_neither_sees_what_the_other_changes(pond):
    calls = []

    def build(app):
        lists = source(app).map(lambda number: calls.append(number) or [number])
        collect(lists.map(lambda numbers: numbers.append(0) or numbers), "changed")
        collect(lists, "plain")

    test = pond(build).feed("in", [7]).tick()
    assert (test.output("changed"), test.output("plain"), calls) == ([[7, 0]], [[7]], [7])


@pytest.mark.parametrize(
    ("function", "expected"), [(mp.count, (2, 1)), (mp.sum, (4, 2)), (mp.min, (1, 2)), (mp.max, (3, 2)), (operator.sub, (-2, 2))]
)
def test_values_are_reduced_by_key_in_the_order_of_the_records(function, expected):
    assert outputs(lambda pairs: pairs.reduce_by_key(function), PAIRS) == [[("a", expected[0]), ("b", expected[1])]]


def test_whole_batches_are_counted_reduced_and_transformed():
    assert outputs(lambda numbers: numbers.repartition(3).count(), [5, 6], []) == [[2], [0]]
    assert outputs(lambda numbers: numbers.reduce(mp.sum), [1, 2.5], []) == [[3.5], []]
    assert outputs(lambda numbers: numbers.union(numbers).transform(lambda all: [sorted(all)]), [2, 1]) == [[[1, 1, 2, 2]]]
    assert outputs(lambda words: words.count_by_value(), ["a", "b", "a"]) == [[("a", 2), ("b", 1)]]


@pytest.mark.parametrize(
    ("join", "expected"),
    [
        ("join", [("a", (1, "x")), ("a", (3, "x"))]),
        ("left_outer_join", [("a", (1, "x")), ("a", (3, "x")), ("b", (2, None))]),
        ("right_outer_join", [("a", (1, "x")), ("a", (3, "x")), ("c", (None, "y"))]),
        ("full_outer_join", [("a", (1, "x")), ("a", (3, "x")), ("b", (2, None)), ("c", (None, "y"))]),
        ("cogroup", [("a", ([1, 3], ["x"])), ("b", ([2], [])), ("c", ([], ["y"]))]),
    ],
)
def test_joins_pair_the_values_of_a_batch(join, expected):
    assert outputs(getattr(mp.DStream, join), PAIRS, others=[[("a", "x"), ("c", "y")]]) == [expected]


def test_streams_with_different_key_types_are_joined():
    def join(words, other):
        return words.running_count("counts", key_type=str).join(other)

    assert outputs(join, ["a"], others=[[("a", "x")]]) == [[("a", (1, "x"))]]


def test_windows_cover_the_last_batches():
    batches = ["a"], ["a", "b"], [], []
    assert outputs(lambda words: words.window("w", 2, 1), *batches) == [["a"], ["a", "a", "b"], ["a", "b"], []]
    assert outputs(lambda words: words.count_by_window("w", 2, 2), *batches) == [[], [3], [], [0]]
    counts = outputs(lambda words: words.count_by_value_and_window("w", 2, 1), *batches)
    assert counts == [[("a", 1)], [("a", 2), ("b", 1)], [("a", 1), ("b", 1)], []]


def test_a_window_with_python_functions_keeps_the_order_and_subtracts_what_leaves():
    batches = [("k", "x")], [("k", "y")], [("k", "z")]
    joined = outputs(lambda pairs: pairs.reduce_by_key_and_window("w", operator.add, 2, 1), *batches)
    assert joined == [[("k", "x")], [("k", "xy")], [("k", "yz")]]
    sums = outputs(
        lambda pairs: pairs.reduce_by_key_and_window("w", operator.add, 2, 1, inverse=operator.sub), [(1, 5)], [(1, 2)], [], []
    )
    assert sums == [[(1, 5)], [(1, 7)], [(1, 2)], [(1, 0)]]


def test_equal_numbers_are_one_key_and_a_bool_is_another():
    counts = outputs(lambda keys: keys.running_count("counts"), [1, 1.0, True, (0.0,), (-0.0,)])
    assert repr(counts) == "[[((0.0,), 2), (1, 2), (True, 1)]]"


def test_a_name_of_pyspark_is_answered_with_ours(tmp_path):
    lines = source(mp.StreamingContext("app", directory=tmp_path))
    for theirs, ours in [("flatMap", "flat_map"), ("foreachRDD", "for_each_batch"), ("pprint", "print")]:
        with pytest.raises(AttributeError, match=f"Its name is '{ours}'"):
            getattr(lines, theirs)


def test_what_cannot_work_is_refused_when_it_is_described(tmp_path):
    async def look_up(record): ...

    lines = source(mp.StreamingContext("app", directory=tmp_path))
    for describe, message in [
        (lambda: lines.map(look_up), "async function"),
        (lambda: lines.map("upper"), "needs a function"),
        (lambda: lines.reduce_by_key(sum), "millpond.sum"),
        (lambda: lines.running_count("counts", key_type=float), "str, int or bytes"),
        (lambda: lines.running_count("in"), "named 'in' already"),
        (lambda: lines.served(), "must directly follow"),
        (lambda: lines.count().split_errors(), "must follow map"),
        (lambda: lines.window("w", 0.0001, 1), "whole milliseconds"),
        (lambda: lines.sink("out", "out"), "such as FileSink"),
    ]:
        with pytest.raises((TypeError, ValueError), match=message):
            describe()


def test_a_set_that_a_function_returns_has_an_order(pond):
    letters = list("abcdefghij")
    assert pond(lambda app: collect(source(app).flat_map(set))).feed("in", [letters[::-1]]).tick().output("out") == letters


def test_a_channel_feeds_one_source(tmp_path):
    app, other = mp.StreamingContext("a", directory=tmp_path / "a"), mp.StreamingContext("b", directory=tmp_path / "b")
    channel = mp.Channel()
    app.source("first", channel).print()
    with pytest.raises(mp.ConfigurationError, match="only one source"):
        app.source("second", channel)
    other.source("first", channel).print()
    with app.start(), pytest.raises(mp.ConfigurationError, match="only one source"):
        other.start()


def test_a_transform_can_get_the_batches_that_were_missed(tmp_path):
    for _ in range(2):
        app = mp.StreamingContext("app", directory=tmp_path / "pond", batch_interval=0.05)
        sizes = app.source("in", lines := mp.Channel()).transform(lambda batch: [len(batch)], every_batch=True)
        sizes.sink("out", mp.FileSink(tmp_path / "out"))
        with app.start():
            lines.push_blocking("a")
        time.sleep(0.3)
    times = sorted(int(re.search(r"\d{13}", batch.name)[0]) for batch in (tmp_path / "out").glob("[!._]*"))
    assert len(times) > 6
    assert times == list(range(times[0], times[-1] + 1, 50))


def test_the_results_of_one_record_pass_each_step_together():
    def add(line):
        line[0]["total"] += line[1]
        return line[0]

    def totals(orders):
        return orders.flat_map(lambda order: ((order, cents) for cents in (1, 2, 3))).map(add).map(lambda order: order["total"])

    assert outputs(totals, [{"total": 0}] * 500) == [[6] * 1500]


def test_the_precision_of_a_paused_generator_does_not_apply_to_later_steps():
    def thirds(count):
        with decimal.localcontext(decimal.Context(prec=3)):
            yield from (decimal.Decimal(1) / 3 for _ in range(count))

    assert outputs(lambda counts: counts.flat_map(thirds).map(lambda third: str(third + 1000)), [600]) == [["1000.333"] * 600]
