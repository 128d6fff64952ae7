"""What a program gets without any setting."""

import json
import socket
import traceback
import urllib.request

import millpond as mp
import pytest
from conftest import lines_in, put, until
from pipelines import collect, in_time, source

CARD = "4111-1111-1111-1111"


def application(directory, build, **settings):
    app = mp.StreamingContext("app", directory=directory / "pond", batch_interval=0.02, recovery_attempts=1, **settings)
    build(app).sink("out", mp.FileSink(directory / "out"))
    return app


def test_existing_files_are_read_and_text_is_escaped(tmp_path, caplog):
    put(tmp_path / "in", "old.txt", "a\n")
    with application(tmp_path, lambda app: app.source("in", mp.FileSource(tmp_path / "in")).map("{}\nb".format)).start():
        assert until("the output", lambda: lines_in(tmp_path / "out")) == [r"a\nb"]
    assert caplog.text == ""


def test_event_time_stands_still_in_silence(pond):
    def build(app):
        events = source(app).event_time("time", lambda pair: pair[1], out_of_orderness=0, idle_after=1)
        collect(in_time(events.tumbling(1).count("counts")))

    assert pond(build).feed("in", [("a", 1_798_192_800_000)]).tick(6).output("out") == []


def test_an_incident_reaches_stderr_once_without_a_setup_of_logging(start):
    program = start("""
import millpond as mp
app, channel = mp.StreamingContext("app", directory="pond", batch_interval=0.02), mp.Channel()
events = app.source("in", channel).event_time("time", lambda pair: pair[1], out_of_orderness=0)
events.tumbling(1).count("counts").sink("out", mp.FileSink("out"))
with app.start() as running:
    for ms in 9000, 20_000, 1000, 2000:
        channel.push_blocking(("key", 1_700_000_000_000 + ms))
        running.await_committed(running.progress().planned_ms + 60)
""")
    assert program.wait() == 0
    assert program.said().count("late_records at `counts`") == 1, program.said()


@pytest.mark.parametrize("shows_keys", [False, True])
def test_a_record_is_in_no_log_or_error_and_its_key_only_on_request(tmp_path, caplog, shows_keys):
    def build(app):
        return app.source("in", channel).fold_state("cards", 0, lambda total, card: total + card)

    channel = mp.Channel()
    with pytest.raises(mp.TaskFailed) as failure, application(tmp_path, build, show_keys=shows_keys).start() as running:
        channel.push_blocking(("ada@example.com", CARD))
        running.await_termination(60)
    said = f"{failure.value}\n{caplog.text}"
    assert ("TypeError" in said, CARD in said, "ada@example.com" in said) == (True, False, shows_keys)


@pytest.mark.parametrize(
    ("function", "says"),
    [
        (lambda order: int(order["card"]), "with base 10: <value>"),
        (lambda order: {}[order["card"]], "KeyError: <value>"),
        (lambda order: {}[order["customer"]], "KeyError: <value>"),
        (lambda order: order["price"], "KeyError: 'price'"),
    ],
)
def test_an_exception_does_not_quote_the_record(tmp_path, caplog, function, says):
    put(tmp_path / "in", "a.json", json.dumps({"card": CARD, "customer": 471_100_815}) + "\n")
    app = application(tmp_path, lambda app: app.source("in", mp.FileSource(tmp_path / "in"), dict).map(function))
    with pytest.raises(mp.TaskFailed, match=says) as failure, app.start() as running:
        running.await_termination(60)
    said = "".join(traceback.format_exception(failure.value)) + caplog.text
    assert CARD not in said and "471100815" not in said


@pytest.mark.parametrize("shows_keys", [False, True])
def test_the_console_shows_keys_only_on_request(tmp_path, shows_keys):
    def build(app):
        # A key is busy if it has many records in one batch.
        return app.source("in", channel).flat_map(lambda key: [key] * 100).running_count("counts")

    def status_with_a_busy_key():
        channel.push_blocking("ada@example.com")
        with urllib.request.urlopen(f"http://{(tmp_path / 'pond/console').read_text()}/status") as page:
            status = json.dumps(json.load(page))
        return '"unit": "records"' in status and status

    channel = mp.Channel()
    with application(tmp_path, build, console="127.0.0.1:0", show_keys=shows_keys).start():
        status = until("a busy key", status_with_a_busy_key)
    assert ("ada@example.com" in status, "(not shown)" in status) == (shows_keys, not shows_keys)


def test_a_socket_skips_a_malformed_line_on_request(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as server:
        lines = mp.SocketSource(f"127.0.0.1:{server.getsockname()[1]}", skip_malformed=True)
        with application(tmp_path, lambda app: app.source("in", lines)).start(), server.accept()[0] as peer:
            peer.sendall(b"\xff\nfine\n")
            assert until("the output", lambda: lines_in(tmp_path / "out")) == ["fine"]


@pytest.mark.parametrize(("options", "record"), [({}, "fffe610d"), ({"encoding": "utf-8"}, "e0b5a1")])
def test_bytes_are_no_text_unless_an_encoding_is_given(tmp_path, options, record):
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a").write_bytes(b"\xff\xfea\r" + (b"\n\0" if options else b"\r\n"))
    files = mp.FileSource(tmp_path / "in", **options)
    with application(tmp_path, lambda app: app.source("in", files, bytes).map(bytes.hex)).start():
        until("the record", lambda: lines_in(tmp_path / "out"))
    assert lines_in(tmp_path / "out") == [record]
