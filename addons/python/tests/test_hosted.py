"""Kafka with logins, rights and a policy for topics."""

import base64
import json
import signal
import socketserver
import threading
import time
from datetime import datetime, timedelta

import millpond as mp
import pytest
from millpond.connection import _with_lifetime_ms
from test_connectors import Reader, create, produce

COUNT = """
import logging, sys
import millpond as mp

name, address, token = sys.argv[1:]
logging.basicConfig(level="DEBUG")

def get():
    print("a token is asked for", flush=True)
    return token, 3600

kafka = mp.KafkaConnection(address, tokens=get, settings={"debug": "security", "acks": "all", "session.timeout.ms": 45000})
cluster = mp.Cluster(kafka, checkpoints="store", only=range(1))
app = mp.StreamingContext(name, directory="pond", batch_interval=0.2, cluster=cluster)
app.source("in", mp.KafkaSource(kafka, f"{name}-in")).running_count("counts").sink("out", mp.KafkaSink(kafka, f"{name}-out"))
app.run()
"""


def copying(kafka, name, place, **arguments):
    app = mp.StreamingContext(name, directory=place / "pond", **arguments)
    app.source("in", mp.KafkaSource(kafka, f"{name}-in")).sink("out", mp.KafkaSink(kafka, f"{name}-out"))
    return app


def test_a_cluster_runs_with_one_token_the_ca_of_the_environment_and_no_tuning(secure_kafka, start):
    brokers, parts = secure_kafka["brokers"], [{"alg": "none"}, {"sub": "pond", "exp": time.time() + 3600}]
    token = "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)
    create(brokers, "serverless-in", "serverless-out")
    reader = Reader(brokers, "serverless-out")
    for count, how, status in (1, signal.SIGKILL, -9), (2, signal.SIGTERM, 0):
        produce(brokers, "serverless-in", ["a"])
        program = start(COUNT, "serverless", secure_kafka["sasl"], token, SSL_CERT_FILE=secure_kafka["files"] + "ca.pem")
        program.until("a count", lambda: len(reader.read()) == count)  # noqa: B023
        program.says("Broker supported SASL mechanisms")
        assert program.end(how) == status
        assert program.said().count("a token is asked for") == 1
        assert token not in program.said()
    assert reader.read() == [(b"a", b"1"), (b"a", b"2")]


def test_the_check_and_the_start_name_what_is_missing(secure_kafka, tmp_path):
    create(secure_kafka["brokers"], "checked-in", "checked.millpond-tasks")
    kafka = mp.KafkaConnection(properties=secure_kafka["files"] + "client.properties", own_topic_settings={"retention.bytes": 7})
    app = copying(kafka, "checked", tmp_path, cluster=mp.Cluster(kafka, checkpoints=str(tmp_path / "store"), tasks=2))
    needs = app.check()
    assert [need.command.split("--topic ")[1] for need in needs.missing] == [
        "checked-out",
        "checked.millpond-tasks --add-config retention.ms=-1",
    ]
    assert "User:pond --operation Write --transactional-id checked- --resource-pattern-type prefixed" in str(needs)
    assert "--config retention.bytes=7" in str(needs)
    with pytest.raises(mp.ConfigurationError, match=r"(?s)corrects that.*own_topic_settings.*MISSING: topic checked-out"):
        app.start()


def test_a_function_for_tokens_is_called_again_only_after_a_retry_error(secure_kafka, tmp_path):
    errors = [mp.RetryError("later")]

    def get():
        raise errors.pop() if errors else KeyError("no vault")

    with pytest.raises(mp.ConfigurationError, match="KeyError: 'no vault'"):
        copying(mp.KafkaConnection(secure_kafka["sasl"], tokens=get), "vault", tmp_path).check()


def test_a_check_leaves_the_channel_of_a_running_application_alone(tmp_path):
    app, channel = mp.StreamingContext("pushed", directory=tmp_path / "pond", batch_interval=0.05), mp.Channel()
    app.source("in", channel).sink("out", mp.FileSink(tmp_path / "out"))
    with app.start():
        assert app.check().all == []
        channel.push_blocking("a")


def test_a_token_has_a_lifetime_or_an_end():
    hour, end = timedelta(hours=1), time.time() + 3600
    for given in 3600, hour, datetime.now().astimezone() + hour, end, int(end * 1000):
        assert 3_000_000 < _with_lifetime_ms(("token", given))[1] <= 3_600_000


LEAVES_A_CLIENT = """
import ctypes, logging, sys

# Runs after the exit handlers of all libraries, and stands for a busy machine.
libc = ctypes.CDLL(None)
libc.__cxa_atexit(libc.sleep, 3, None)
import millpond as mp

logging.basicConfig()
kafka = mp.KafkaConnection(sys.argv[1], settings={"security.protocol": "SSL"})
app = mp.StreamingContext("left", directory="pond", cluster=mp.Cluster(kafka, checkpoints="store"))
app.source("in", mp.KafkaSource(kafka, "in")).sink("out", mp.KafkaSink(kafka, "out"))
try:
    app.run()
except KeyboardInterrupt:
    sys.exit(7)
"""


def test_a_client_that_still_connects_does_not_crash_the_exit(start):
    # Like a load balancer without a broker, it closes each connection.
    with socketserver.TCPServer(("127.0.0.1", 0), socketserver.BaseRequestHandler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            program = start(LEAVES_A_CLIENT, f"127.0.0.1:{server.server_address[1]}")
            program.says("waiting for a Kafka broker")
            assert program.end(signal.SIGINT) == 7, program.said()
        finally:
            server.shutdown()
