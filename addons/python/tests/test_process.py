"""Whole programs: signals, exits, forks, the log, and what the command line sees of their state."""

import json
import logging
import signal
import subprocess
import threading

import millpond as mp
import pytest
from conftest import BUILT, lines_in, put, until

APP = """
import os, sys, time
import millpond as mp
app = mp.StreamingContext("app", directory="pond", batch_interval=0.05)
words = app.source("lines", mp.FileSource("in", existing_files=True)).flat_map(str.split)
"""
RUN = 'app.run(ready=lambda _: print("ready", flush=True))\n'
COUNT = 'words.running_count("counts").sink("out", mp.FileSink("out"))\n'


@pytest.fixture(autouse=True)
def input_file(tmp_path):
    put(tmp_path / "in", "first", "to be or not to be\n")


@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_stops_gracefully(start, tmp_path, how):
    program = start(APP + COUNT + RUN + 'print("returned")')
    program.until("the counts", lambda: len(lines_in(tmp_path / "out")) == 4 and "ready" in program.said())
    assert (program.end(how), program.said()) == (0, "ready\nreturned\n")


def test_a_second_ctrl_c_ends_a_program_whose_function_hangs(start):
    program = start(
        APP.replace("0.05", "0.05, graceful_stop_timeout=1000")
        + 'words.map(lambda _: (print("hanging", flush=True), time.sleep(1000))).print()\n'
        + RUN
    )
    program.says("hanging")
    # Signals that arrive together count as one, unless they differ.
    program.process.send_signal(signal.SIGTERM)
    assert program.end(signal.SIGINT) in (-signal.SIGINT, -signal.SIGTERM)


def test_the_interpreter_exits_with_its_own_status_although_a_function_hangs(start):
    hang = """
import threading
hangs = threading.Event()
words.map(lambda _: (hangs.set(), time.sleep(1000))).print()
app.start(), hangs.wait(), sys.exit(7)
"""
    assert start(APP.replace("0.05", "0.05, graceful_stop_timeout=0.1") + hang).wait() == 7


@pytest.mark.parametrize("step", ["time.sleep(0.001)", "pass"])
def test_the_interpreter_exits_with_its_own_status_although_a_function_is_busy(start, step):
    busy = f"""
import threading
is_busy = threading.Event()
def busy(_):
    is_busy.set()
    while True: {step}
class Slow:
    def __del__(self, sleep=time.sleep): sleep(0.1)
# The function asks for the GIL while the interpreter deletes this.
sys.slow = Slow()
words.map(busy).print()
app.start(), is_busy.wait(), sys.exit(7)
"""
    assert start(APP.replace("0.05", "0.05, graceful_stop_timeout=0.1") + busy).wait() == 7


@pytest.mark.parametrize("call", ["running.progress()", "counts.get(Key())", "queue.push([Key()])", "counts.items()"])
def test_the_interpreter_exits_with_its_own_status_although_a_daemon_thread_uses_the_engine(start, call):
    daemon = f"""
import contextlib, threading
class Key: pass
mp.register(Key, encode=lambda _: time.sleep(0.001) or 1, decode=lambda _: Key())
class Slow:
    def __del__(self, sleep=time.sleep): sleep(0.1)
sys.slow, running, queue = Slow(), app.start(), mp.Queue()
counts = running.state("counts")
def use():
    while True:
        with contextlib.suppress(mp.Error): {call}
threading.Thread(target=use, daemon=True).start()
sys.exit(7)
"""
    program = start(APP + COUNT + daemon)
    assert program.wait() == 7, program.said()


def test_no_call_hangs_in_a_forked_child_and_the_parent_can_restart_beside_it(start):
    fork = """
import asyncio, threading, warnings
warnings.simplefilter("ignore", DeprecationWarning)
feed, channel = mp.Feed(), mp.Channel()
app.source("pushed", channel).publish(feed)
running, subscription = app.start(), feed.subscribe()
counts, (wait, release) = running.state("counts"), os.pipe()
if (child := os.fork()) == 0:
    os.close(release)
    for call in [feed.subscribe, subscription.__next__, running.stop, running.await_termination, running.prometheus, counts.items,
                 app.start, lambda: channel.push_blocking(1), lambda: asyncio.run(running.processed()), mp.Queue().waiting]:
        try:
            print(call, call())
        except mp.ForkedError:
            pass
    os.read(wait, 1)
    sys.exit(running.is_running())
running.stop_gracefully()
app.start().stop_gracefully()
os.close(release)
print(os.waitpid(child, 0)[1])
"""
    program = start(APP + COUNT + fork)
    assert (program.wait(), program.said()) == (0, "0\n")


def test_an_uncaught_error_ends_a_service_with_its_code(start):
    failed = start(APP + "words.map(int).print()\n" + RUN)
    assert failed.wait() == 70 and "millpond.errors.TaskFailed" in failed.said(), failed.said()
    refused = start(APP.replace('"app"', '"other"') + COUNT + RUN)
    assert refused.wait() == 78, refused.said()
    assert start(APP.replace("0.05", "0.05, memory_bytes=512")).wait() == 78
    caught = f"{APP}words.map(int).print()\ntry: app.run()\nexcept mp.Error: raise KeyError\n"
    assert start(caught).wait() == 1


def test_a_program_ends_with_the_users_line(start):
    program = start(APP + "def parse(word):\n    return int(word)\nwords.map(parse).print()\n" + RUN)
    assert program.wait() == 70
    last_frame = program.said().split("millpond.errors.TaskFailed")[-2].split('  File "')[-1]
    assert "in parse\n    return int(word)" in last_frame


def test_the_interpreter_exits_under_a_busy_application(start):
    busy = 'words.flat_map(lambda _: range(10**4)).map(lambda n: (1, n)).update_state_by_key("s", lambda new, old: len(new))\n'
    program = start(APP + busy + "next(iter(app.start().batches()))")
    assert (program.wait(), program.said()) == (0, "")


def test_a_forked_child_is_refused_and_leaves_the_parent_alone(start, tmp_path):
    fork = """
import warnings
warnings.simplefilter("ignore", DeprecationWarning)
with app.start() as running:
    if (child := os.fork()) == 0:
        try:
            running.progress()
        except mp.ForkedError:
            print("refused", flush=True)
        sys.exit(0)
    print("child", os.waitpid(child, 0)[1], flush=True)
    running.await_committed(running.progress().planned_ms + 100)
"""
    program = start(APP + COUNT + fork)
    assert (program.wait(), program.said()) == (0, "refused\nchild 0\n")


def test_a_pipeline_that_iterates_over_a_set_continues_after_a_kill(start, tmp_path):
    code = (
        APP.replace("0.05", "0.05, checkpoint_interval=1000")
        + """
words.count().map(lambda _: " ".join(set("abcdefgh"))).sink("out", mp.FileSink("out"))
"""
        + RUN
    )
    assert start(code, PYTHONHASHSEED="1", MILLPOND_FAILPOINTS="files-renamed=kill@3").wait() == -signal.SIGKILL
    before = lines_in(tmp_path / "out")
    second = start(code, PYTHONHASHSEED="2")
    second.until("further output", lambda: len(lines_in(tmp_path / "out")) > len(before) + 2)
    assert second.end() == 0, second.said()
    assert before and lines_in(tmp_path / "out")[: len(before)] == before


def test_the_command_line_shows_python_states_as_json(start, tmp_path):
    keep = """
from dataclasses import dataclass
@dataclass
class Seen:
    letters: set[str]
words.map(lambda word: ((word, 1), word)).update_active_by_key("seen", lambda new, old: Seen(set(new[0])))
with app.start() as running:
    while not running.state("seen").get(("to", 1)):
        running.await_termination(0.02)
"""
    assert start(APP + keep).wait() == 0
    printed = subprocess.check_output([BUILT / "millpond", "state", tmp_path / "pond", "seen"], text=True)
    assert {"key": ["to", 1], "value": {"letters": ["o", "t"]}} in [json.loads(line) for line in printed.splitlines()]


def test_a_directory_with_state_in_memory_is_continued_without_naming_that(tmp_path):
    for count, backend in enumerate(["memory", None], 1):
        app, words = (
            mp.StreamingContext("app", directory=tmp_path / "pond", batch_interval=0.02, state_backend=backend),
            mp.Channel(),
        )
        app.source("words", words).running_count("counts").sink("out", mp.FileSink(tmp_path / "out"))
        with app.start():
            words.push_blocking("a")
            words.push_blocking("b", once=("client", 1))
        assert sorted(lines_in(tmp_path / "out")) == [f"a\t{n + 1}" for n in range(count)] + ["b\t1"]


def test_a_log_handler_that_hangs_holds_up_no_commit(tmp_path):
    release, records = threading.Event(), []

    class Hanging(logging.Handler):
        def emit(self, record):
            records.append(record)
            release.wait()

    logger, handler = logging.getLogger("millpond"), Hanging()
    logger.addHandler(handler)
    logger.setLevel(logging.INFO)
    try:
        app = mp.StreamingContext("app", directory=tmp_path / "pond", batch_interval=0.02)
        app.source("lines", mp.FileSource(tmp_path / "in", existing_files=True)).sink("out", mp.FileSink(tmp_path / "out"))
        with app.start():
            until("the output", lambda: records and lines_in(tmp_path / "out"))
    finally:
        release.set()
        logger.removeHandler(handler)
        logger.setLevel(logging.NOTSET)
    assert (records[0].name, records[0].levelname) == ("millpond.engine", "INFO")


def test_mistakes_in_settings_are_configuration_errors(tmp_path):
    for settings, message in [
        ({"threads": -1}, "`threads` is invalid"),
        ({"partitions": 1000}, "partitions"),
        ({"directory": tmp_path}, "in"),
    ]:
        app = mp.StreamingContext("app", **{"directory": tmp_path / "pond"} | settings)
        app.source("words", mp.Channel()).print()
        with pytest.raises(mp.ConfigurationError, match=message):
            app.start()
    with pytest.raises(mp.ConfigurationError, match="call start"):
        mp.Channel().push_blocking(1)
