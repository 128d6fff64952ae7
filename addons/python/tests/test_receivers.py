"""HTTP streams, MQTT and Kinesis, against servers on this machine."""

import base64
import socket

import millpond as mp
import pytest
from conftest import server_of, until
from test_own_connectors import Memory, copied, copying


def test_events_continue_after_the_last_id_with_the_headers(tmp_path):
    store, requests = Memory(), []
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(120)
        source = mp.HttpSource(
            f"http://127.0.0.1:{server.getsockname()[1]}/", headers={"X-Key": "k"}, idle_limit=100, max_rate=99
        )
        for number in (1, 2):
            with copying(tmp_path, source, store, dict).start() as running, server.accept()[0] as connection:
                requests.append(b"".join(iter(connection.makefile("rb").readline, b"\r\n")).lower())
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")
                connection.sendall(b'id: %d\ndata: {"n": %d}\n\n' % (number, number))
                until("the event", lambda due=number: len(store.records) == due)
                running.stop_gracefully()
    assert store.records == [{"n": 1}, {"n": 2}]
    assert b"x-key: k" in requests[0] and b"last-event-id: 1" in requests[1]


def test_messages_of_mqtt_come_with_their_topic(tmp_path):
    with server_of("mqtt") as broker:
        records = copied(tmp_path, mp.MqttSource(**broker, topics="numbers/#"), Memory(), 3, mp.KafkaRecord)
    assert sorted((record.topic, record.value) for record in records) == [("numbers/small", b"%d" % n) for n in (1, 2, 3)]


def test_all_shards_of_kinesis_are_read(tmp_path):
    with server_of("kinesis") as stream:
        assert sorted(copied(tmp_path / "all", mp.KinesisSource(**stream), Memory(), 3, int)) == [1, 2, 30]
        with pytest.raises(mp.Error, match='on_large_record="skip"'):
            copied(tmp_path / "small", mp.KinesisSource(**stream, record_limit_bytes=1, start_at_timestamp=1), Memory(), 3)


def test_a_wrong_option_is_refused_at_its_line():
    with pytest.raises(TypeError, match="max_rte"):
        mp.SocketSource("127.0.0.1:1", max_rte=1)
    with pytest.raises(ValueError, match="max_rate"):
        mp.SocketSource("127.0.0.1:1", max_rate=0)


def test_the_login_of_a_url_is_decoded_and_else_sent_literally(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(120)
        source = mp.HttpSource(f"http://me%40x:du%2Fmmy@127.0.0.1:{server.getsockname()[1]}/")
        with copying(tmp_path, source, Memory()).start():
            for login, status in (b"me@x:du/mmy", 401), (b"me%40x:du%2Fmmy", 204):
                with server.accept()[0] as connection:
                    assert base64.b64encode(login) in b"".join(iter(connection.makefile("rb").readline, b"\r\n"))
                    connection.sendall(b"HTTP/1.1 %d No\r\nContent-Length: 0\r\n\r\n" % status)
