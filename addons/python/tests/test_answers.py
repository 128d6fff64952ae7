"""Requests and their answers."""

import asyncio
import contextlib
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import millpond as mp
import pytest
from conftest import lines_in


def add(_, request, total):
    id, amount = request
    total.update((total.get() or 0) + amount)
    return id, total.get()


def totals(asked):
    return asked.map(lambda request: ("all", request)).map_with_state("total", add)


@pytest.fixture
def app(tmp_path):
    return mp.StreamingContext("app", directory=tmp_path / "pond", batch_interval=0.01, graceful_stop_timeout=60)


@pytest.fixture
def requests():
    return mp.Requests(id_retention=3600)


def test_served_state_is_never_older_than_an_answer(app, requests):
    totals(app.source("in", requests)).served().answer(requests)
    with app.start() as running:
        total = running.state("total")
        assert [id for id in range(100) if requests.ask_blocking(1, id=str(id)) != total.get("all")] == []


def test_tasks_and_threads_get_one_answer_for_each_id(app, requests):
    async def ask_all():
        return await asyncio.gather(*(requests.ask(Decimal(1), id=str(id % 50)) for id in range(100)))

    totals(app.source("in", requests)).answer(requests)
    app.check()
    with app.start(), ThreadPoolExecutor(8) as threads:
        of_threads = threads.map(lambda id: requests.ask_blocking(Decimal(1), id=str(id)), range(50))
        answers = asyncio.run(ask_all())
        assert answers == [*of_threads] * 2 and sorted(answers[:50]) == [*range(1, 51)]
    with pytest.raises(mp.StoppedError):
        requests.ask_blocking(1, id="late")


def test_a_request_that_is_filtered_out_or_skipped_raises_and_none_is_an_answer(app, requests, tmp_path):
    app.source("in", requests).filter(lambda pair: pair[1] < 100).map_values(lambda number: 1 // number or None).answer(requests)
    app.dead_letters().sink("dead", mp.FileSink(tmp_path / "dead", format="json"))
    with app.start():
        for id, number, why in [("large", 100, "has no answer"), ("poison", 0, "ZeroDivisionError")] * 2:
            with pytest.raises(mp.TaskFailed, match=why):
                requests.ask_blocking(number, id=id)
        assert requests.ask_blocking(2, id="good") is None
    assert len(lines_in(tmp_path / "dead")) == 1


def test_a_request_counts_once_after_a_timeout_and_a_cancellation(app, requests):
    is_up = False

    async def double(amount):
        while not is_up:
            await asyncio.sleep(0.01)
        return 2 * amount

    doubled = app.source("in", requests).map_async("double", lambda pair: pair[1], double)
    totals(doubled.map(lambda pair: (pair[0][0], pair[1]))).answer(requests)
    with app.start():
        with pytest.raises(mp.RetryError, match="same id"):
            requests.ask_blocking(3, id="a", timeout=0.2)
        with pytest.raises(asyncio.TimeoutError):
            asyncio.run(asyncio.wait_for(requests.ask(3, id="a"), 0.1))
        is_up = True
        assert [requests.ask_blocking(3, id=id) for id in "ab"] == [6, 12]


def test_a_request_that_fails_changes_nothing_and_costs_the_others_no_recovery(app, requests):
    async def ask_all():
        amounts = ["25" if id % 10 == 3 else 1 for id in range(100)]
        asked = (requests.ask(amount, id=str(id)) for id, amount in enumerate(amounts))
        return await asyncio.gather(*asked, return_exceptions=True)

    totals(app.source("in", requests)).answer(requests)
    for _ in range(2):
        with app.start() as running:
            answers = asyncio.run(ask_all())
            assert all(isinstance(error, mp.TaskFailed) and "TypeError" in str(error) for error in answers[3::10])
            assert sorted(answer for answer in answers if isinstance(answer, int)) == [*range(1, 91)]
            assert running.progress().recoveries == 0


def test_an_id_that_returns_with_another_request_raises(app, requests):
    app.source("in", requests).map_values(lambda bill: bill["cents"] // len(bill["people"])).answer(requests)
    with app.start():
        assert requests.ask_blocking({"cents": 900, "people": {"ada", "bob", "eve"}}, id="a") == 300
        assert requests.ask_blocking({"people": {"eve", "bob", "ada"}, "cents": 900}, id="a") == 300
        with pytest.raises(mp.ConfigurationError, match="belongs to another request"):
            requests.ask_blocking({"cents": 50, "people": {"ada", "bob"}}, id="a")


def test_stored_answers_are_migrated(tmp_path):
    def ask(requests, reply):
        app = mp.StreamingContext("app", directory=tmp_path / "pond")
        totals(app.source("in", requests)).map_values(reply).answer(requests)
        with app.start():
            return requests.ask_blocking(5, id="same")

    assert ask(mp.Requests(id_retention=3600), int) == 5
    migrated = mp.Requests(id_retention=3600).schema(2, lambda total: {"total": total})
    assert ask(migrated, lambda total: {"total": total}) == {"total": 5}


def test_a_process_that_was_replaced_serves_no_old_balance(tmp_path):
    def start(disk):
        app = mp.StreamingContext("bank", directory=tmp_path / disk, store=(tmp_path / "store").as_uri())
        totals(app.source("in", requests := mp.Requests(id_retention=3600))).served().answer(requests)
        return app.start(), requests

    old, requests = start("a")
    assert requests.ask_blocking(100, id="first") == old.state("total").get("all") == 100
    new, requests = start("b")
    assert requests.ask_blocking(50, id="second") == new.state("total").get("all") == 150
    with pytest.raises(mp.Error, match="taken over"):
        old.state("total").get("all")
    new.stop_gracefully()
    with contextlib.suppress(mp.Error):
        old.stop()


WORKER = """
import logging, sys, time, millpond as mp
logging.basicConfig(level=logging.INFO)
app, visits = mp.StreamingContext("visits", directory="pond", graceful_stop_timeout=60), mp.Channel()
app.source("visits", visits).running_count("counts")
with app.start():
    print("is ready", flush=True)
    time.sleep(float(sys.argv[1]))
"""


def test_a_start_waits_for_the_worker_that_it_replaces(start):
    old = start(WORKER, "600")
    old.says("is ready")
    new = start(WORKER, "0")
    new.says("waits up to")
    old.end(signal.SIGKILL)
    assert new.wait() == 0, new.said()


def test_answers_from_elsewhere_are_refused(app, requests):
    asked = app.source("in", requests)
    with pytest.raises(mp.ConfigurationError, match="follows from its requests"):
        asked.answer(mp.Requests(id_retention=1))
    asked.window("recent", 2, 1).answer(requests)
    with pytest.raises(mp.ConfigurationError, match="in the batch of its request"):
        app.start()


def test_the_test_kit_shows_the_answers_as_output(pond, requests):
    test = pond(lambda app: totals(app.source("in", requests)).answer(requests))
    test.feed("in", [("a", 1)]).tick().crash().feed("in", [("b", 2)]).tick()
    test.advance(30 * 86400).feed("in", [("c", 1)]).tick()
    assert test.output("in.answers") == [("a", 1), ("b", 3), ("c", 4)]
    assert test.running().progress().committed_ms == (30 * 86400 + 3) * 1000


def test_the_test_kit_runs_the_real_operator(pond, requests):
    test = pond(lambda app: totals(app.source("in", requests)).answer(requests))
    test.feed("in", [("a", Decimal("1.50")), ("a", Decimal("1.50")), ("bad", "text")]).tick().crash()
    test.feed("in", [("a", Decimal("1.50")), ("a", 7), ("b", 2**70)]).tick()
    assert test.output("in.answers") == [("a", Decimal("1.50"))] * 3 + [("b", 2**70 + Decimal("1.50"))]
    (bad, failure), (reused, refusal) = test.output("in.errors")
    assert (bad, reused) == ("bad", "a")
    assert "TypeError" in failure
    assert "belongs to another request" in refusal


def test_removed_drops_the_answers_once_and_their_ids_still_count(tmp_path):
    def ask(id, removes):
        app = mp.StreamingContext("app", directory=tmp_path / "pond")
        totals(app.source("in", requests := mp.Requests(id_retention=3600))).answer(requests)
        if removes:
            app.removed("in.answers")
        with app.start(), contextlib.suppress(mp.TaskFailed):
            return requests.ask_blocking(5, id=id)

    lives = [("a", False), ("a", True), ("b", True), ("b", True), ("b", False), ("a", False)]
    assert [ask(*life) for life in lives] == [5, None, 10, 10, 10, None]


TICKETS = """
import asyncio, os, random, sys
import millpond as mp

def draw(_, id, drawn):
    drawn.update((drawn.get() or 0) + 1)
    return id, drawn.get()

async def client(number):
    for turn in range(25):
        await asyncio.sleep(random.random() / 500)
        id = f"{number}-{turn}"
        os.write(1, f"<{id} {await requests.ask(None, id=id)}>".encode())

async def main():
    await asyncio.gather(*map(client, range(8)))

requests = mp.Requests(id_retention=3600)
app = mp.StreamingContext("tickets", directory="pond", batch_interval=0.001, graceful_stop_timeout=60)
tickets = app.source("in", requests).map(lambda pair: ("all", pair[0])).map_with_state("drawn", draw)
tickets.answer(requests)
if sys.argv[1]:
    tickets.sink("out", mp.FileSink(sys.argv[1], format="json"))
with app.start():
    asyncio.run(main())
"""


@pytest.mark.parametrize("sink", ["", "out"])
def test_no_kill_changes_an_answer(start, tmp_path, sink):
    said = ""
    for turn in (3, 10):
        program = start(TICKETS, sink)
        program.says(f"<0-{turn} ")
        program.end(signal.SIGKILL)
        said += program.said()
    last = start(TICKETS, sink)
    assert last.wait() == 0, last.said()
    answers = set(re.findall(r"<(\d+-\d+) (\d+)>", said + last.said()))
    assert sorted(int(ticket) for _, ticket in answers) == [*range(1, 201)]
    assert len(lines_in(tmp_path / "out")) == (200 if sink else 0)


def test_ids_and_answers_are_renamed_and_removed_with_their_source(tmp_path):
    def ask(source, change):
        app = mp.StreamingContext("app", directory=tmp_path / "pond", batch_interval=0.01, graceful_stop_timeout=60)
        totals(app.source(source, requests := mp.Requests(id_retention=3600))).answer(requests)
        change(app)
        with app.start():
            return requests.ask_blocking(1, id="same")

    assert ask("old", lambda _: None) == 1
    assert ask("new", lambda app: app.renamed("old", "new")) == 1
    assert ask("other", lambda app: app.removed("new")) == 2
