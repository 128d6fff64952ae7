"""The examples and the pages: they run, they have the right types, and the README's program shares a directory with Rust's."""

import doctest
import os
import re
import runpy
import signal
import socket
import subprocess
import sys
import urllib.request
import zipfile
from pathlib import Path

import millpond as mp
import nbclient
import nbformat
import pytest
from conftest import BUILT, PACKAGE, ROOT, lines_in, put

EXAMPLES = PACKAGE / "examples"
PYTHON, RUST = EXAMPLES / "word_count.py", BUILT / "examples/word_count"


@pytest.mark.parametrize("programs", [(RUST, PYTHON), (PYTHON, RUST)], ids=["rust-first", "python-first"])
def test_python_and_rust_continue_each_others_directory(start, tmp_path, programs):
    expected = []
    for round, (program, how) in enumerate(zip(programs * 2, [signal.SIGKILL, signal.SIGTERM] * 2, strict=True), 1):
        put(tmp_path / "in", f"file-{round}", "to be or not to be\n")
        expected += [f"to\t{2 * round}", f"be\t{2 * round}", f"or\t{round}", f"not\t{round}"]
        running = start(program)
        running.until("the counts", lambda due=4 * round: len(lines_in(tmp_path / "out")) >= due)
        assert "word-count" in urllib.request.urlopen("http://127.0.0.1:4040/metrics").read().decode()
        assert running.end(how) == (0 if how == signal.SIGTERM else -how), running.said()
        assert sorted(lines_in(tmp_path / "out")) == sorted(expected)


def test_the_wheel_counts_words_in_a_fresh_environment_with_nothing_else(start, tmp_path):
    python = tmp_path / "fresh/bin/python"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "fresh"], check=True)
    subprocess.run(
        [sys.executable, "-m", "pip", "--python", python, "install", "--no-index", os.environ["MILLPOND_WHEEL"]], check=True
    )
    put(tmp_path / "in", "hamlet.txt", "to be or not to be\n")
    program = start(python, PYTHON)
    assert sorted(program.until("the counts", lambda: lines_in(tmp_path / "out"))) == ["be\t2", "not\t1", "or\t1", "to\t2"]
    maps = Path(f"/proc/{program.process.pid}/maps").read_text().splitlines()
    assert all(str(tmp_path) in line for line in maps if "rocksdb" in line or "rdkafka" in line)
    assert program.end() == 0

    command = tmp_path / "fresh/bin/millpond"
    for arguments, status, text in [
        (["state", "word-count.pond", "counts"], 0, '"be"'),
        (["verify", "nowhere"], 1, "nowhere"),
        (["--nonsense"], 2, "Usage: millpond"),
        (["demo", "--kills", "1", "--input", "in/hamlet.txt"], 0, ""),
    ]:
        run = start(command, *arguments)
        assert run.wait() == status and text in run.said(), run.said()


def test_the_wheel_has_the_licences_of_what_it_contains():
    with zipfile.ZipFile(os.environ["MILLPOND_WHEEL"]) as wheel:
        texts = {Path(name).name: wheel.read(name).decode() for name in wheel.namelist() if ".dist-info/licenses/" in name}
        libraries = set(re.findall(r"\.libs/lib([a-z]+)", " ".join(wheel.namelist())))
    assert texts.keys() == {"CRATES.txt", "LIBRARIES.txt", "LICENSE-APACHE", "LICENSE-MIT"}
    for part in "\npyo3 ", "\nparquet ", "\nlibz-sys ", "\nzstd-sys ", "The LevelDB Authors", "Magnus Edenhill", "Yann Collet":
        assert part in texts["CRATES.txt"]
    assert libraries <= {"rocksdb", "rdkafka", "ssl", "crypto", "zstd"}, "add it to packaging/LIBRARIES.txt"


@pytest.mark.parametrize(
    ("name", "result"),
    [("network_word_count", "('hello', 2)"), ("stateful_word_count", "('hello', 3)"), ("windowed_word_count", "('hello', 2)")],
)
def test_the_ports_of_pysparks_examples_count(start, name, result):
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(120)
        program = start(EXAMPLES / f"{name}.py", f"127.0.0.1:{server.getsockname()[1]}")
        with server.accept()[0] as connection:
            connection.sendall(b"hello spark hello\n")
            program.says(result)
            assert program.end() == 0


def test_the_async_service_answers(start):
    program = start(EXAMPLES / "service.py")
    assert (program.wait(), program.said()) == (0, "home: 2\n")


def test_the_vectorised_example_scores(pond):
    example = runpy.run_path(str(EXAMPLES / "vectorised.py"))
    test = pond(example["build"]).feed("orders", [{"card": "a", "cents": 2500}]).tick()
    assert test.output("scores") == [example["Scored"]("a", 0.25)]


def test_the_sensors_example_closes_a_window_sets_broken_lines_aside_and_times_out(pond):
    test = pond(runpy.run_path(str(EXAMPLES / "sensors.py"))["build"])
    readings = [
        {"sensor": "a", "value": value, "at": f"2026-12-25T10:0{at}Z"} for value, at in [(3, "0:10"), (2, "0:20"), (9, "1:30")]
    ]
    test.feed("readings", [*readings, "{oops", readings[0] | {"at": "today"}]).tick().crash().tick(12)
    assert test.output("peaks-out") == [(("a", mp.Window(1_798_192_800_000, 1_798_192_860_000)), 3.0)]
    broken, undated = test.output("errors")
    assert (broken.record, broken.error.split(": ")[1]) == ("{oops", "the record is no JSON")
    assert undated.error == "ValueError: Reading.at must be a datetime, but its str has another form"
    assert test.output("silent") == ["a has been silent since 2026-12-25 10:01:30+00:00"]


def test_the_notebook_follows_the_state_and_can_be_run_again(tmp_path):
    notebook = nbformat.read(EXAMPLES / "live_counts.ipynb", 4)
    notebook.cells.insert(1, nbformat.v4.new_code_cell(notebook.cells[1].source))
    client, shown = nbclient.NotebookClient(notebook, timeout=120, resources={"metadata": {"path": tmp_path}}), ""
    with client.setup_kernel():
        # The notebook's client ignores updates of earlier cells, so a second one listens.
        listener = client.km.blocking_client()
        listener.start_channels()
        listener.wait_for_ready(120)
        for number, cell in enumerate(notebook.cells):
            client.execute_cell(cell, number)
        while "<td>is</td><td>10</td>" not in shown or ">is</text><rect" not in shown:
            message = listener.get_iopub_msg(timeout=120)
            if message["msg_type"] == "update_display_data":
                shown += message["content"]["data"]["text/html"]
        listener.stop_channels()


@pytest.mark.parametrize("module", [mp._codec, mp.testing], ids=lambda module: module.__name__)
def test_the_examples_in_docstrings_hold(module):
    results = doctest.testmod(module)
    assert results.attempted and not results.failed


def test_the_readmes_show_only_programs_that_are_tested():
    tested = [path.read_text() for path in [*EXAMPLES.glob("*.py"), PACKAGE / "tests/test_pages.py"]]
    pages = [ROOT / "README.md", PACKAGE / "README.md"]
    blocks = [(page, block) for page in pages for block in re.findall(r"```python\n(.*?)```", page.read_text(), re.DOTALL)]
    assert blocks
    for page, block in blocks:
        assert any(block in text for text in tested), f"{page}:\n{block}"


def test_the_package_and_the_examples_pass_mypy_strict(tmp_path):
    mypy = [sys.executable, "-m", "mypy", "--config-file", PACKAGE / "pyproject.toml", "--cache-dir", tmp_path / "cache"]
    subprocess.run([*mypy, PACKAGE / "python/millpond", EXAMPLES, PACKAGE / "tests/programs"], check=True)


def test_the_stub_matches_the_native_module(tmp_path):
    subprocess.run(
        [sys.executable, "-m", "mypy.stubtest", "--mypy-config-file", PACKAGE / "pyproject.toml", "millpond._millpond"],
        check=True,
        cwd=tmp_path,
    )
