"""A pipeline inside a service: calls of other services, coroutines, and the ways past a record that fails."""

import asyncio
import base64
import itertools
import json
import os
import random
import re
import shlex
import shutil
import signal
import subprocess
import sys
import threading
import time
import uuid
from collections import Counter, defaultdict
from datetime import datetime
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import millpond as mp
import pytest
from conftest import BUILT, PACKAGE, lines_in, put, until
from test_connectors import Reader, create, produce

POINTS = ["result-written", "result-sealed", "before-commit", "after-commit", "state-applied", None]


def test_a_replay_has_the_answers_ids_and_failures_of_its_commit(pond):
    asked, cancelled = [], threading.Event()

    async def rate(currency):
        asked.append(currency)
        return {"rate": Decimal(len(asked)) / {"EUR": 4}[currency]}

    async def hangs(_):
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    def build(app):
        currencies = app.source("in", mp.FileSource("in"))
        rates = currencies.map_async("rates", str.upper, rate, mp.Calls(retry_for=0, in_flight=1))
        rates.map_recorded("ids", lambda pair: pair[0], lambda _: uuid.uuid4()).sink("out", mp.FileSink("out"))
        currencies.map_async("hangs", len, hangs, mp.Calls(retry_for=0, timeout=1)).sink("late", mp.FileSink("late"))

    test = pond(build).feed("in", ["eur", "EUR", "xxx"]).tick().crash().tick()
    assert asked == ["EUR", "XXX"]
    assert [answer for (_, answer), _ in test.output("out")] == [{"rate": Decimal("0.25")}] * 2 + [
        mp.CallFailed(1, "KeyError: 'XXX'")
    ]
    assert len({id for _, id in test.output("out")}) == 3
    assert test.output("late")[0] == ("eur", mp.CallFailed(1, "no answer within 1s"))
    until("the cancellation", cancelled.is_set)


def test_an_answer_that_cannot_be_stored_stops_the_application(pond):
    async def call(_):
        return threading.Lock()

    with pytest.raises(mp.ConfigurationError, match=r"`locks`.*cannot be stored.*lock"):
        pond(lambda app: app.source("in", mp.FileSource("in")).map_async("locks", str, call).print()).feed("in", ["a"]).tick()


def test_a_service_calls_on_its_own_loop_reads_its_writes_and_streams_its_results(tmp_path):
    loops, channel, feed, tiny = set(), mp.Channel(), mp.Feed(), mp.Feed(0)

    async def charge(call):
        loops.add(asyncio.get_running_loop())
        return call.request

    app = mp.StreamingContext("service", directory=tmp_path, batch_interval=0.02, graceful_stop_timeout=60)
    sums = app.source("in", channel).reduce_state("sums", mp.sum).served()
    sums.call_after_commit("charge", charge).publish(feed)
    sums.publish(tiny)
    charges, slow = feed.subscribe(), tiny.subscribe()

    async def main():
        async with await app.start_async() as running:
            await running.ready()
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(running.terminated(), 0.01)
            for count in range(1, 6):
                await channel.push(("a", 1))
                await running.committed(await running.processed())
                assert await running.state(sums).get_async("a") == count
            assert (await anext(charges))[0].key == "a"
        await running.terminated()
        assert [answer async for _, answer in charges] == [2, 3, 4, 5]
        assert loops == {asyncio.get_running_loop()}

    asyncio.run(main())
    with pytest.raises(mp.Lagged, match="missed 4 records"):
        next(slow)
    assert list(slow) == [("a", 5)]


def test_a_closed_event_loop_stops_the_application_and_gives_up_no_call(tmp_path):
    async def charge(call):
        return call.request

    app, channel = mp.StreamingContext("closed", directory=tmp_path / "pond", batch_interval=0.02), mp.Channel()
    outcomes = app.source("in", channel).call_after_commit("charge", charge, mp.Calls(retry_for=0, timeout=60))
    outcomes.map(lambda outcome: outcome[1]).sink("out", mp.FileSink(tmp_path / "out"))
    running = asyncio.run(app.start_async())
    channel.push_blocking(("a", 5))
    with pytest.raises(mp.StoppedError, match="has shut down"):
        running.await_termination(60)
    with app.start():
        assert until("the outcome", lambda: lines_in(tmp_path / "out")) == ["5"]


def test_the_example_charges_a_card(start):
    program = start(PACKAGE / "examples/charges.py")
    assert (program.wait(), program.said()) == (0, "spent: 1250\nada charged 1250 cents\n")


def test_split_errors_gets_results_that_cannot_be_encoded_and_wrong_event_times(pond):
    def build(app):
        good, bad = app.source("in", mp.FileSource("in")).map(json.loads).split_errors()
        good.event_time("time", datetime.fromisoformat, out_of_orderness=5).into_stream().sink("out", mp.FileSink("out"))
        bad.sink("bad", mp.FileSink("bad"))
        good, bad = app.source("texts", mp.FileSource("texts")).map(json.loads).split_errors()
        good.union(bad.map(lambda failed: failed.record)).sink("texts-out", mp.FileSink("texts-out"))

    times = ["0001-01-01T00:00:00+00:00", "2026-03-01T10:00:00", "2026-03-01T10:00:00+00:00"]
    test = pond(build).feed("in", map(json.dumps, times)).feed("texts", ['["\\ud83d"]', '["fine"]']).tick().crash().tick()
    assert [failed.record for failed in test.output("bad")] + test.output("out") == times
    assert test.output("texts-out") == [["fine"], "['\\ud83d']"]


def test_a_large_binary_record_fits_into_a_topic_of_dead_letters(brokers, tmp_path):
    create(brokers, "binary-in", "binary-dead")
    value = random.Random(1).randbytes(300_000)
    produce(brokers, "binary-in", [value])
    app = mp.StreamingContext("binary", directory=tmp_path, batch_interval=0.1)
    _, bad = app.source("in", mp.KafkaSource(brokers, "binary-in"), dict).split_errors()
    bad.sink("dead", mp.KafkaSink(brokers, "binary-dead", format="json"))
    with app.start():
        [(_, letter)] = until("the dead letter", Reader(brokers, "binary-dead").read)
    assert base64.b64decode(json.loads(letter)["record"]["base64"]) == value


def test_dead_letters_get_the_lines_that_fail_in_a_parser_or_in_state(tmp_path):
    put(tmp_path / "in", "numbers", "1\n0\nx\n4\n")
    app, dead = mp.StreamingContext("dead", directory=tmp_path / "pond", batch_interval=0.1), mp.Feed()
    numbers = app.source("in", mp.FileSource(tmp_path / "in", existing_files=True), int)
    sums = numbers.key_by(lambda _: "a").fold_state("sums", 0, lambda sum, number: sum + 100 // number)
    app.dead_letters().publish(dead)
    letters = dead.subscribe()
    with app.start() as running:
        until("the sum", lambda: running.state(sums).get("a") == 125)
    zero, letter = letters
    assert (zero.value, letter.value) == ("0", "x")
    assert "ZeroDivisionError" in zero.error and "line 2" in zero.origin


SHARES = """
import os, sys
import millpond as mp
brokers, name = sys.argv[1:]
cluster = mp.Cluster(brokers, checkpoints="store", tasks=1, only=range(1)) if name == "ordered-task" else None
app = mp.StreamingContext(name, directory="my pond", batch_interval=0.1, checkpoint_interval=600, cluster=cluster, partitions=1)
numbers = app.source("in", mp.KafkaSource(brokers, f"{name}-in"), int)
numbers.map(lambda number: int(os.environ.get("WHOLE", 100)) // number).sink("out", mp.KafkaSink(brokers, f"{name}-out"))
app.run()
"""


@pytest.mark.parametrize("name", ["ordered", "ordered-task"])
def test_the_ways_out_that_errors_name_work_with_both_commands(brokers, start, tmp_path, name):
    create(brokers, f"{name}-in", f"{name}-out", partitions=1)
    commands, reader = [[BUILT / "millpond"], [sys.executable, "-m", "millpond"]], Reader(brokers, f"{name}-out")
    commands = itertools.cycle(commands if name == "ordered" else commands[::-1])

    def order(words):
        words = shlex.split(words.replace("HOST:PORT", brokers))
        return subprocess.run([*next(commands), *words], cwd=tmp_path, check=True, capture_output=True, text=True).stdout

    def fails(code, **environment):
        program = start(SHARES, brokers, name, **environment)
        assert program.wait() == code
        return program.said(), re.findall(r"run `python -m millpond (.*?)`", program.said())[-1]

    def puts_out(values, **environment):
        before, program = len(reader.read()), start(SHARES, brokers, name, **environment)
        program.until("the output", lambda: len(reader.read()) >= before + len(values))
        assert (program.end(), [int(value) for _, value in reader.read()[before:]]) == (0, values), program.said()

    produce(brokers, f"{name}-in", ["1", "2", "0", "4"], partition=0)
    said, advice = fails(70)
    assert f"topic {name}-in, partition 0, offset 2" in said
    place = advice.removeprefix("skip ")
    order(advice)
    puts_out([100, 50, 25])
    order(f"seek {place} in --to {name}-in/0@999")
    beyond = start(SHARES, brokers, name)
    assert beyond.wait() == 78 and "999" in beyond.said(), beyond.said()
    order(f"seek {place} in --to {name}-in/0@3")
    puts_out([25])
    order(f"seek {place} in --to 2020-01-01T00:00:00Z"), order(f"skip {place} in {name}-in/0@2")
    puts_out([100, 50, 25])
    produce(brokers, f"{name}-in", ["5"])
    program = start(SHARES, brokers, name, MILLPOND_FAILPOINTS="manifest-written=sleep(60000)")
    program.until("a commit", lambda: len(reader.read()) == 8)
    program.end(signal.SIGKILL)
    produce(brokers, f"{name}-in", ["5"])
    puts_out([40], WHOLE="200")
    outcomes = re.findall(r"\. (Skipped 1|Done)", order(f"orders {place}"))
    assert outcomes == ["Skipped 1", *["Done"] * 3, "Skipped 1"]


@pytest.fixture
def services():
    """An HTTP server that never gives the same answer twice, and fails one request in seven after it has had its effect."""
    answers, numbers = defaultdict(set), itertools.count(1)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            answers[self.path].add(number := next(numbers))
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n%d" % number if number % 7 else b"HTTP/1.0 503 Busy\r\n\r\n")

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield str(server.server_port), answers
        server.shutdown()


@pytest.mark.parametrize("name", ["one-disk", "lost-disks"])
def test_kills_leave_one_answer_for_each_payment_and_one_id_for_each_charge(brokers, services, start, tmp_path, name):
    (port, answers), has_kafka, draw, payments = services, name == "lost-disks", random.Random(1), []
    create(brokers, *(f"{name}-{topic}" for topic in ("in", "sums", "charges")), partitions=1)
    readers = {output: Reader(brokers, f"{name}-{output}") for output in ("sums", "charges") if has_kafka}

    def read(output):
        lines = [value for _, value in readers[output].read()] if has_kafka else lines_in(tmp_path / output)
        return [json.loads(line) for line in lines]

    def pay():
        payments.append(str(len(payments)))
        produce(brokers, f"{name}-in", payments[-1:]) if has_kafka else put(tmp_path / "in", payments[-1], payments[-1] + "\n")
        time.sleep(0.1)

    def run(point):
        armed = {"MILLPOND_FAILPOINTS": f"{point}=kill@{draw.randint(3, 8)}"} if point else {}
        return start(PACKAGE / "tests/programs/payer.py", port, name, "pond", *[brokers] * has_kafka, **armed)

    pay()
    for point in itertools.islice(itertools.cycle(POINTS), int(os.environ.get("MILLPOND_KILLS", 2 * len(POINTS))) // 2):
        program = run(point)
        if point is None:
            program.says("ready")
            threading.Timer(draw.random(), program.process.kill).start()
        program.until("its death", lambda program=program: pay() or program.process.poll())
        assert program.wait() == -signal.SIGKILL, program.said()
        if has_kafka and draw.random() < 0.6:
            shutil.rmtree(tmp_path / "pond")
    program = run(None)
    program.until("all charges", lambda: min(len(read("sums")), len(read("charges"))) >= len(payments))
    assert program.end() == 0, program.said()

    sums, due = Counter(), []
    for card, (payment, score, total) in read("sums"):
        sums[card] += score
        assert score in answers[f"/risk/{payment}"] and total == sums[card]
        due.append([str(payment), str(total)])
    assert sorted(payment for payment, _ in due) == sorted(payments)
    charged = {path: path.split("/")[2:] for path in answers if path.startswith("/charge/")}
    assert sorted(what for _, *what in charged.values()) == sorted(due)
    receipts = {id: answers[path] for path, (id, *_) in charged.items()}
    assert sorted(id for id, receipt in read("charges") if receipt in receipts[id]) == sorted(receipts)
    assert len(receipts) == len(payments)
