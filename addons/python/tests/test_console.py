"""The console in a real browser, beside processes that fail, hang, freeze and die."""

import http.client
import http.server
import signal
import socket
import threading
import time
import urllib.request
import uuid
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import millpond as mp
import pytest
from browser import Browser, Page
from clusters import Site
from confluent_kafka import Producer
from conftest import put, until

WATCHED = Path(__file__).parent / "programs/watched.py"


@pytest.fixture
def free_port():
    with ExitStack() as claims:

        def free_port():
            # This socket never listens. It keeps other programs from taking the port.
            claim = claims.enter_context(socket.socket())
            claim.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            claim.bind(("127.0.0.1", 0))
            return claim.getsockname()[1]

        yield free_port


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with closing(Browser(tmp_path_factory.mktemp("browser"))) as browser:
        yield browser


@pytest.fixture
def visit(browser):
    pages = []
    yield lambda address: pages.append(Page(browser, address)) or pages[-1]
    for page in pages:
        page.close()


@pytest.fixture
def serve(start, tmp_path, free_port):
    """Starts the program, and returns it with the port of its console."""

    def serve(shape, *token, port=None):
        for name in "orders", "refunds":
            (tmp_path / name).mkdir(exist_ok=True)
        port = port or free_port()
        program = start(WATCHED, shape, str(port), *token)

        def listens():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        program.until("its console", listens)
        return program, port

    return serve


@pytest.fixture
def write(tmp_path):
    def write(*texts, source="orders", ago=0):
        put(tmp_path / source, uuid.uuid4().hex, "".join(f"{int((time.time() - ago) * 1000)} {text}\n" for text in texts))

    return write


def test_the_error_that_ends_a_process_stays_on_its_page(serve, visit, write):
    program, port = serve("plain")
    page = visit(f"http://127.0.0.1:{port}/")
    page.shows("#nodes", "lookup_customer")
    write("fine", "bad")
    assert program.wait() != 0
    page.shows("#connection", "no answer")
    time.sleep(4)
    header = page.text("header")
    assert all(part in header for part in ["Stopped by an error", "lookup_customer", "no such customer", "orders/", "skip"]), (
        header
    )
    assert "lookup_customer" in page.text(".node.marked.bad") and "`" not in header
    page.photograph("error")


def test_a_process_that_does_not_answer_is_red_and_a_kill_is_shown_as_one(serve, visit, write):
    program, port = serve("plain")
    page = visit(f"http://127.0.0.1:{port}/")
    write("a", "b", "c")
    page.shows("#verdict.good", "all input is processed. Records since the start: 3")
    rows = [row.split("\t") for row in page.texts("#steps tbody tr")]
    assert ["lookup_customer", "3", "3"] in [row[:3] for row in rows], rows
    assert "orders" in rows[0][-1] and f"out-{port}" in page.texts("#steps tbody tr")[-1]
    page.photograph("idle")
    program.process.send_signal(signal.SIGSTOP)
    page.shows("#verdict.bad", "does not answer")
    assert "does not answer" in page.run("document.title") and page.text("#connection") != "live"
    program.process.send_signal(signal.SIGCONT)
    page.shows("#verdict.good", "Keeping up")
    program.end(signal.SIGKILL)
    page.shows("#verdict.bad", "does not answer")
    program, _ = serve("plain", port=port)
    page.shows("#starts", "without a graceful stop")
    assert program.end() == 0
    page.shows("#verdict.bad", "does not answer")


def test_a_silent_source_and_late_records_are_named(serve, visit, write):
    page = visit(f"http://127.0.0.1:{serve('windows')[1]}/")
    write("a", source="refunds")

    def look():
        write("a")
        time.sleep(0.5)
        headline, *others = page.at_once("#verdict.warning", ".node.marked", "#advice")
        return "It waits for refunds-time" in headline and others

    marked, advice = until("the headline", look)
    assert "refunds-time" in marked and "UTC" in advice
    write(*"a" * 730, ago=3600)
    page.shows("#verdict.bad", "as late")
    assert page.shows("#drops tbody", "730").split() == ["per-second", "late", "730"]


def test_dead_letters_have_a_row_each_and_raise_no_alarm(serve, visit, write):
    page = visit(f"http://127.0.0.1:{serve('letters')[1]}/")
    for count in 1, 2:
        write("fine", "bad")
        until("the letter", lambda due=count: len(page.texts("#dead-letters tbody tr td:nth-child(2)")) == due)
    page.shows("#verdict.good", "Keeping up")
    for row in page.texts("#dead-letters tbody tr"):
        assert "orders/" in row and row.split()[-2:] == ["lookup_customer", "dead"] and "bad" not in row.split(), row
    assert "out" not in page.text("#problems tbody, #starts tbody").split()


def test_a_slow_function_and_one_that_hangs_are_named_and_marked(serve, visit, write):
    port = serve("plain")[1]
    page = visit(f"http://127.0.0.1:{port}/")
    write(*["slow"] * 2)

    def look():
        write("slow")
        time.sleep(1)
        headline, *others = page.at_once("#verdict.bad", ".node.marked")
        return "Slowest: lookup_customer" in headline and others

    [marked] = until("the headline", look)
    assert "lookup_customer" in marked
    metrics = urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics").read().decode()
    assert 'operator="lookup_customer"' in metrics and "try_map" not in metrics
    page.photograph("slow")
    write("hang")
    page.shows("#verdict.bad", "Waiting for operator lookup_customer")
    assert "lookup_customer" in page.text(".node.marked") and "records/s 0" in " ".join(page.text("#now dt, #now dd").split())


def test_a_mistyped_broker_is_named_with_the_reason(serve, visit, tmp_path):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        (tmp_path / "brokers").write_text(brokers := f"127.0.0.1:{closed.getsockname()[1]}")
        page = visit(f"http://127.0.0.1:{serve('mistyped')[1]}/")
        headline = page.shows("#verdict.bad", "refused")
    assert brokers in headline and "answered within" not in headline and len(headline) < 350, headline
    assert "out" in page.text(".node.marked") and "none yet" in page.text("#now")


def test_many_steps_and_long_texts_keep_the_layout_and_text_can_be_selected(serve, visit, write):
    program, port = serve("long")
    page = visit(f"http://127.0.0.1:{port}/")
    page.shows("#nodes", "clean (22)")
    page.run("getSelection().selectAllChildren(document.querySelector('#steps tbody'))")
    selected = page.run("getSelection().toString()")
    write("a")
    page.shows("#nodes", "1 out")
    assert page.run("getSelection().toString()") == selected != ""
    page.run("getSelection().removeAllRanges()")
    write("bad")
    page.shows("#verdict.bad", "Stopped by an error")
    for width in 1280, 390:
        page.resize(width)
        assert page.run("document.documentElement.scrollWidth <= innerWidth"), width
        assert page.run("document.querySelector('.node b').getClientRects()[0].height") >= 13
        assert page.run("document.querySelector('header').offsetHeight") < 800
    page.photograph("long")


@contextmanager
def proxy(ports):
    """Serves each console below its prefix. Without a port, it answers 502."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            _, prefix, rest = self.path.split("/", 2)
            if prefix == "runbook":
                self.send_response(200)
                self.send_header("Content-Type", "text/html")
                self.end_headers()
                return self.wfile.write(f'<a href="http://127.0.0.1:{self.server.server_port}/{rest}">open</a>'.encode())
            with closing(http.client.HTTPConnection("127.0.0.1", ports[prefix])) as connection:
                try:
                    connection.request("GET", f"/{rest}", headers=dict(self.headers))
                    answer = connection.getresponse()
                except OSError:
                    ports["refused"] = True
                    return self.send_error(502)
                self.send_response(answer.status)
                for header in answer.getheaders():
                    self.send_header(*header)
                self.end_headers()
                with suppress(OSError):
                    while part := answer.read1():
                        self.wfile.write(part)

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


def test_two_consoles_work_behind_a_proxy_and_from_a_link_on_another_site(serve, visit):
    (first, one), (_, two) = serve("plain", "first"), serve("plain", "second")
    with proxy(ports := {"one": one, "two": two}) as port:
        page = visit(f"http://localhost:{port}/runbook/one/?token=first")
        page.shows("a", "open")
        page.run("document.querySelector('a').click()")
        page.shows("#connection", "live")
        assert page.run("location.href") == f"http://127.0.0.1:{port}/one/"
        visit(f"http://127.0.0.1:{port}/two/?token=second").shows("#connection", "live")
        first.end(signal.SIGKILL)
        until("an answer of 502", lambda: "refused" in ports)
        page.shows("#connection", "no answer")
        serve("plain", "first", port=one)
        page.shows("#connection", "live")
    assert urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{two}/livez", method="HEAD")).status == 200


def test_a_cluster_names_the_task_that_is_behind_and_its_pages_link_to_each_other(brokers, tmp_path, visit, free_port):
    site, producer, may_go_on = Site(brokers, tmp_path), Producer({"bootstrap.servers": brokers}), threading.Event()

    consoles = [f"127.0.0.1:{free_port()}" for _ in range(2)]

    def wait_for_stock(_):
        may_go_on.wait()

    def start(task):
        cluster = site.cluster(2, only=range(task, task + 1), member_address=f"machine-{task}")
        app = mp.StreamingContext(site.name, directory=tmp_path / str(task), cluster=cluster, console=consoles[task])
        site.write(app.source("in", site.source()).map(wait_for_stock))
        return app.start()

    with start(0) as first, start(1):
        try:
            first.await_ready()
            page = visit(f"http://{consoles[0]}/")
            page.shows("#verdict.good", "2 of 2 tasks")
            producer.produce(site.input, "order", partition=1)
            producer.flush()
            assert "Task 1" in page.shows("#verdict.bad", "wait_for_stock")
            page.photograph("cluster")
            page.run("document.querySelector('#Tasks tbody tr:nth-child(2) a').click()")
            page.shows(".node.marked", "wait_for_stock")
            page.run("document.querySelector('header a').click()")
            page.shows("#here", "task 1")
            visit(f"http://{consoles[0]}/tasks/0").shows("#verdict.good", "Keeping up")
        finally:
            may_go_on.set()
