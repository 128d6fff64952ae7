"""What piles up during an outage or downtime has the results that it would have had live."""

import asyncio
import threading
import time

import millpond as mp
import pytest
from conftest import lines_in
from test_connectors import create, produce
from test_long_life import Store, application, in_directory, processed  # noqa: F401
from test_mirrors import wait


def watch(device, beat, state):
    return state.update(beat) if beat else f"{device} is offline"


def watched(**settings):
    """Each beat of a device is mailed. After three seconds without one, it is offline."""
    (app, channel, beats), is_back = application(**settings), threading.Event()

    async def mail(call):
        while not is_back.is_set():
            await asyncio.sleep(0.01)
        return call.request

    beats.map_with_state("alive", watch, timeout=3).sink("alarms", mp.FileSink("alarms"))
    beats.call_after_commit("mail", mail, mp.Calls(max_open=2)).map(lambda pair: pair[1]).sink("out", mp.FileSink("out"))
    return app, channel, is_back


def test_timeouts_do_not_overtake_the_pushes_that_open_calls_hold_back(tmp_path):
    app, channel, is_back = watched()
    with app.start() as running:
        for beat in range(1, 1000):
            if beat == 50:
                is_back.set()
            channel.push_blocking(("pump", beat))
            if len(lines_in(tmp_path / "out")) > 60:
                break
            time.sleep(0.1)
        assert lines_in(tmp_path / "alarms") == []
        wait(running, "the timeout of a device that is silent", lambda: lines_in(tmp_path / "alarms"))
    assert lines_in(tmp_path / "out") == [str(number) for number in range(1, beat + 1)]


def test_pushes_that_open_calls_hold_back_keep_their_time_through_a_stop(tmp_path):
    app, channel, _ = watched(graceful_stop_timeout=4)
    with app.start():
        for beat in range(1, 41):
            channel.push_blocking(("pump", beat))
            time.sleep(0.1)
    assert lines_in(tmp_path / "alarms") == []
    app, _, is_back = watched()
    is_back.set()
    with app.start() as running:
        wait(running, "all mails", lambda: len(lines_in(tmp_path / "out")) == 40 and lines_in(tmp_path / "alarms"))
    assert lines_in(tmp_path / "alarms") == ["pump is offline"]


@pytest.mark.parametrize("counts_batches", [False, True])
def test_outcomes_are_committed_while_batch_time_waits(tmp_path, counts_batches):
    app, channel, orders = application()

    async def charge(call):
        await asyncio.sleep(1)
        return call.request

    async def mail(call):
        return lines_in(tmp_path / "receipts").index(str(call.request))

    orders.map_with_state("alive", watch, timeout=100).sink("alarms", mp.FileSink("alarms"))
    orders.call_after_commit("charge", charge).map(lambda pair: pair[1]).sink("receipts", mp.FileSink("receipts"))
    orders.call_after_commit("mail", mail, mp.Calls(max_open=2)).sink("mails", mp.FileSink("mails"))
    if counts_batches:
        orders.count().sink("counts", mp.FileSink("counts"))
    with app.start() as running:
        for number in range(1, 5):
            channel.push_blocking((number, number))
            time.sleep(0.2)
        wait(running, "all mails", lambda: len(lines_in(tmp_path / "mails")) == 4)


@pytest.mark.parametrize(("count", "pause"), [(80, 0.1), (3, 3)])
def test_pushes_of_an_outage_keep_their_time_through_a_restart(tmp_path, count, pause):
    store = Store()

    def start():
        app, channel, beats = application()
        beats.map_with_state("alive", watch, timeout=5).sink("alarms", mp.FileSink("alarms"))
        beats.sink("out", mp.TransactionalSink(lambda: store))
        return app.start(), channel

    running, channel = start()
    channel.push_blocking(("pump", 1))
    processed(running)
    store.is_away = True
    for _ in range(count):
        time.sleep(pause)
        channel.push_blocking(("pump", 1))
    running.stop()
    store.is_away = False
    running, channel = start()
    with running:
        channel.push_blocking(("pump", 1))
        processed(running)
    assert (lines_in(tmp_path / "alarms"), len(store.records)) == ([], count + 2)


@pytest.mark.parametrize("counts_batches", [False, True])
def test_the_backlog_of_a_stop_does_not_run_ahead_of_the_clock(tmp_path, counts_batches):
    app, channel, numbers = application(batch_interval=0.5, memory_bytes=64 << 20)

    async def push():
        await asyncio.gather(*(channel.push(number) for number in range(1500)))

    large = numbers.map_recorded("large", int, lambda _: 50_000 * "x").map(lambda pair: pair[0])
    large.sink("out", mp.FileSink("out"))
    numbers.map(lambda _: ("pump", 1)).map_with_state("alive", watch, timeout=3).sink("alarms", mp.FileSink("alarms"))
    if counts_batches:
        numbers.count().sink("counts", mp.FileSink("counts"))
    with app.start() as running:
        asyncio.run(push())
    assert running.progress().committed_ms <= 1000 * time.time() + 1000 and len(lines_in(tmp_path / "out")) == 1500


def test_outcomes_that_wait_for_a_batch_stay_within_their_memory():
    (app, channel, counts), sizes = application(memory_bytes=128 << 20, batch_interval=1), []

    async def fetch(_):
        return 100_000 * "x"

    outcomes = counts.flat_map(lambda count: [(key, 1) for key in range(count)]).call_after_commit("fetch", fetch)
    outcomes.map(lambda _: 1).for_each_batch(lambda batch, _: sizes.append(len(list(batch))))
    with app.start():
        channel.push_blocking(1000)
    # A tenth of the memory, and the calls that were under way.
    assert sum(sizes) == 1000 and max(sizes) <= 135 + 64


def test_what_a_watermark_releases_at_once_waits_on_disk_and_keeps_its_order_and_its_digest(tmp_path):
    def start(megabytes):
        app, channel, times = application(memory_bytes=megabytes << 20, checkpoint_interval=3600)
        ordered = times.event_time("time", int, out_of_orderness=1).key_by(lambda _: 0).in_time_order("ordered")
        ordered.flat_map(lambda _: (f"{number:1000}" for number in range(20_000))).sink("out", mp.FileSink("out"))
        return app.start(), channel

    now_ms = int(1000 * time.time())
    running, channel = start(64)
    channel.push_blocking(now_ms - 9000)
    channel.push_blocking(now_ms)
    wait(running, "the output", lambda: lines_in(tmp_path / "out"))
    assert [list(place.iterdir()) for place in (tmp_path / "pond/spill").iterdir()] == [[]]
    running.stop()
    with start(4096)[0] as running:
        processed(running)
    assert [int(line) for line in lines_in(tmp_path / "out")] == list(range(20_000))


def test_a_wait_takes_any_fraction_of_a_second():
    app, _, texts = application()
    texts.sink("out", mp.FileSink("out"))
    with app.start() as running:
        running.await_ready(100 / 3)
        assert not running.await_termination(0.1 / 3)


def numbers_of(app, texts, store):
    texts.map(int).sink("out", mp.TransactionalSink(lambda: store))
    app.dead_letters(2).map(lambda letter: letter.origin).sink("dead", mp.FileSink("dead"))


@pytest.mark.parametrize("kind", ["pushes", "pushes and a restart", "topic"])
def test_the_limit_of_dead_letters_counts_for_each_interval_of_downtime_or_of_an_outage(tmp_path, request, kind):
    store, topic = Store(), tmp_path.name

    def start():
        app, channel, texts = application(task_attempts=1)
        if kind == "topic":
            texts = texts.union(app.source("topic", mp.KafkaSource(brokers, topic), str))
        numbers_of(app, texts, store)
        return app.start(), channel

    def send(texts):
        for text in texts:
            channel.push_blocking(text) if kind != "topic" else produce(brokers, topic, [text], partition=0)
            time.sleep(0.25)

    if kind == "topic":
        create(brokers := request.getfixturevalue("brokers"), topic, partitions=1)
    running, channel = start()
    send(["1"])
    wait(running, "the first number", lambda: store.records)
    if kind == "topic":
        running.stop_gracefully()
    store.is_away = True
    send(["2", *12 * ["x"], "3"])
    if kind == "pushes and a restart":
        running.stop()
    store.is_away = False
    with running if kind == "pushes" else start()[0] as running:
        wait(running, "the backlog", lambda: len(store.records) == 3)
    assert (store.records, len(lines_in(tmp_path / "dead"))) == ([1, 2, 3], 12)


def test_a_silence_does_not_raise_the_limit_of_dead_letters():
    app, channel, texts = application(task_attempts=1)
    numbers_of(app, texts, Store())

    async def burst():
        await asyncio.gather(*(channel.push("x") for _ in range(12)))

    with pytest.raises(mp.TaskFailed, match="more than 2 fail"), app.start() as running:
        time.sleep(2)
        asyncio.run(burst())
        processed(running)
