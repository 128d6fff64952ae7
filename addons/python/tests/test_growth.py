"""Applications grow with their state: from a directory to a store, to a cluster, and to more or fewer tasks."""

import time
from decimal import Decimal
from typing import NamedTuple

import millpond as mp
import pytest
from clusters import Site
from confluent_kafka import Producer
from conftest import put, until
from test_changes import psql
from test_connectors import create, produce
from test_lake import read

KEYS = "abcdefgh"


@pytest.fixture
def site(brokers, tmp_path):
    return Site(brokers, tmp_path, partitions=6)


def test_a_postgres_source_continues_its_slot_and_its_table(site, postgres):
    psql(postgres, "CREATE TABLE payments (id serial PRIMARY KEY)")
    for stage, (tasks, app) in enumerate(site.growing("directory", "store", 1, 2, 3), 1):
        psql(postgres, "INSERT INTO payments SELECT FROM generate_series(1, 10)")
        changes = app.source("payments", mp.PostgresSource(postgres, "payments", through=site.through(tasks)))
        site.write(changes.filter(lambda change: change.kind in ("copied", "insert")).map(lambda change: change.row["id"]))
        site.write(changes.as_table("table").updates().map(lambda pair: pair[0]), "rows")
        with app.start() as running:
            for name in "out", "rows":
                assert sorted(site.results(running, 10 * stage, name)) == [*range(1, 10 * stage + 1)]
    assert psql(postgres, "SELECT count(*) FROM pg_replication_slots") == ["1"]


def test_a_channel_keeps_its_name_and_its_ids(site):
    for stage, (tasks, app) in enumerate(site.growing("store", 1, 2), 1):
        numbers = mp.Channel(through=site.through(tasks), id_retention=3600)
        site.write(app.source("in", numbers))
        with app.start() as running:
            for number in range(stage):
                numbers.push_blocking(number, id=str(number))
            assert site.results(running, stage) == [*range(stage)]
    app = site.app("store")
    site.write(app.source("in", mp.Channel(id_retention=3600)))
    with pytest.raises(mp.ConfigurationError, match="a cluster has continued"):
        app.start()


def test_a_deployed_model_continues_in_all_tasks_and_can_be_replaced_at_once(site):
    create(site.brokers, topic := site.name + "-models", partitions=1, settings={"retention.ms": "-1"})
    for (_, app), new, wanted in zip(site.growing(1, 2, 3, 1), [b"1", None, b"2", None], "1122", strict=True):
        deploy = mp.Deploy("model", b"0", bytes.decode, through=mp.KafkaTopic(site.brokers, topic))
        site.write(app.source("in", site.source()).map(lambda one, _: one.model, model=deploy))

        def scores():
            before = len(site.read())
            for partition in range(3):
                produce(site.brokers, site.input, "a", partition=partition)
            return set(site.results(running, before + 3)[before:])

        with app.start() as running:
            if new:
                deploy.replace(new)
                until("the new model", lambda wanted=wanted: scores() == {wanted})
            assert scores() == {wanted}


def test_files_and_a_co_partitioned_topic_are_divided_anew(site, tmp_path):
    producer = Producer({"bootstrap.servers": site.brokers, "partitioner": "murmur2_random"})
    for stage, (_, app) in enumerate(site.growing(1, 3, 2, 1), 1):
        for key in KEYS:
            producer.produce(site.input, "", key)
            put(tmp_path / "files", f"{key}-{stage}", f"{key}\n")
        assert producer.flush(60) == 0
        site.write(app.source("topic", site.source().co_partitioned()).reduce_state("by-key", mp.count))
        site.write(app.source("files", mp.FileSource((tmp_path / "files").as_uri())).running_count("by-line"), "lines")
        with app.start() as running:
            expected = [[key, count + 1] for key in KEYS for count in range(stage)]
            for name in "out", "lines":
                assert sorted(site.results(running, len(expected), name)) == expected


def test_a_refusal_of_a_source_or_a_sink_leaves_the_old_application_able_to_run(site, tmp_path):
    def run(tasks, suffix, count, prefix="out"):
        app = site.app(tasks, suffix=suffix)
        if suffix:
            app.rescale_from(site.name, site.cluster(1))
        counts = app.source("topic", site.source().co_partitioned()).reduce_state("counts", mp.count)
        counts.sink("files", mp.FileSink((tmp_path / prefix).as_uri(), format="json"))
        site.write(counts)
        with app.start() as running:
            site.until(running, lambda counts: ["a", count] in counts)

    producer = Producer({"bootstrap.servers": site.brokers, "partitioner": "murmur2_random"})
    for count in 1, 2:
        producer.produce(site.input, "", "a")
        assert producer.flush(60) == 0
        run(1, "", count)
        if count == 1:
            with pytest.raises(mp.ConfigurationError, match="6 partitions.*multiple of the 4 tasks"):
                run(4, "-by4", 2, "other")
            with pytest.raises(mp.ConfigurationError, match="sink `files` has the output of another application"):
                run(2, "-by2", 2)


def test_a_source_can_be_added_after_a_deployed_model_has_moved_in(site):
    create(site.brokers, topic := site.name + "-models", partitions=1, settings={"retention.ms": "-1"})
    produce(site.brokers, site.input, "a")
    for tasks, names in ("directory", ["in"]), (1, ["in"]), (1, ["in", "added"]):
        app = site.app(tasks)
        deploy = mp.Deploy("model", b"0", bytes.decode, through=mp.KafkaTopic(site.brokers, topic) if tasks == 1 else None)
        site.write(app.source("in", site.source()).map(lambda one, _: one.model, model=deploy))
        for name in names[1:]:
            site.write(app.source(name, site.source()), "copy")
        with app.start() as running:
            running.await_ready()
            site.results(running, 1, "out" if names == ["in"] else "copy")


def joining(site, app, on=int, name="join"):
    records = app.source("in", site.source()).map(str.split)
    orders, shops = (
        records.filter(lambda words, table=table: words[0] == table).map(lambda words: (int(words[1]), words[2])).to_table(table)
        for table in ("orders", "shops")
    )
    site.write(orders.join(name, shops, on=on).updates())
    return app


@pytest.mark.parametrize("stages", [[1], [1, 3, 2]])
def test_a_join_of_tables_grows_without_a_word_about_its_own_parts(site, stages):
    for stage, (_, app) in enumerate(site.growing("directory", *stages), 1):
        produce(site.brokers, site.input, [f"orders {id} {id % 5}" for id in range(10 * stage - 10, 10 * stage)])
        produce(site.brokers, site.input, [f"shops {id} v{stage}" for id in range(5)])
        expected = {id: [str(id % 5), f"v{stage}"] for id in range(10 * stage)}
        with joining(site, app).start() as running:
            site.until(running, lambda rows, expected=expected: dict(rows) == expected)
    app = joining(site, site.app(stages[-1], suffix="-r3" if len(stages) > 1 else ""), name="sales")
    app.renamed("join", "sales")
    produce(site.brokers, site.input, ["shops 0 renamed"])
    with app.start() as running:
        site.until(running, lambda rows: dict(rows)[0] == ["0", "renamed"])
    if stages == [1]:
        refused, app = (joining(site, site.app(1), name="anew") for _ in range(2))
        refused.removed("sales"), app.removed("sales"), app.accept_changed_program()
        produce(site.brokers, site.input, ["shops 0 anew"])
        refusal = pytest.raises(mp.ConfigurationError, match="`out` has the rows of `sales`, and reads `anew` now")
        with refusal, refused.start() as running:
            running.await_termination(60)
        with app.start() as running:
            site.until(running, lambda rows: dict(rows)[0] == ["0", "anew"])


def test_a_cluster_notices_keys_of_a_join_that_never_match(site):
    produce(site.brokers, site.input, ["orders 1 1", "shops 1 corner"])
    with pytest.raises(mp.Error, match="never match"), joining(site, site.app(2), on=str).start() as running:
        running.await_termination(120)


def test_each_record_is_in_one_tumbling_window_although_a_rescale_moves_the_slides(site):
    sent, slide = 0, 4
    for tasks, app in site.growing(1, 2):
        ids = mp.Channel(through=site.through())
        pairs = app.source("in", ids).map(lambda id: (id, 1)).shuffle("by-id")
        site.write(pairs.reduce_by_key_and_window("window", mp.count, slide, slide))
        # One task counts slides from its start, and several from the epoch. The first stops between the two.
        if tasks == 1:
            time.sleep((slide / 2 - time.time()) % slide)
        with app.start() as running:
            running.await_ready()
            end = time.time() + (0.5 + -time.time() % slide if tasks == 1 else 1)
            while time.time() < end:
                ids.push_blocking(sent := sent + 1)
                time.sleep(0.05)
            if tasks == 2:
                assert sorted(site.results(running, sent)) == [[id + 1, 1] for id in range(sent)]


def test_an_overloaded_cluster_stops_and_leaves_its_backlog_to_more_tasks(site):
    def slow(word):
        time.sleep(0.02)
        seen.append(word)
        return word

    seen = []
    for tasks, app in site.growing(1, 2):
        site.write(app.source("in", site.source()).map(slow if tasks == 1 else str).running_count("counts"))
        with app.start() as running:
            if tasks == 1:
                for count in 10, 20, 30:
                    produce(site.brokers, site.input, "a" * 10)
                    site.until(running, lambda counts, count=count: ["a", count] in counts)
                produce(site.brokers, site.input, "a" * 20_000)
                until("the backlog", lambda: len(seen) > 100)
            else:
                assert site.until(running, lambda counts: counts[-1][1] >= 20_030)[-1] == ["a", 20_030]
    assert len(seen) < 20_000


class Count(NamedTuple):
    word: str
    total: int


def test_sinks_and_open_calls_go_the_whole_way(site, postgres, tmp_path):
    async def call(request):
        ids.add((request.request, request.id))
        if tasks == 1:
            raise mp.RetryError("the service is away")

    ids = set()
    psql(postgres, "CREATE TABLE counts (word text, total int)")
    # A stop waits for open calls during half of its time.
    for stage, (tasks, app) in enumerate(site.growing("directory", "store", 1, 2, stop_seconds=30), 1):
        produce(site.brokers, site.input, KEYS)
        counts = app.source("in", site.source()).running_count("counts")
        rows = counts.map(Count._make)
        rows.sink("postgres", mp.PostgresSink(postgres, "counts"))
        rows.sink("delta", mp.DeltaSink(tmp_path / "delta", Count))
        requests = counts.map(lambda pair: (pair, pair)).shuffle("by-call")
        site.write(requests.call_after_commit("calls", call).map(lambda outcome: outcome[0].request), "called")
        site.write(counts)
        expected = [[key, count + 1] for key in KEYS for count in range(stage)]
        with app.start() as running:
            assert sorted(site.results(running, len(expected))) == expected
            if tasks == 2:
                assert sorted(site.results(running, len(expected), "called")) == expected
    assert len(ids) == len(expected)
    assert sorted(psql(postgres, "TABLE counts")) == [f"{word}|{total}" for word, total in expected]
    assert sorted([*row.values()] for row in read(f"delta_scan('{tmp_path}/delta')")) == expected


@pytest.mark.parametrize("before", ["directory", "store"])
def test_a_move_that_would_leave_pushes_behind_is_refused(site, before):
    def unable(_):
        raise mp.RetryError("the push must stay in the log")

    def counting(tasks, function=str):
        app, words = site.app(tasks), mp.Channel(through=site.through(tasks))
        site.write(app.source("in", words).map(function).running_count("counts"))
        return app, words

    app, words = counting(before, unable)
    with app.start() as running:
        words.push_blocking("a")
        running.stop()
    with pytest.raises(mp.ConfigurationError, match="gracefully"), counting(1)[0].start() as running:
        running.await_ready()
    with counting(before)[0].start() as running:
        site.results(running, 1)
    app, words = counting(1)
    with app.start() as running:
        words.push_blocking("a")
        assert site.results(running, 2) == [["a", 1], ["a", 2]]


def test_a_foreign_partitioner_is_refused_while_the_old_application_can_still_run(site):
    def run(tasks, partitioner, rounds, total):
        producer = Producer({"bootstrap.servers": site.brokers, "partitioner": partitioner})
        for key in list(range(30)) * rounds:
            producer.produce(site.input, "", str(key))
        assert producer.flush(60) == 0
        app = site.app(tasks, suffix="-by2" * (tasks - 1))
        if tasks > 1:
            app.rescale_from(site.name, site.cluster(1))
        site.write(app.source("topic", site.source().co_partitioned()).reduce_state("counts", mp.count))
        with app.start() as running:
            site.until(running, lambda counts: dict(counts) == {str(key): total for key in range(30)})

    run(1, "consistent_random", 1, 1)
    with pytest.raises(mp.ConfigurationError, match="does not partition by murmur2.*partitioner=murmur2_random"):
        run(2, "consistent_random", 1, 2)
    run(1, "murmur2_random", 16, 18)
    run(2, "murmur2_random", 1, 19)


@pytest.mark.parametrize("is_shuffled", [False, True])
def test_a_collection_follows_keys_that_were_placed_by_their_type(site, is_shuffled):
    producer = Producer({"bootstrap.servers": site.brokers, "partitioner": "murmur2_random"})
    for stage, (_, app) in enumerate(site.growing(1, 2), 1):
        for key in KEYS:
            producer.produce(site.input, f"{key}{stage}", key)
        assert producer.flush(60) == 0
        if is_shuffled:
            pairs = app.source("in", site.source()).key_by(lambda line: line[0]).shuffle("by-key", key_type=str)
        else:
            pairs = app.source("in", site.source().co_partitioned())
        site.write(pairs.count_distinct_by_key("lines"))
        with app.start() as running:
            expected = [[key, count + 1] for key in KEYS for count in range(stage)]
            assert sorted(site.results(running, len(expected))) == expected


def test_events_may_be_filtered_and_changed_between_their_shuffle_and_their_state(site):
    def count(key, _, state):
        state.update((state.get() or 0) + 1)
        return key, state.get()

    for stage, (_, app) in enumerate(site.growing(1, 2), 1):
        lines = app.source("in", site.source()).event_time(
            "times", lambda line: int(line[1:]), out_of_orderness=0, idle_after=None
        )
        pairs = lines.key_by(lambda line: line[0]).shuffle("by-key").filter(lambda pair: pair[0] != "x").map_values(len)
        site.write(pairs.map_with_state("counts", count).into_stream())
        produce(site.brokers, site.input, [f"{key}{1_700_000_000_000 + 1000 * stage}" for key in KEYS])
        for partition in range(6):
            produce(site.brokers, site.input, [f"x{1_700_000_000_500 + 1000 * stage}"], partition=partition)
        with app.start() as running:
            expected = [[key, count + 1] for key in KEYS for count in range(stage)]
            assert sorted(site.results(running, len(expected))) == expected


def test_a_key_keeps_its_spelling_when_a_shuffle_begins_to_move_it(site):
    for stage, (_, app) in enumerate(site.growing(1, 2), 1):
        produce(site.brokers, site.input, ["1.50", "2.500"])
        prices = app.source("in", site.source()).map(lambda price: (Decimal(price), 1)).shuffle("by-price")
        site.write(prices.map(lambda pair: str(pair[0])))
        with app.start() as running:
            assert sorted(site.results(running, 2 * stage)) == sorted(["1.50", "2.500"] * stage)
