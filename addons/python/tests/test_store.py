"""One process with its log and its checkpoints in an object store. MILLPOND_KILLS is the number of disks that it loses."""

import asyncio
import contextlib
import http.client
import json
import os
import random
import re
import shutil
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import millpond as mp
import pytest
from conftest import PACKAGE, until
from test_changes import psql
from test_lake import database
from test_long_life import Store
from test_own_connectors import Memory

KILLS = int(os.environ.get("MILLPOND_KILLS", 4))


class Pods:
    """Starts programs/pod.py, and judges what all its lives have written."""

    def __init__(self, s3, postgres, start, place):
        self.s3, self.postgres, self.place, self.lives = s3, postgres, place, 0
        self.start = lambda *more: start(PACKAGE / "tests/programs/pod.py", json.dumps(s3), postgres, *more)
        psql(postgres, "CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE numbered (origin text, id int8, number int8)")

    def pushing(self, directory, waits=True):
        self.lives += 1
        first = self.lives * 10**6
        pod = self.start(directory, str(first))
        pod.until("a push", lambda: not waits or self.acknowledged(first))
        return pod

    def acknowledged(self, first="*"):
        return {int(id) for notes in self.place.glob(f"acknowledged-{first}") for id in notes.read_text().split()}

    def order(self):
        psql(self.postgres, "INSERT INTO orders SELECT FROM generate_series(1, 3)")

    def in_postgres(self):
        rows = (row.split("|") for row in psql(self.postgres, "TABLE numbered"))
        return sorted((origin, int(id), int(number)) for origin, id, number in rows)

    def in_delta(self):
        settings, after = self.s3["settings"], ""
        bucket, user = f"{settings['aws_endpoint']}/{self.s3['bucket']}", "{aws_access_key_id}:{aws_secret_access_key}"

        def curl(*arguments):
            signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
            command = ["curl", "-sSf", "--create-dirs", *signed, "--user", user.format(**settings), *arguments]
            return subprocess.check_output(command, cwd=self.place, text=True)

        while names := re.findall("<Key>(.*?)</Key>", curl(f"{bucket}?list-type=2&prefix=delta%2F&start-after={after}")):
            curl(*(argument for name in names for argument in (f"{bucket}/{name}", "--output", name)))
            after = names[-1].replace("/", "%2F")
        return sorted(database().sql(f"SELECT origin, id, number FROM delta_scan('{self.place}/delta')").fetchall())

    def judge(self):
        self.order()
        orders, last = sorted(map(int, psql(self.postgres, "TABLE orders"))), self.start("last")
        last.says("is ready")
        last.until("the last order", lambda: psql(self.postgres, f"SELECT id FROM numbered WHERE id = {orders[-1]}"))
        assert last.end() == 0, last.said()
        rows = self.in_postgres()
        pushes = [id for origin, id, _ in rows if origin == "push"]
        assert [id for origin, id, _ in rows if origin == "order"] == orders
        assert len(pushes) == len(set(pushes)) and not self.acknowledged() - set(pushes)
        for of, ids in ("order", orders), ("push", pushes):
            assert sorted(number for origin, _, number in rows if origin == of) == [*range(1, len(ids) + 1)]
        assert self.in_delta() == rows
        print(f"{self.lives} lives, {len(self.acknowledged())} acknowledged pushes, {len(orders)} changes, {len(rows)} rows")


@pytest.fixture
def pods(s3, postgres, start, tmp_path):
    return Pods(s3, postgres, start, tmp_path)


def test_lost_disks_lose_no_push_and_no_change_and_double_no_row(pods, tmp_path):
    dice = random.Random(1)
    for kill in range(KILLS):
        # Some die while they take over.
        pod = pods.pushing("disk", waits=kill % 4 != 2)
        if kill == 0:
            pods.order()
            pod.until("the copy", lambda: psql(pods.postgres, "SELECT id FROM numbered WHERE id = 3"))
        pod.until("a directory", (tmp_path / "disk").exists)
        end = time.monotonic() + dice.uniform(0, 0.3 if kill % 4 == 2 else 1.5)
        while time.monotonic() < end:
            pods.order()
        assert pod.end(signal.SIGKILL) == -signal.SIGKILL, pod.said()
        shutil.rmtree(tmp_path / "disk")
    pods.judge()


def test_a_frozen_and_a_busy_process_are_fenced_and_a_stale_disk_does_no_harm(pods):
    frozen = pods.pushing("first")
    pods.order()
    frozen.until("the orders", lambda: psql(pods.postgres, "SELECT id FROM numbered WHERE id = 3"))
    frozen.process.send_signal(signal.SIGSTOP)
    busy = pods.pushing("second")
    pods.order()
    busy.until("more orders", lambda: psql(pods.postgres, "SELECT id FROM numbered WHERE id = 6"))
    assert frozen.end(signal.SIGCONT) > 0 and "taken over" in frozen.said(), frozen.said()
    pods.order()
    busy.until("the last orders", lambda: psql(pods.postgres, "SELECT id FROM numbered WHERE id = 9"))
    stale = pods.pushing("first")
    assert busy.wait() > 0 and "taken over" in busy.said(), busy.said()
    assert stale.end() == 0, stale.said()
    pods.judge()


class Gateway(ThreadingHTTPServer):
    """Stands before the S3 server. It notes requests, and answers with the status that `change` makes of the server's."""

    request_queue_size = 128

    def __init__(self, s3):
        super().__init__(("127.0.0.1", 0), Forward)
        self.behind = s3["settings"]["aws_endpoint"].removeprefix("http://")
        self.requests, self.is_down, self.change = [], False, lambda status: status
        settings = s3["settings"] | {"aws_endpoint": f"http://127.0.0.1:{self.server_port}"}
        self.store = {"store": f"s3://{s3['bucket']}/state", "store_settings": settings}


class Forward(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def forward(self):
        self.server.requests.append(f"{self.command} {self.path}")
        sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, headers, body = 503, {"ETag": '"0"', "Content-Length": "0"}, b""
        if not self.server.is_down:
            with contextlib.closing(http.client.HTTPConnection(self.server.behind)) as behind:
                behind.request(self.command, self.path, sent, dict(self.headers))
                answer = behind.getresponse()
                if (status := self.server.change(answer.status)) == answer.status:
                    headers, body = answer.headers, answer.read()
        self.send_response_only(status)
        for header in headers.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


@pytest.fixture
def gateway(s3):
    with Gateway(s3) as gateway:
        threading.Thread(target=gateway.serve_forever, args=[0.05]).start()
        yield gateway
        gateway.shutdown()


@pytest.fixture
def store(tmp_path):
    (tmp_path / "store").mkdir()
    return (tmp_path / "store").as_uri()


def counting(directory, name="counts", **settings):
    settings = {"batch_interval": 0.05, "partitions": 2, "graceful_stop_timeout": 100} | settings
    app, words = mp.StreamingContext("words", directory=directory, **settings), mp.Channel(id_retention=3600)
    app.source("in", words).running_count(name)
    return app, words


def count_of(running, word, name="counts"):
    asyncio.run(running.processed())
    return running.state(name).get(word)


@pytest.mark.parametrize("stop", ["stop", "stop_gracefully"])
def test_a_directory_moves_to_a_store_and_cannot_do_without_it_afterwards(tmp_path, store, stop):
    for life, (disk, place) in enumerate([("old", None), ("old", store), ("new", store), ("old", store), ("old", store)]):
        app, words = counting(tmp_path / disk, store=place)
        with app.start() as running:
            words.push_blocking("once", id="once")
            assert (count_of(running, "once"), count_of(running, "each") or 0) == (1, life)
            words.push_blocking("each")
            getattr(running, stop)()
    with pytest.raises(mp.ConfigurationError, match="is only a cache.*store="):
        counting(tmp_path / "old")[0].start()
    (tmp_path / "empty").mkdir()
    with pytest.raises(mp.ConfigurationError, match="Name the store that the application had"):
        counting(tmp_path / "old", store=(tmp_path / "empty").as_uri())[0].start()


def test_pushes_outlive_disks_that_never_saw_a_batch(tmp_path, store):
    for life, stop in enumerate([mp.Running.stop, mp.Running.stop, mp.Running.stop_gracefully]):
        app, words = counting(tmp_path / str(life), store=store, batch_interval=600)
        with app.start() as running:
            words.push_blocking("a")
            stop(running)
    with counting(tmp_path / "last", store=store, batch_interval=600)[0].start() as running:
        running.await_ready()
        assert running.state("counts").get("a") == 3


def test_a_start_that_is_refused_leaves_the_running_process_alone(tmp_path, store):
    app, words = counting(tmp_path / "foreign")
    with app.start():
        words.push_blocking("a")
    app, words = counting(tmp_path / "healthy", store=store)
    with app.start() as running:
        words.push_blocking("a")
        assert count_of(running, "a") == 1
        with_files, _ = counting(tmp_path / "files", store=store)
        with_files.source("more", mp.Channel()).sink("out", mp.FileSink(tmp_path / "out"))
        unfit = {
            "sink `out` keeps output on the disk": with_files,
            "`counts`.*not in the program": counting(tmp_path / "renamed", "totals", store=store)[0],
            "partitions": counting(tmp_path / "wider", store=store, partitions=4)[0],
            "holds other state": counting(tmp_path / "foreign", store=store)[0],
        }
        for why, other in unfit.items():
            with pytest.raises(mp.ConfigurationError, match=why):
                other.start()
            words.push_blocking("a")
    app, _ = counting(tmp_path / "renamed", "totals", store=store)
    app.renamed("counts", "totals")
    with app.start() as running:
        assert count_of(running, "a", "totals") == 5


def test_a_version_that_cannot_reach_its_sink_leaves_the_running_process_alone(tmp_path, store):
    table = Store()

    def version(disk, connect):
        app, words = mp.StreamingContext("words", directory=tmp_path / disk, batch_interval=0.05, store=store), mp.Channel()
        app.source("in", words).sink("out", mp.TransactionalSink(connect))
        return app, words

    def with_wrong_password():
        raise mp.ConfigurationError("the password is wrong")

    app, words = version("healthy", lambda: table)
    with app.start() as running:
        words.push_blocking("a")
        asyncio.run(running.processed())
        with pytest.raises(mp.Error, match="sink `out`.*the password is wrong"):
            version("wrong", with_wrong_password)[0].start()
        words.push_blocking("b")
        asyncio.run(running.processed())
        running.stop()
    app, words = version("right", lambda: table)
    with app.start():
        words.push_blocking("c")
    assert table.records == ["a", "b", "c"]


def test_a_version_with_another_function_and_a_new_operator_continues_after_a_crash(tmp_path, store):
    def version(disk, function, adds):
        app = mp.StreamingContext("words", directory=tmp_path / disk, store=store, batch_interval=0.05, checkpoint_interval=600)
        stream = app.source("in", words)
        stream.map(function).running_count("counts").sink("out", mp.TransactionalSink(lambda: out))
        if adds:
            stream.running_count("added")
        return app.start()

    def count_and_crash(running, word, expected):
        with running:
            words.push_blocking(word)
            assert count_of(running, "a") == expected
            running.stop()

    words, out = mp.Channel(), Memory()
    # In a replay, the later versions would not count the first word as `a`.
    count_and_crash(version("old", str.lower, adds=False), "A", 1)
    count_and_crash(version("new", str, adds=True), "a", 2)
    count_and_crash(version("again", str, adds=True), "a", 3)
    assert out.records == [("a", count) for count in (1, 2, 3)]


def test_a_store_that_ignores_conditions_is_refused(tmp_path, gateway):
    gateway.change = lambda status: 200 if status == 412 else status
    with pytest.raises(mp.ConfigurationError, match="conditional writes"):
        counting(tmp_path / "disk", **gateway.store)[0].start()


def test_pushes_wait_for_a_store_that_is_away_or_loses_its_answers(tmp_path, gateway):
    app, words = counting(tmp_path / "disk", **gateway.store)
    with ThreadPoolExecutor() as threads, app.start() as running:
        words.push_blocking("a")
        gateway.is_down = True
        push = threads.submit(words.push_blocking, "a")
        # An append gives up after five seconds.
        assert not running.await_termination(7) and not push.done()
        gateway.change, gateway.is_down, seen = lambda _: 503, False, len(gateway.requests)
        until("a lost answer", lambda: len(gateway.requests) > seen + 1)
        gateway.change = lambda status: status
        push.result()
        assert count_of(running, "a") == 2
        running.stop()
    with counting(tmp_path / "next", **gateway.store)[0].start() as running:
        assert count_of(running, "a") == 2


def test_an_idle_process_leaves_the_store_alone(tmp_path, gateway):
    def is_silent():
        gateway.requests.clear()
        return not running.await_termination(3) and not gateway.requests

    app, words = counting(tmp_path / "disk", checkpoint_interval=0.2, **gateway.store)
    with app.start() as running:
        words.push_blocking("a")
        assert count_of(running, "a") == 1
        until("sixty intervals without a request", is_silent)
        words.push_blocking("a")
        assert gateway.requests and count_of(running, "a") == 2
