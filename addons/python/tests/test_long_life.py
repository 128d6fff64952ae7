"""The slow troubles of a service: outages, hangs, overload, poison, and the limits of its process."""

import asyncio
import json
import shutil
import socket
import subprocess
import sys
import threading
import time
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import millpond as mp
import pytest
from conftest import LIMIT_SECONDS, lines_in, put, until
from pipelines import collect, source
from pyarrow import parquet
from test_changes import psql
from test_connectors import create


@pytest.fixture(autouse=True)
def in_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def application(name="life", **settings):
    settings = {"batch_interval": 0.1, "partitions": 1, "graceful_stop_timeout": LIMIT_SECONDS} | settings
    app, channel = mp.StreamingContext(name, directory="pond", **settings), mp.Channel()
    return app, channel, app.source("in", channel)


def command(*arguments):
    done = subprocess.run([sys.executable, "-m", "millpond", *arguments], capture_output=True, text=True)
    return done.stdout + done.stderr


def processed(running):
    async def wait():
        await running.processed(LIMIT_SECONDS)

    asyncio.run(wait())


def verdict():
    with urllib.request.urlopen(f"http://{Path('pond/console').read_text()}/status") as response:
        return json.load(response)["summary"]["verdict"]["sentence"]


class Store:
    cursor, is_away = None, False

    def __init__(self):
        self.records = []

    def read_cursor(self, key):
        if self.is_away:
            raise ConnectionError("refused")
        return self.cursor

    def commit(self, new):
        if self.read_cursor(new.key) != new.previous:
            return False
        self.cursor = new.cursor
        self.records += new.records
        return True


@pytest.mark.parametrize("is_served", [True, False])
def test_committed_state_is_read_while_a_sink_is_away(is_served):
    (app, channel, words), store = application(console="127.0.0.1:0"), Store()
    counts = words.running_count("counts")
    (counts.served() if is_served else counts).sink("out", mp.TransactionalSink(lambda: store))
    with app.start() as running:
        channel.push_blocking("a")
        processed(running)
        store.is_away = True
        channel.push_blocking("a")
        until("the verdict", lambda: "refused" in verdict())
        assert running.state(counts).get("a") == 1
        store.is_away = False
    assert store.records == [("a", 1), ("a", 2)]


def test_pushes_during_an_outage_stay_in_the_batches_of_their_arrival(tmp_path):
    (app, channel, beats), store = application(), Store()

    def watch(device, beat, state):
        return state.update(beat) if beat else f"{device} is offline"

    beats.map_with_state("alive", watch, timeout=5).sink("alarms", mp.FileSink("alarms"))
    beats.count().sink("out", mp.TransactionalSink(lambda: store))
    with app.start():
        for beat in range(1, 1000):
            store.is_away = 5 < beat < 75
            channel.push_blocking(("pump", beat))
            if sum(store.records) > 75:
                break
            time.sleep(0.1)
    assert (lines_in(tmp_path / "alarms"), sum(store.records)) == ([], beat) and max(store.records) < 40


@pytest.mark.parametrize("pushed", ["rows", "orders"])
def test_after_an_outage_no_record_overtakes_its_row(tmp_path, pushed):
    (app, channel, received), store, logged, fetched = application(), Store(), [], set()

    class Log:
        def partitions(self):
            return ["only"]

        def ends(self, _):
            return range(len(logged))

        def fetch(self, _, offset, limit):
            records = list(enumerate(logged))[offset : offset + limit]
            fetched.update(records)
            return records

    read = app.source("log", mp.PartitionedSource(Log))
    rows, orders = (received, read) if pushed == "rows" else (read, received)
    add_row, add_order = (channel.push_blocking, logged.append)[:: 1 if pushed == "rows" else -1]
    joined = orders.key_by(int).left_join_table(rows.key_by(int).to_table("rows").without_waiting())
    joined.filter(lambda pair: pair[1][1] is not None).count().sink("out", mp.TransactionalSink(lambda: store))
    with app.start() as running:
        processed(running)
        store.is_away = True
        time.sleep(2)
        for number in range(10):
            add_row(number)
            time.sleep(0.1)
        until("the rows of the log", lambda: len(fetched) == len(logged))
        for number in range(10):
            add_order(number)
        store.is_away = False
        until("ten joined orders", lambda: sum(store.records) == 10)


def test_a_stop_ends_the_wait_for_a_sink():
    (app, _, words), store = application(console="127.0.0.1:0", graceful_stop_timeout=1), Store()
    words.sink("out", mp.TransactionalSink(lambda: store))
    running = app.start()
    store.is_away = True
    until("the verdict", lambda: "refused" in verdict())
    with pytest.raises(mp.StoppedError, match="sink `out`"):
        running.stop_gracefully()
    until("the end", lambda: not running.is_running())


def test_a_function_that_hangs_is_named_with_its_stack_and_its_records(caplog):
    (app, channel, words), released = application(console="127.0.0.1:0"), threading.Event()

    def ask_the_mainframe(_):
        return released.wait(LIMIT_SECONDS)

    words.map(ask_the_mainframe).sink("out", mp.FileSink("out"))
    with app.start():
        channel.push_blocking("stuck")
        until("the stack", lambda: "in ask_the_mainframe" in caplog.text)
        assert "operator `" in verdict() and "Keeping up" not in verdict()
        assert json.loads(command("records", "pond"))["value"] == '"stuck"'
        released.set()


def test_code_that_blocks_the_loop_of_calls_is_named_with_its_stack(caplog):
    (app, channel, words), released = application(), threading.Event()

    async def ask_without_await(_):
        return released.wait(LIMIT_SECONDS)

    words.map_async("risk", str, ask_without_await, mp.Calls(timeout=0.2)).sink("out", mp.FileSink("out", format="json"))
    with app.start():
        channel.push_blocking("stuck")
        until("the stack", lambda: "in ask_without_await" in caplog.text)
        released.set()


def test_a_function_that_hangs_after_an_outage_is_named(caplog):
    (app, channel, words), store, released = application(console="127.0.0.1:0"), Store(), threading.Event()

    def hang_once_it_is_back(_):
        return store.is_away or released.wait(LIMIT_SECONDS)

    words.map(hang_once_it_is_back).sink("out", mp.TransactionalSink(lambda: store))
    with app.start():
        store.is_away = True
        channel.push_blocking("a")
        until("the outage", lambda: "sink `out`" in (said := verdict()) and "refused" in said)
        store.is_away = False
        until("the stack", lambda: "in hang_once_it_is_back" in caplog.text)
        assert "operator `" in verdict()
        released.set()


def test_a_read_during_a_replay_does_not_wait_for_the_batch_after_it():
    app, channel, words = application(checkpoint_interval=3600)
    replaying, is_asked = threading.Event(), threading.Event()

    async def look_up(word):
        if word == "b":
            is_asked.set()
            raise ConnectionError("refused")

    def slow_in_replay(pair):
        time.sleep(0.5 * replaying.is_set())
        return pair[0]

    counts = words.map_async("risk", str, look_up).map(slow_in_replay).running_count("counts").served()
    counts.sink("out", mp.FileSink("out"))
    running = app.start()
    channel.push_blocking("a")
    processed(running)
    channel.push_blocking("b")
    assert is_asked.wait(LIMIT_SECONDS)
    replaying.set()
    try:
        for _ in range(10):
            running.stop()
            running = app.start()
            assert running.state(counts).get("a") == 1
    finally:
        running.stop()


def test_no_awaitable_needs_a_thread_of_the_executor():
    app, channel, words = application()
    counts = words.running_count("counts")

    async def main():
        with ThreadPoolExecutor() as closed:
            asyncio.get_running_loop().set_default_executor(closed)
        async with await app.start_async() as running:
            await running.ready()
            await asyncio.gather(*(channel.push("a") for _ in range(100)))
            await running.committed(await running.processed())
            return await running.state(counts).get_async("a")

    assert asyncio.run(main()) == 100


def test_an_overloaded_application_stops_gracefully_and_a_changed_one_does_the_rest(tmp_path):
    app, channel, words = application(graceful_stop_timeout=15)
    words.map(lambda word: time.sleep(0.1) or word).running_count("counts").sink("out", mp.FileSink("out"))
    with app.start():
        for _ in range(600):
            channel.push_blocking("a")
    assert "a\t600" not in lines_in(tmp_path / "out")
    app, _, words = application(batch_interval=0.05)
    words.running_count("counts").sink("out", mp.FileSink("out"))
    app.start().stop_gracefully()
    assert lines_in(tmp_path / "out")[-1] == "a\t600"


def without_errors(stream):
    results, errors = stream.split_errors()
    errors.sink("errors", mp.FileSink("errors", format="json"))
    return results


def many(words):
    return words.flat_map(lambda word: [(word, 1)] * 300)


def timed(words):
    return words.event_time("time", lambda _: 1_700_000_000_000, out_of_orderness=0)


SLOW = {
    "fold_state": lambda words, slow: many(words).fold_state("sums", 0, slow),
    "reduce_state": lambda words, slow: many(words).reduce_state("sums", slow),
    "reduce_by_key": lambda words, slow: many(words).reduce_by_key(slow),
    "split reduction": lambda words, slow: without_errors(many(words).reduce_by_key(slow)),
    "split map": lambda words, slow: without_errors(many(words).map(slow)),
    "event": lambda words, slow: many(timed(words)).map(slow).into_stream(),
    "model": lambda words, slow: many(words).map(slow, model=mp.Deploy("model", b"1", int)),
}


@pytest.mark.parametrize("case", SLOW)
def test_slow_calls_for_one_input_give_signs_of_life_at_which_a_stop_ends_them(case):
    (app, channel, words), calls = application(), []
    SLOW[case](words, lambda *_: calls.append(time.sleep(0.1)) or 1).sink("out", mp.FileSink("out"))
    running = app.start()
    channel.push_blocking("a")
    until("a call", lambda: calls)
    running.stop()
    assert len(calls) < 100


@pytest.mark.parametrize("count", [0, 1, 17, 5000])
def test_the_results_of_one_record_keep_their_order_in_pieces(tmp_path, count):
    def steps(stream):
        numbers = stream.flat_map(lambda word: range(count)).filter(lambda number: number % 3 != 1)
        return numbers.flat_map(lambda number: [number, -number]).map(str)

    app, channel, words = application(batch_interval=0.05)
    without_errors(steps(words)).sink("split", mp.FileSink("split"))
    steps(timed(words)).into_stream().sink("events", mp.FileSink("events"))
    with app.start():
        channel.push_blocking("a")
        channel.push_blocking("b")
    expected = [str(sign * number) for number in range(count) if number % 3 != 1 for sign in (1, -1)]
    assert lines_in(tmp_path / "split") == lines_in(tmp_path / "events") == expected * 2


@pytest.mark.parametrize("count", [3, 17, 5000])
def test_a_failed_reduction_is_split_off_with_all_its_values_and_the_other_keys_go_on(tmp_path, count):
    def add(total, number):
        return total + int(number)

    app, channel, words = application(batch_interval=0.05)
    pairs = words.flat_map(lambda keys: [(key, one) for key in keys for one in [1] * count + [key, 1]])
    sums, errors = pairs.reduce_by_key(add).map_values(lambda total: total - count - 1).split_errors()
    sums.sink("out", mp.FileSink("out"))
    shown = errors.map(lambda failed: f"{failed.record[0]} {len(failed.record[1])} {failed.traceback.splitlines()[1:-1]}")
    shown.sink("errors", mp.FileSink("errors"))
    with app.start():
        channel.push_blocking("a12b345cd6789e")
    frames = ['  File "test_long_life.py", in add', "    return total + int(number)"]
    assert sorted(lines_in(tmp_path / "out")) == [f"{key}\t{key}" for key in "123456789"]
    assert sorted(lines_in(tmp_path / "errors")) == [f"{key} {count + 2} {frames}" for key in "abcde"]


@pytest.mark.parametrize("count", [1, 9, 17, 5000])
def test_a_reduction_in_pieces_has_each_value_once_and_in_order(tmp_path, count):
    app, channel, words = application(batch_interval=0.05)
    pairs = words.flat_map(lambda word: [(word, f"{number},") for number in range(count)])
    pairs.fold_state("all", "", lambda a, b: a + b).sink("folded", mp.FileSink("folded"))
    pairs.reduce_by_key(lambda a, b: a + b).sink("values", mp.FileSink("values"))
    pairs.reduce_by_key(lambda a, b: a + b).map(tuple).sink("pairs", mp.FileSink("pairs"))
    with app.start():
        channel.push_blocking("a")
    for name in "folded", "values", "pairs":
        assert lines_in(tmp_path / name) == ["a\t" + "".join(f"{number}," for number in range(count))]


def test_a_stop_withdraws_the_first_plan_of_a_topic_that_is_read_from_its_beginning(tmp_path, brokers):
    topic, is_busy = f"t{uuid.uuid4().hex}", threading.Event()
    create(brokers, topic)
    app, channel, words = application("writer")
    words.flat_map(lambda word: [word] * 400).sink("topic", mp.KafkaSink(brokers, topic))
    with app.start():
        channel.push_blocking("a")

    def counting(pause, **options):
        app = mp.StreamingContext(topic, directory="counting", partitions=1, **options)
        words = app.source("in", mp.KafkaSource(brokers, topic)).map(lambda word: is_busy.set() or time.sleep(pause) or word)
        words.running_count("counts").sink("out", mp.FileSink("out"))
        return app.start()

    with counting(0.2, graceful_stop_timeout=15):
        until("the first batch", is_busy.is_set)
    assert "a\t400" not in lines_in(tmp_path / "out")
    with counting(0):
        until("all words", lambda: lines_in(tmp_path / "out")[-1:] == ["a\t400"])


def dead_letters_of(tmp_path, build, records, good):
    """Runs each record in a batch of its own, and then replays them all."""
    name = uuid.uuid4().hex
    for pushed in (records, []):
        app, channel, stream = application(name, checkpoint_interval=3600)
        build(stream).sink("out", mp.FileSink("out"))
        app.dead_letters().sink("dead", mp.FileSink("dead", format="json"))
        running = app.start()
        for record in pushed:
            channel.push_blocking(record)
            processed(running)
        until("the good records", lambda: lines_in(tmp_path / "out") == good and lines_in(tmp_path / "dead"))
        processed(running)
        running.stop()
    return [json.loads(line) for line in lines_in(tmp_path / "dead")]


@pytest.mark.parametrize("server", ["postgres", "brokers"])
def test_a_record_that_a_server_refuses_is_a_dead_letter(tmp_path, request, server):
    address, name = request.getfixturevalue(server), f"t{uuid.uuid4().hex}"
    if server == "postgres":
        psql(address, f"CREATE TABLE {name} (key text, text text CHECK (length(text) < 9))")
    else:
        create(address, name)

    def build(sizes):
        sink = mp.PostgresSink if server == "postgres" else mp.KafkaSink
        sizes.map(lambda size: ("key", "x" * size)).sink("server", sink(address, name))
        return sizes

    [dead] = dead_letters_of(tmp_path, build, [1, 2_000_000, 3], ["1", "3"])
    assert dead["value"] == "2000000" and "sink `server`" in dead["error"]


TRIGGER = """CREATE TABLE {0} (number int);
CREATE FUNCTION {0}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'no' USING ERRCODE = '45000'; END $$;
CREATE TRIGGER {0} BEFORE INSERT ON {0} FOR EACH ROW WHEN (NEW.number = 2) EXECUTE FUNCTION {0}()"""


@pytest.mark.parametrize("fault", ["trigger", "field", "field of CSV"])
def test_one_record_that_does_not_fit_among_others_is_a_dead_letter(tmp_path, postgres, fault):
    name = f"t{uuid.uuid4().hex}"
    psql(postgres, TRIGGER.format(name))
    sink = mp.FileSink("table", format="csv", columns=["number"]) if "CSV" in fault else mp.PostgresSink(postgres, name)

    def build(numbers):
        numbers.map(lambda n: {"number": n} | ({"extra": 1} if n == 2 and "field" in fault else {})).sink("table", sink)
        return numbers

    [dead] = dead_letters_of(tmp_path, build, [1, 2, 3], ["1", "3"])
    assert dead["value"] == "2" and "sink `table`" in dead["error"]


def test_a_column_that_all_records_lack_makes_no_dead_letters(tmp_path, postgres):
    (app, channel, numbers), name = application(), f"t{uuid.uuid4().hex}"
    psql(postgres, f"CREATE TABLE {name} (number int, twice int)")
    numbers.map(lambda n: {"number": n, "twice": 2 * n}).sink("table", mp.PostgresSink(postgres, name))
    app.dead_letters().sink("dead", mp.FileSink("dead", format="json"))
    with pytest.raises(mp.ConfigurationError, match="twice"), app.start() as running:
        channel.push_blocking(1)
        processed(running)
        psql(postgres, f"ALTER TABLE {name} DROP twice")
        channel.push_blocking(2)
        processed(running)
    assert lines_in(tmp_path / "dead") == []


async def price(text):
    return int(text) if text.isdigit() else threading.Lock()


async def charge(call):
    return await price(call.request)


def over_event_time(pairs):
    return pairs.event_time("time", lambda pair: pair[0], out_of_orderness=0.5, in_silence="stand_still")


def at_timeout(key, text, state):
    return state.update(text) if text else int(state.get())


LATER = {
    "look-up": lambda pairs: pairs.map_async("it", lambda pair: pair[1], price).map(lambda pair: pair[1]),
    "effect": lambda pairs: pairs.call_after_commit("it", charge).map(lambda pair: pair[1]),
    "timeout": lambda pairs: pairs.map_with_state("it", at_timeout, timeout=0.2),
    "event": lambda pairs: over_event_time(pairs).map_with_state("it", lambda key, text, state: int(text)),
    "window": lambda pairs: pairs.window("it", 1, 1).map(lambda pair: int(pair[1])),
}


@pytest.mark.parametrize("kind", LATER)
def test_a_record_that_fails_after_its_arrival_is_a_dead_letter(tmp_path, kind):
    records = [(1000, "7"), (2000, "many"), (3000, "7"), (4000, "0")]
    assert len(dead_letters_of(tmp_path, lambda pairs: LATER[kind](pairs).filter(bool), records, ["7", "7"])) == 1


def test_the_person_on_call_lists_the_records_skips_one_and_drops_a_state(tmp_path):
    def run(*pushed):
        app, channel, pairs = application()
        pairs.for_each_batch(lambda records, _: [1 / len(key) for key, _ in records])
        pairs.reduce_state("sums", lambda total, value: total + value).sink("out", mp.FileSink("out"))
        with app.start():
            for pair in pushed:
                channel.push_blocking(pair)

    run(("ada", "many"))
    with pytest.raises(mp.TaskFailed, match="concatenate"):
        run(("ada", 1))
    command("forget", "pond", "sums", "ada")
    run()
    with pytest.raises(mp.TaskFailed, match="division") as raised:
        run(("", 5))
    assert raised.value.exit_code == 70
    assert "start it, and repeat" in command("records", "pond")
    with pytest.raises(mp.TaskFailed, match="division"):
        run()
    command("skip", "pond", "in", json.loads(command("records", "pond"))["origin"])
    run(("ada", 2))
    assert lines_in(tmp_path / "out") == ["ada\tmany", "ada\t1", "ada\t3"]


def test_dead_letters_do_not_cancel_the_effects_of_other_records(tmp_path):
    (app, channel, pairs), begun, released = application(), [], threading.Event()

    async def slow(call):
        begun.append(call.request)
        while not released.is_set():
            await asyncio.sleep(0.01)
        return call.request

    outcomes = pairs.map_values(int).call_after_commit("it", slow, calls=mp.Calls(timeout=LIMIT_SECONDS))
    outcomes.map(lambda pair: pair[1]).sink("out", mp.FileSink("out"))
    app.dead_letters().sink("dead", mp.FileSink("dead", format="json"))
    with app.start() as running:
        for text in ("1", "bad", "2", "worse", "3"):
            channel.push_blocking(("ada", text))
            processed(running)
            until("the first call", lambda: begun)
        released.set()
    assert (begun, lines_in(tmp_path / "out")) == ([1, 2, 3], ["1", "2", "3"])


def test_refused_cards_do_not_fill_the_limit_of_open_calls(tmp_path):
    async def charge(call):
        if call.key % 2:
            raise OSError("refused")

    for first in (0, 100):
        app, channel, pairs = application()
        outcomes = pairs.call_after_commit("it", charge, calls=mp.Calls(max_open=20))
        outcomes.map(lambda pair: pair[0].key).sink("out", mp.FileSink("out"))
        running = app.start()
        for card in range(first, first + 100):
            channel.push_blocking((card, "100"))
        until("the good cards", lambda first=first: len(lines_in(tmp_path / "out")) == first // 2 + 50)
        running.stop()


def test_pushes_that_open_calls_hold_back_have_a_lag():
    (app, channel, words), released = application(), threading.Event()

    async def mail(_):
        while not released.is_set():
            await asyncio.sleep(0.01)

    def lag(unit):
        lines = [line for line in running.prometheus().splitlines() if line.startswith(f"millpond_lag_{unit}")]
        return sum(float(line.split()[-1]) for line in lines)

    words.call_after_commit("mail", mail, mp.Calls(max_open=1)).sink("out", mp.FileSink("out"))
    with app.start() as running:
        try:
            until(
                "a lag",
                lambda: channel.push_blocking(("ada", 1)) or (lag("records") > 0 and lag("seconds") > 1) or time.sleep(0.2),
            )
        finally:
            released.set()


def test_without_a_sink_the_failing_push_is_listed():
    def run(*texts):
        app = mp.StreamingContext("life", directory="pond", batch_interval=0.05, checkpoint_interval=3600, partitions=1)
        app.source("in", channel := mp.Channel()).map(int).running_count("counts").served()
        with pytest.raises(mp.Error, match="invalid literal"), app.start() as running:
            for text in texts:
                channel.push_blocking(text)
            running.await_termination(LIMIT_SECONDS)

    run("1", "many")
    command("records", "pond")
    run()
    assert any("many" in json.loads(line)["value"] for line in command("records", "pond").splitlines())


def test_a_new_disk_of_an_application_with_a_store_takes_an_order(tmp_path):
    def run(text):
        app, channel, texts = application(store=(tmp_path / "store").as_uri())
        counts = texts.map(int).running_count("counts")
        with app.start() as running:
            channel.push_blocking(text)
            processed(running)
            return running.state(counts).get(1)

    with pytest.raises(mp.Error, match="invalid literal"):
        run("many")
    shutil.rmtree("pond")
    assert "`orders`" in command("skip", "pond")
    Path("pond/orders").mkdir(parents=True)
    command("skip", "pond")
    assert run("1") == 1


def in_state(key, value, state):
    state.update((state.get() or 0) + 1)
    if value:
        state.set_timer(10_000)
    return key, state.get()


def in_collection(key, value, entries):
    if isinstance(entries, mp.List):
        entries.extend(range(100))
    else:
        entries.update((len(entries), 0) for _ in range(100))
    return key, len(entries) // 100


@pytest.mark.parametrize(
    ("kind", "has_event_time"), [(mp.State, True), (mp.Map, True), (mp.Map, False), (mp.SortedMap, False), (mp.List, False)]
)
def test_an_order_drops_what_one_key_has_and_so_does_the_replay(tmp_path, kind, has_event_time):
    def run(*pushed):
        app, channel, pairs = application(checkpoint_interval=3600)
        if has_event_time:
            pairs = pairs.event_time("time", lambda pair: pair[1], out_of_orderness=0.5, in_silence="stand_still")
        counts = (
            pairs.map_with_state("it", in_state) if kind is mp.State else pairs.map_with_collection("it", kind, in_collection)
        )
        counts.sink("out", mp.FileSink("out"))
        running = app.start()
        for pair in pushed:
            channel.push_blocking(pair)
        processed(running)
        running.stop()
        lines = [line.split() for line in lines_in(tmp_path / "out")]
        return ["".join(count for key, count in lines if key == name) for name in ("ada", "bob", "eve")]

    run(("ada", 1000), ("bob", 1000), ("eve", 1000), ("ada", 2000))
    for key in ("ada", "eve"):
        command("forget", "pond", "it", key)
    run(("ada", 3000), ("bob", 3000))
    # Over event time, the second record of `ada` has waited for the watermark. The timer of `eve` is gone.
    expected = ["11234", "123", "1"] if kind is mp.State else ["1123" if has_event_time else "1212", "12", "1"]
    assert run(("ada", 4000), ("end", 20_000)) == expected


def test_the_results_of_a_generator_are_passed_on_in_pieces_and_files_roll(tmp_path):
    (app, channel, counts), made = application(), [0]

    def numbers(count):
        for made[0] in range(count):
            yield made[0]

    held = counts.flat_map(numbers).map(lambda number: made[0] - number).reduce(max)
    held.sink("out", mp.FileSink("out", roll_interval=3600))
    with app.start() as running:
        for _ in range(2):
            channel.push_blocking(50_000)
            processed(running)
        assert not lines_in(tmp_path / "out")
    assert [int(line) < 1000 for line in lines_in(tmp_path / "out")] == [True, True]
    assert len(list(tmp_path.glob("out/batch-*/*"))) == 1


COLLECTING = {
    "two readers": lambda texts: texts.filter(lambda text: text < "3").union(texts.filter(lambda text: text >= "3")),
    "groups": lambda texts: texts.key_by(len).group_by_key().flat_map(lambda group: group[1]),
    "distinct keys": lambda texts: texts.count_by_value(),
}


@pytest.mark.parametrize("kind", COLLECTING)
def test_records_that_a_batch_collects_stay_within_its_memory_from_the_first_one(tmp_path, kind):
    (tmp_path / "in").mkdir()
    (tmp_path / "in/lines").write_text("".join(f"{number}\n" for number in range(300)))
    app = mp.StreamingContext("life", directory="pond", batch_interval=0.1, memory_bytes=64 << 20)
    lines = app.source("in", mp.FileSource("in", existing_files=True))
    texts = lines.flat_map(lambda line: (f"{line}-{number}" for number in range(400)))
    COLLECTING[kind](texts).count().sink("out", mp.FileSink("out"))
    with app.start():
        until("all records", lambda: sum(map(int, lines_in(tmp_path / "out"))) == 120_000)
    # A tenth of the memory, at 128 bytes each.
    assert max(map(int, lines_in(tmp_path / "out"))) < 52_500


def test_large_checkpoints_of_delta_become_rarer_and_keep_their_tombstones(tmp_path):
    log = tmp_path / "table/_delta_log"

    def write_until(checkpoints):
        app, channel, rows = application(batch_interval=0.02)
        rows.sink("out", mp.DeltaSink(log.parent, {"n": int}, commit_interval=0, commit_limit_bytes=1))
        with app.start() as running:
            while len(list(log.glob("*.parquet"))) < checkpoints:
                channel.push_blocking((1,))
                processed(running)

    write_until(0)
    removals = [{"path": f"old-{n}", "deletionTimestamp": int(1000 * time.time()), "dataChange": False} for n in range(15_000)]
    put(log, f"{len(list(log.glob('*.json'))):020}.json", "".join(json.dumps({"remove": one}) + "\n" for one in removals))
    write_until(1)
    write_until(2)
    first, second, *_ = sorted(log.glob("*.parquet"))
    assert int(second.name[:20]) - int(first.name[:20]) >= 60
    assert sum(one["path"].startswith("old-") for one in parquet.read_table(second)["remove"].to_pylist() if one) == 15_000


def test_state_with_more_files_than_the_process_may_open_keeps_working(tmp_path, start):
    program = start("""
import resource, millpond as mp
resource.setrlimit(resource.RLIMIT_NOFILE, (128, 128))
app = mp.StreamingContext("many", directory="pond", batch_interval=1, checkpoint_interval=1, partitions=1, threads=2,
                          recovery_attempts=0, graceful_stop_timeout=100)
words = app.source("in", mp.FileSource("in", existing_files=True))
for number in range(40):
    words.running_count(f"counts{number}")
words.sink("out", mp.FileSink("out"))
app.run()
""")
    for word in "abcd":
        put(tmp_path / "in", word, f"{word}\n")
        program.until("the word", lambda word=word: word in lines_in(tmp_path / "out"))
    assert program.end() == 0, program.said()


def test_systemd_hears_of_readiness_life_and_the_stop(start):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("notify")
        systemd.settimeout(LIMIT_SECONDS)
        code = "import millpond as mp; app = mp.StreamingContext('a', directory='a'); app.source('in', mp.Channel()).print(); app.run()"
        program = start(code, NOTIFY_SOCKET="./notify", WATCHDOG_USEC="500000")
        for message in (b"READY=1", b"WATCHDOG=1"):
            until(message, lambda message=message: systemd.recv(100) == message)
        program.process.terminate()
        until("the stop", lambda: systemd.recv(100) == b"STOPPING=1")
    assert program.wait() == 0


def test_the_dead_letter_of_a_record_that_a_watermark_releases_has_that_record(pond):
    def build(app):
        ordered = source(app).event_time("time", lambda pair: pair[1], out_of_orderness=0).in_time_order("order")
        collect(ordered.map(lambda pair: 1 // (pair[1] - 1000)))
        collect(app.dead_letters(1).map(lambda letter: letter.value), "letters")

    test = pond(build).feed("in", [("a", 1000)]).tick().feed("in", [("a", 9000)]).tick(2)
    assert test.output("letters") == ["1000"]


@pytest.mark.parametrize("kind", ["tumbling", "session", "group"])
def test_an_order_drops_the_open_windows_of_one_key_and_so_does_the_replay(tmp_path, kind):
    def run(*pushed):
        app, channel, lists = application(checkpoint_interval=3600)
        pairs = lists.flat_map(list).event_time("time", lambda pair: pair[1], out_of_orderness=5, in_silence="stand_still")
        ones = pairs.map_values(lambda _: 1)
        windows = ones.session(10) if kind == "session" else ones.tumbling(10)
        counts = windows.group("it").map_values(len) if kind == "group" else windows.reduce("it", lambda a, b: a + b)
        counts.map(lambda pair: (pair[0][0], pair[1])).sink("out", mp.FileSink("out"))
        running = app.start()
        channel.push_blocking(pushed)
        processed(running)
        running.stop()
        return sorted(lines_in(tmp_path / "out"))

    run(*[(key, 1000 + ms) for key in ("ada", "bob", "eve") for ms in range(300)])
    for key in ("ada", "eve"):
        command("forget", "pond", "it", key)
    run(*[(key, 3000 + ms) for key in ("ada", "bob") for ms in range(200)])
    assert run(("end", 30_000)) == ["ada\t200", "bob\t500"]


def test_a_state_that_fails_in_every_batch_stays_until_the_advised_order_drops_it(tmp_path):
    def start(divisor):
        app, channel, amounts = application()
        sums = amounts.update_state_by_key("it", lambda values, total: sum(values) + (total or 0))
        sums.map(lambda pair: pair[1] // divisor).sink("out", mp.FileSink("out"))
        return app.start(), channel

    def total_after(amount):
        running, channel = start(1)
        with running:
            channel.push_blocking(("ada", amount))
        return lines_in(tmp_path / "out")[-1]

    assert total_after(100) == "100"
    with pytest.raises(mp.TaskFailed, match="forget .*pond OPERATOR KEY"), start(0)[0] as running:
        running.await_termination(LIMIT_SECONDS)
    assert total_after(1) == "101"
    command("forget", "pond", "it", "ada")
    assert total_after(1) == "1"


def test_a_state_that_fails_in_every_batch_holds_up_no_other_key_and_a_value_mends_it(tmp_path):
    def update(values, total):
        assert values or total != 13, "unlucky"
        return sum(values) + (total or 0)

    def run(*pairs, results):
        app, channel, amounts = application("unlucky", batch_interval=0.05)
        amounts.update_state_by_key("it", update).sink("out", mp.FileSink("out"))
        app.dead_letters(1).sink("dead", mp.FileSink("dead", format="json"))
        running = app.start()
        for pair, result in zip(pairs, results, strict=True):
            channel.push_blocking(pair)
            processed(running)
            assert result in lines_in(tmp_path / "out")
        running.stop()

    run(("ada", 13), ("bob", 1), results=["ada\t13", "bob\t1"])
    # Downtime, whose batches are computed together.
    time.sleep(1)
    run(("bob", 1), ("ada", 1), results=["bob\t2", "ada\t14"])
    assert {(dead["key"], dead["value"]) for dead in map(json.loads, lines_in(tmp_path / "dead"))} == {('"ada"', "13")}


def test_a_window_whose_inverse_function_fails_is_computed_without_it(tmp_path):
    app, channel, factors = application()
    products = factors.reduce_by_key_and_window("it", lambda a, b: a * b, 4, 0.5, inverse=lambda a, b: a // b)
    products.sink("out", mp.FileSink("out"))
    app.dead_letters().sink("dead", mp.FileSink("dead", format="json"))
    with app.start() as running:
        channel.push_blocking(("key", 0))
        until("two slides", lambda: len(lines_in(tmp_path / "out")) > 1)
        channel.push_blocking(("key", 7))
        until("the product without 0", lambda: "key\t7" in lines_in(tmp_path / "out") or running.await_termination(0))
    [dead] = lines_in(tmp_path / "dead")
    assert "inverse function" in dead and "key\t7" in lines_in(tmp_path / "out")


def test_a_stop_gives_up_a_search_so_that_a_changed_program_can_start(tmp_path):
    attempts = []

    def slowly_wrong(number):
        attempts.append(number)
        time.sleep(0.1)
        assert number != 19

    app, channel, numbers = application(batch_interval=1, task_attempts=1, graceful_stop_timeout=9)
    numbers.map(slowly_wrong).count().sink("counts", mp.FileSink("counts"))
    app.dead_letters().sink("dead", mp.FileSink("dead", format="json"))
    with app.start():
        for number in range(20):
            channel.push_blocking(number)
        until("the search", lambda: attempts.count(19) > 1)
    app, _, numbers = application(batch_interval=1)
    numbers.running_count("new").count().sink("counts", mp.FileSink("counts"))
    app.dead_letters().sink("dead", mp.FileSink("dead", format="json"))
    app.start().stop_gracefully()
    assert sum(map(int, lines_in(tmp_path / "counts"))) + len(lines_in(tmp_path / "dead")) == 20


def test_a_function_that_fails_for_a_dead_letter_is_named():
    app, channel, texts = application()
    texts.map(int).sink("out", mp.FileSink("out"))
    app.dead_letters().map(lambda dead: dead.key.decode()).sink("dead", mp.FileSink("dead"))
    with pytest.raises(mp.TaskFailed, match="dead letter in its place: .*AttributeError"), app.start() as running:
        channel.push_blocking("many")
        running.await_termination(LIMIT_SECONDS)


def test_a_record_without_a_key_for_a_compacted_topic_is_a_dead_letter(tmp_path, brokers):
    create(brokers, topic := f"t{uuid.uuid4().hex}", settings={"cleanup.policy": "compact"})

    def build(words):
        words.map(lambda word: (None if word == "bad" else word, word)).sink("server", mp.KafkaSink(brokers, topic))
        return words

    [dead] = dead_letters_of(tmp_path, build, ["1", "bad", "3"], ["1", "3"])
    assert "needs a key" in dead["error"]


def test_an_order_for_a_distinct_count_is_refused_because_it_would_find_no_key():
    def run():
        app, _, pairs = application()
        pairs.event_time("time", lambda pair: pair[1], out_of_orderness=5).tumbling(10).count_distinct("it").sink(
            "out", mp.FileSink("out")
        )
        app.start().stop_gracefully()

    run()
    command("forget", "pond", "it", "ada")
    with pytest.raises(mp.ConfigurationError, match="Refused"):
        run()
