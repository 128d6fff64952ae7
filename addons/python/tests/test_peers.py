"""A service pushes, asks and reads through any process of its cluster."""

import asyncio
import contextlib
import itertools
from concurrent.futures import ThreadPoolExecutor

import millpond as mp
import pytest
from clusters import PEERS, Site
from conftest import until
from test_answers import add
from test_pushes import together


@pytest.fixture
def site(brokers, tmp_path):
    return Site(brokers, tmp_path, partitions=6)


@contextlib.contextmanager
def two_processes(site, build, peers=PEERS):
    """Yields both, and what `build` has returned for each. Each has one task."""
    apps = [site.app(2, f"disk-{n}", only=range(n, n + 1), member_address=f"pod-{n}", peers=peers) for n in range(2)]
    built = [build(app) for app in apps]
    with apps[0].start() as first, apps[1].start() as second:
        first.await_ready()
        second.await_ready()
        yield (first, second), built


def newest(app, channel):
    app.source("in", channel).shuffle("by-key").reduce_state("newest", lambda _, new: new)
    return channel


@pytest.mark.parametrize("by_key", [True, False])
def test_pushes_keep_their_order_and_any_process_reads_them_once_they_are_processed(site, by_key):
    keys = range(20)
    with two_processes(site, lambda app: newest(app, mp.Channel(through=site.through(), order_by_key=by_key))) as (
        both,
        channels,
    ):
        states = [running.state("newest") for running in both]
        for round, running in enumerate(both):
            asyncio.run(together(channels[key % 2].push((key, -1)) for key in keys))
            asyncio.run(together(channels[1 - key % 2].push((key, key + round)) for key in keys))
            asyncio.run(running.processed())
            assert [state.get_many(keys) for state in states] == [[key + round for key in keys]] * 2
        for task, (running, state) in enumerate(zip(both, states, strict=True)):
            assert [asyncio.run(state.get_async(key)) for key in (*keys, 99)] == [*range(1, 21), None]
            assert running.tasks() == [task] and len(running.status()["members"]) == 2
            until("the checkpoints", lambda state=state: sorted(state.items()) == [(key, key + 1) for key in keys])
            assert state.top(1) == [(19, 20)] and [len(state.items(limit)) for limit in (0, 1, 19)] == [0, 1, 19]
        assert {tuple(state.owner_of(key) for state in states) for key in keys} == {(None, "pod-0"), ("pod-1", None)}


def test_a_process_reads_its_own_pushes_while_the_tasks_move(site):
    apps = [site.app(2, disk, only=None, peers=PEERS) for disk in ("leaving", "staying")]
    _, channel = (newest(app, mp.Channel(through=site.through(), order_by_key=True)) for app in apps)
    with apps[0].start() as leaving, ThreadPoolExecutor() as threads:
        leaving.await_ready()
        with apps[1].start() as staying:
            staying.await_ready()
            stop, rounds = threads.submit(leaving.stop_gracefully), itertools.count()

            def has_all_after_a_round():
                has_all, round = staying.tasks() == [0, 1], next(rounds)
                asyncio.run(together(channel.push((key, round)) for key in range(8)))
                asyncio.run(staying.processed())
                assert staying.state("newest").get_many(range(8)) == [round] * 8
                return has_all

            until("both tasks", has_all_after_a_round)
            stop.result()


def test_any_process_gets_the_one_answer_to_a_request(site):
    def build(app):
        requests = mp.Requests(id_retention=3600, through=site.through())
        by_amount = app.source("in", requests).filter(lambda pair: pair[1] > 0).map(lambda pair: (pair[1], pair))
        by_amount.shuffle("by-amount").map_with_state("totals", add).answer(requests)
        return requests

    async def ask(round):
        return await asyncio.gather(*(one.ask(amount, id=f"{round}-{amount}") for one in askers for amount in range(1, 9)))

    with two_processes(site, build) as (_, askers):
        for round in 1, 2, 1:
            assert asyncio.run(ask(round)) == [round * amount for amount in range(1, 9)] * 2
        with pytest.raises(mp.TaskFailed):
            askers[1].ask_blocking(0, id="filtered")


def test_a_request_that_fails_behind_a_shuffle_fails_alone(site):
    def build(app):
        requests = mp.Requests(id_retention=3600, through=site.through())
        by_card = app.source("in", requests).map(lambda pair: (pair[1][0], (pair[0], pair[1][1])))
        by_card.shuffle("by-card").map_with_state("totals", add).answer(requests)
        return requests

    async def ask(asker, amount):
        asked = (asker.ask((card, amount), id=f"{amount!r} for {card}") for card in range(8))
        return await asyncio.gather(*asked, return_exceptions=True)

    with two_processes(site, build) as (both, askers):
        assert asyncio.run(ask(askers[0], 1)) == [1] * 8
        for error in itertools.chain.from_iterable(asyncio.run(ask(asker, "a text")) for asker in askers):
            assert isinstance(error, mp.TaskFailed) and "TypeError" in str(error)
        assert asyncio.run(ask(askers[1], 2)) == [3] * 8
        assert [running.progress().recoveries for running in both] == [0, 0]


def test_the_keys_of_one_task_are_read_from_one_batch(site):
    def transfer():
        for _ in range(8):
            transfers.push_blocking([(key, 1 if key < 100 else -1) for key in range(200)])
            asyncio.run(running.processed())

    app, transfers = site.app(1, peers=PEERS), mp.Channel(through=site.through())
    app.source("in", transfers).flat_map(list).shuffle("by-key").reduce_state("balances", mp.sum)
    with app.start() as running, ThreadPoolExecutor() as threads:
        running.await_ready()
        state, pushing = running.state("balances"), threads.submit(transfer)
        while not pushing.done():
            assert sum(filter(None, state.get_many(range(200)))) == 0
        pushing.result()
        assert state.get(0) == 8


def test_a_process_with_another_token_gets_no_answer(site):
    def process(task, peers):
        app = site.app(2, f"disk-{task}", only=range(task, task + 1), peers=peers)
        newest(app, mp.Channel(through=site.through()))
        return app.start()

    def refusal():
        with pytest.raises(mp.RetryError) as raised:
            asyncio.run(stranger.processed(1))
        return str(raised.value)

    with pytest.raises(mp.ConfigurationError, match="16 to 256 bytes"):
        process(0, (PEERS[0], "short"))
    with process(0, PEERS), process(1, (PEERS[0], PEERS[1].upper())) as stranger:
        until("the advice", lambda: "same token" in refusal())


def test_what_a_cluster_cannot_promise_is_refused(site):
    def feeding(is_per_task):
        app = site.app(2)
        pushes = app.source("in", mp.Channel(through=site.through()))
        (pushes.per_task() if is_per_task else pushes).publish(mp.Feed())
        return app

    app, requests = site.app(2), mp.Requests(id_retention=60, through=site.through())
    app.source("in", requests).answer(requests)
    with pytest.raises(mp.ConfigurationError, match="peers"):
        app.start()
    with pytest.raises(mp.ConfigurationError, match="other processes compute.*per_task"):
        feeding(False).start()
    with feeding(True).start() as running:
        running.await_ready()
        with pytest.raises(mp.ConfigurationError, match="peers="):
            asyncio.run(running.processed())


def test_any_process_reads_the_collection_of_any_key(site):
    def fill(key, count, entries):
        if isinstance(entries, mp.List):
            entries.extend(range(count))
        else:
            entries.update((-number, key) for number in range(count))

    def build(app):
        channel = mp.Channel(through=site.through(), order_by_key=True)
        pairs = app.source("in", channel).shuffle("by-key")
        for kind in mp.List, mp.Map, mp.SortedMap:
            site.write(pairs.map_with_collection(kind.__name__, kind, fill), f"{kind.__name__}-out")
        return channel

    with two_processes(site, build) as (both, channels):
        asyncio.run(together([channels[0].push(("ada", 100))]))
        asyncio.run(both[0].processed())
        for running in both:
            assert running.state("List").read("ada", list) == list(range(100))
            assert running.state("Map").read("ada", list) == list(range(0, -100, -1))
            assert running.state("SortedMap").read("ada", list) == list(range(-99, 1))
            assert running.state("Map").read("ada", lambda entries: entries.pop(-70)) == "ada"
            assert running.state("Map").read("nobody", len) == 0


def test_sql_in_any_process_has_the_rows_of_all_tasks_once(site):
    def build(app):
        channel = mp.Channel(through=site.through(), order_by_key=True)
        pairs = app.source("in", channel)
        pairs.shuffle("by-key").reduce_state("sums", mp.sum)
        pairs.map(lambda pair: ("all", pair[1])).gather("to-one").reduce_state("total", mp.sum)
        return channel

    def rows(running):
        with contextlib.suppress(mp.RetryError, mp.ConfigurationError):
            query = "select count(*), sum(value), (select sum(value) from total) as total from sums"
            return mp.StateTables(running).query(query, row_type=tuple[int, int | None, int | None])

    with two_processes(site, build) as (both, channels):
        asyncio.run(together(channels[0].push((key, key)) for key in range(20)))
        until("the checkpoints", lambda: all(rows(running) == [(20, 190, 190)] for running in both))
