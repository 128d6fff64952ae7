"""A cluster of two tasks that shuffles each kind of value, as a key and as a record.

usage: python -m upgrade.shuffles BROKERS killed|stopped ROUND

Task 1 reads all input. It runs round 2 alone, so what it sends to task 0 stays in the topics until round 3.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import millpond as mp
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from upgrade import api
from upgrade.process import IN_REAL_TIME, LIMIT_SECONDS, wait_for
from upgrade.values import VALUES, can_be_key, show

WORDS = "abcdefgh"


@contextmanager
def broker_in(directory: Path, test_server: Path, **variables: str) -> Iterator[str]:
    """The broker's data is part of the fixture, because positions hold cluster and topic ids."""
    command = [test_server, "kafka", "--data", directory / "broker"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=os.environ | variables) as server:
        yield json.loads(server.stdout.readline())["brokers"]


def count(key: object, value: object, state: mp.State[int]) -> str:
    state.update((state.get() or 0) + 1)
    return f"{show(value)} {state.get()}"


def describe(app: mp.StreamingContext, brokers: str, name: str) -> None:
    rounds = app.source("in", mp.KafkaSource(brokers, f"{name}-in"))
    values = rounds.flat_map(lambda _: VALUES).key_by(lambda value: value if can_be_key(value) else show(value))
    # A reduction has a shuffle of its own, and combines its records first.
    words = rounds.flat_map(lambda _: list(WORDS)).running_count("words", key_type=str)
    lines = values.shuffle("by-value").map_with_state("counts", count).union(words.map(lambda pair: "word {} {}".format(*pair)))
    lines.sink("out", mp.KafkaSink(brokers, f"{name}-out"))


def expected(rounds: int) -> list[str]:
    names = [*map(show, VALUES), *(f"word {word}" for word in WORDS)]
    return sorted(f"{name} {number}" for name in names for number in range(1, rounds + 1))


def main(brokers: str, ending: str, number: int) -> None:
    name, client, lines = f"shuffles-{ending}", {"bootstrap.servers": brokers}, []
    if number == 1:
        admin = AdminClient(client)
        for created in admin.create_topics([NewTopic(f"{name}-in", 2, 1), NewTopic(f"{name}-out", 1, 1)]).values():
            created.result()
    reader = Consumer(client | {"group.id": "reader", "enable.auto.commit": False, "isolation.level": "read_committed"})
    reader.assign([TopicPartition(f"{name}-out", 0, OFFSET_BEGINNING)])

    def read() -> int:
        lines.extend(message.value().decode() for message in reader.consume(1000, 0.1))
        return len(lines)

    tasks = range(1, 2) if number == 2 else range(2)
    cluster = mp.Cluster(brokers, checkpoints=os.path.abspath(f"{name}-checkpoints"), tasks=2, only=tasks)
    app = api.context(name, directory=name, cluster=cluster, **IN_REAL_TIME)
    describe(app, brokers, name)
    running = app.start()
    # Two rounds in one batch would have only one count of each word.
    wait_for(running, lambda: read() >= len(expected(number - 1)))
    producer = Producer(client)
    producer.produce(f"{name}-in", "round", partition=1)
    assert producer.flush(LIMIT_SECONDS) == 0
    if number == 2:
        wait_for(running, lambda: read() > len(expected(1)))
        assert len(lines) < len(expected(2)), "no record waits in a shuffle"
        if ending == "killed":
            os.kill(os.getpid(), signal.SIGKILL)
    else:
        wait_for(running, lambda: read() >= len(expected(number)))
        assert sorted(lines) == expected(number), set(lines) ^ set(expected(number))
    running.stop_gracefully()


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
