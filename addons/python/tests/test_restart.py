"""One process stops an application and starts it again."""

import time

import millpond as mp
from millpond import _process


def test_a_stop_frees_the_directory_even_if_its_watcher_is_slow(tmp_path, monkeypatch):
    in_background = _process.in_background

    def delayed(work):
        return in_background(lambda: (time.sleep(2 if work.__name__ == "watch" else 0), work())[1])

    monkeypatch.setattr(_process, "in_background", delayed)
    for _ in range(2):
        app = mp.StreamingContext("again", directory=tmp_path / "pond")
        app.source("in", mp.Channel()).sink("out", mp.FileSink(tmp_path / "out"))
        with app.start() as running:
            running.await_ready()
