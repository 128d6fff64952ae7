"""Removed keys leave the files. The tests in Rust also unpack RocksDB's, and have a cluster."""

import contextlib
import time
from datetime import timedelta

import millpond as mp
import pytest


def visit(_, comes, visits):
    if comes:
        visits.update(1)
    elif comes is not None:
        visits.remove()


def await_name(place, name, *, is_there):
    def is_found():
        with contextlib.suppress(FileNotFoundError):
            return any(name in path.read_bytes() for path in place.rglob("*") if path.is_file())

    deadline = time.monotonic() + 60
    while is_found() is not is_there:
        assert time.monotonic() < deadline, name
        time.sleep(0.02)


@pytest.mark.parametrize("has_store", [False, True])
def test_a_removed_key_leaves_every_file(tmp_path, has_store):
    store = (tmp_path / "store").as_uri() if has_store else None
    app = mp.StreamingContext(
        "shop", directory=tmp_path / "pond", batch_interval=0.02, state_backend="memory", store=store, erase_within=2
    )
    app.source("in", visits := mp.Channel()).map_with_state("visits", visit, timeout=timedelta(days=30))
    with app.start():
        visits.push_blocking(("annabel", True))
        visits.push_blocking(("bartholomew", True))
        await_name(tmp_path / "pond" / "checkpoints", b"annabel", is_there=True)
        visits.push_blocking(("annabel", False))
        await_name(tmp_path, b"annabel", is_there=False)
        await_name(tmp_path, b"bartholomew", is_there=True)


def test_a_deadline_that_the_batch_interval_cannot_meet_is_refused(tmp_path):
    app = mp.StreamingContext("shop", directory=tmp_path / "pond", erase_within=timedelta(seconds=5))
    app.source("in", mp.Channel()).map_with_state("visits", visit)
    with pytest.raises(mp.ConfigurationError, match="erase_within is 5s"):
        app.start()
