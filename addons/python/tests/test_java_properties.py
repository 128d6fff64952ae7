"""Files of properties that were written for Java's clients. `make check ONLY=recordings` has stored their defaults."""

import millpond as mp
import pytest
from conftest import ROOT
from rigs import first_in
from test_mirrors import kept, wait
from test_registries import application, kafka  # noqa: F401

# ruff: noqa: F811

DEFAULTS = {}
for client, line in (line.split(" ", 1) for line in (ROOT / "tests/recordings/java-defaults.txt").read_text().splitlines()):
    if not line.endswith("=<null>") and not line.startswith("bootstrap.servers="):
        DEFAULTS.setdefault(client, []).append(line)

USUAL = [
    "delivery.timeout.ms=120000",
    "delivery.timeout.ms=2147483647 reconnect.backoff.ms=5000",
    "reconnect.backoff.max.ms=50 retry.backoff.max.ms=50 transaction.timeout.ms=10000 request.timeout.ms=60000",
    "max.request.size=104857600 fetch.max.bytes=52428800 buffer.memory=67108864 batch.size=0",
    "send.buffer.bytes=-1 receive.buffer.bytes=-1 connections.max.idle.ms=-1 max.poll.interval.ms=10000 group.protocol=consumer",
    "application.id=shop replication.factor=3 default.key.serde=a.B "
    "normalize.schemas=true auto.register.schemas=false use.latest.version=true specific.avro.reader=true derive.type=true "
    "value.subject.name.strategy=a.B json.fail.invalid.schema=true interceptor.classes=",
]


def copy(kafka, directory, lines, is_cluster=False):
    (file := directory / "client.properties").write_text("\n".join([f"bootstrap.servers={kafka.brokers}", *lines]))
    connection, out = mp.KafkaConnection(properties=file), kafka.topic()
    cluster = mp.Cluster(connection, checkpoints=str(directory / "store"), only=range(1)) if is_cluster else None
    app = application(directory, cluster=cluster)
    records = app.source("in", mp.KafkaSource(connection, kafka.topic(b"a")))
    records.sink("out", mp.KafkaSink(connection, out))
    seen = kept(records.per_task())
    with app.start() as running:
        wait(running, "the record", lambda: seen)
        return first_in(kafka.brokers, out).value()


@pytest.mark.parametrize("client", DEFAULTS)
def test_the_defaults_of_a_client_start_a_pipeline(client, kafka, tmp_path):
    assert copy(kafka, tmp_path, DEFAULTS[client]) == b"a"


def test_the_defaults_of_all_clients_start_a_cluster(kafka, tmp_path):
    assert copy(kafka, tmp_path, sum(DEFAULTS.values(), []), is_cluster=True) == b"a"


@pytest.mark.parametrize("lines", USUAL, ids=lambda lines: lines.split()[0])
def test_usual_properties_start_a_pipeline(lines, kafka, tmp_path):
    assert copy(kafka, tmp_path, lines.split()) == b"a"


def test_a_misspelled_property_is_still_refused(kafka, tmp_path):
    with pytest.raises(mp.ConfigurationError, match="security.protocoll"):
        copy(kafka, tmp_path, ["security.protocoll=SSL"])
