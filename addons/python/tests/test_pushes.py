"""A push that returns counts once."""

import asyncio

import millpond as mp
import pytest
from conftest import lines_in, until
from test_connectors import Reader, create


def started(place, channel):
    app = mp.StreamingContext("app", directory=place / "pond", batch_interval=0.05)
    app.source("in", channel).sink("out", mp.FileSink(place / "out"))
    return app.start()


async def together(pushes):
    await asyncio.gather(*pushes)


def test_a_number_that_was_passed_over_is_refused(tmp_path):
    words = mp.Channel()
    for _ in range(2):
        with started(tmp_path, words):
            with pytest.raises(TypeError):
                words.push_blocking(object(), once=("p", 1))
            words.push_blocking("two", once=("p", 2))
            with pytest.raises(mp.Error, match="number 1 of producer `p` was passed over"):
                words.push_blocking("one", once=("p", 1))
            assert words.last_sequence("p") == 2
    assert lines_in(tmp_path / "out") == ["two"]


def test_numbered_tasks_keep_the_order_in_which_they_start(tmp_path):
    numbers = mp.Channel()
    with started(tmp_path, numbers):
        asyncio.run(together(numbers.push(n, once=("p", n)) for n in range(300)))
    assert lines_in(tmp_path / "out") == [str(n) for n in range(300)]


def test_an_id_counts_once_after_its_channel_has_gained_a_retention(tmp_path):
    with started(tmp_path, numbers := mp.Channel()), pytest.raises(mp.ConfigurationError, match="id_retention"):
        numbers.push_blocking(99, id="0")
    for count in (20, 40):
        with started(tmp_path, numbers := mp.Channel(id_retention=3600)):
            asyncio.run(together(numbers.push(n % count, id=str(n % count)) for n in range(100)))
    assert sorted(map(int, lines_in(tmp_path / "out"))) == list(range(40))


def test_an_id_counts_once_in_a_cluster(brokers, tmp_path):
    create(brokers, "ids-in", "ids-out")
    cluster = mp.Cluster(brokers, checkpoints=str(tmp_path / "checkpoints"), tasks=2, only=range(2))
    app = mp.StreamingContext("ids", directory=tmp_path / "pond", batch_interval=0.1, cluster=cluster)
    words, reader = mp.Channel(through=mp.KafkaTopic(brokers, "ids-in"), id_retention=60), Reader(brokers, "ids-out")
    app.source("in", words).map(lambda word: ("key", word)).sink("out", mp.KafkaSink(brokers, "ids-out"))
    with app.start():
        for word in "aabac":
            words.push_blocking(word, id=word)
        until("the last word", lambda: (b"key", b"c") in reader.read())
    assert [word for _, word in reader.read()] == [b"a", b"b", b"c"]
