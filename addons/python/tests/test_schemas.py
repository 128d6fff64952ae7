"""Records with a schema, against Apicurio Registry. Confluent's client writes what we read, and reads what we write."""

import contextlib
import http.server
import json
import os
import random
import signal
import threading
import time
import urllib.error
import urllib.request
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import millpond as mp
import msgspec
import pydantic
import pytest
from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from conftest import BUILT, server_of, until
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from test_connectors import Reader, create, produce
from test_tables import envelope

BY_TOPIC = {"subject.name.strategy.type": "TOPIC"}


@pytest.fixture(scope="module")
def url():
    with server_of("registry") as server:
        yield server["url"]


@pytest.fixture
def gateway(url):
    """Passes requests on to the registry, unless `status` is set."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0))) or None
            status, answer = server.status, b"<html>away</html>"
            server.seen.append((status, self.headers["authorization"]))
            if status is None:
                try:
                    reply = urllib.request.urlopen(
                        urllib.request.Request(url + self.path, body, {"content-type": "application/json"})
                    )
                except urllib.error.HTTPError as error:
                    reply = error
                with reply:
                    status, answer = reply.status, reply.read()
            with contextlib.suppress(ConnectionError):
                self.send_response(status)
                self.end_headers()
                self.wfile.write(answer)

        do_POST = do_GET

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.status, server.seen, server.url = None, [], f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": field, "type": of} for field, of in fields.items()]}


def in_avro(url, topic, schema, part="value"):
    write = AvroSerializer(
        SchemaRegistryClient({"url": url}), schema if isinstance(schema, Schema) else json.dumps(schema), conf=BY_TOPIC
    )
    return lambda value: write(value, SerializationContext(topic, part))


def of_avro(url, topic, value, part="value"):
    return AvroDeserializer(SchemaRegistryClient({"url": url}), conf=BY_TOPIC)(value, SerializationContext(topic, part))


def invoice_class():
    file = descriptor_pb2.FileDescriptorProto(name="invoice.proto", package="shop", syntax="proto3")
    message = file.message_type.add(name="Invoice")
    for number, (name, of) in enumerate([("order", "TYPE_INT64"), ("item", "TYPE_STRING"), ("total", "TYPE_STRING")], 1):
        message.field.add(name=name, number=number, type=of, label="LABEL_OPTIONAL")
    return message_factory.GetMessageClass(descriptor_pool.DescriptorPool().Add(file).message_types_by_name["Invoice"])


@dataclass
class Deposit:
    sum: Decimal


@dataclass
class Withdrawal:
    sum: Decimal


@dataclass
class Booking:
    id: UUID
    at: datetime
    day: date
    photo: bytes
    entry: Deposit | Withdrawal
    note: str | None = None


class Model(pydantic.BaseModel):
    at: datetime
    photo: bytes


class Struct(msgspec.Struct):
    day: date
    photo: bytes


@pytest.mark.filterwarnings("ignore:.*without the name of a record")
def test_avro_keys_and_values_pass_with_references_logical_types_and_two_versions(brokers, url, tmp_path):
    create(brokers, "bookings", "booked", partitions=1)
    money = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}
    parts = {name: record(name, sum=money) for name in ("Deposit", "Withdrawal")}
    for name, part in parts.items():
        SchemaRegistryClient({"url": url}).register_schema(name, Schema(json.dumps(part), "AVRO"))
    fields = {"id": ("string", "uuid"), "at": ("long", "timestamp-micros"), "day": ("int", "date")}
    fields = {name: {"type": of, "logicalType": logical} for name, (of, logical) in fields.items()} | {
        "photo": "bytes",
        "entry": list(parts),
    }
    versions = [record("Booking", **fields), record("Booking", **fields, note=["null", "string"])]
    at, amount = datetime(1969, 1, 2, 3, 4, 5, 6, UTC), Decimal("-12345678901234567890.12")
    plain = {"id": UUID(int=5), "at": at, "day": at.date(), "photo": b"\xff"}
    references, sent = (
        [SchemaReference(name, name, 1) for name in parts],
        plain | {"entry": ("Withdrawal", {"sum": amount}), "note": "n"},
    )
    values = [in_avro(url, "bookings", Schema(json.dumps(version), "AVRO", references))(sent) for version in versions]
    produce(brokers, "bookings", [*values, None], partition=0, key=in_avro(url, "bookings", "long", "key")(7))

    app, registry, seen = mp.StreamingContext("avro", directory=tmp_path, batch_interval=0.05), mp.SchemaRegistry(url), []
    source, schema = mp.KafkaSource(brokers, "bookings", registry=registry), mp.Schema.avro(versions[1])
    for name, part in parts.items():
        schema = schema.reference(name, name, mp.Schema.avro(part))
    pairs = app.source("in", source.records(int), Booking).map(lambda one: (one.key, one.value))
    pairs.sink(
        "out",
        mp.KafkaSink(
            brokers, "booked", key_format=registry.format(mp.Schema.avro('"long"')), value_format=registry.format(schema)
        ),
    )
    for stream in [pairs, *(app.source(cls.__name__, source, cls | None) for cls in (Model, Struct, dict))]:
        stream.for_each_batch(lambda batch, _: seen.extend(batch))
    reader = Reader(brokers, "booked")
    with app.start() as running:
        until("all records", lambda: running.await_termination(0) or (len(reader.read()) == 3 and len(seen) == 12))
    as_dict = plain | {"entry": {"sum": amount}}
    for wanted in (7, Booking(**plain, entry=Withdrawal(amount))), Model(**plain), Struct(at.date(), b"\xff"), as_dict:
        assert wanted in seen
    written = [(of_avro(url, "booked", key, "key"), of_avro(url, "booked", value)) for key, value in reader.read()]
    assert written == [(7, as_dict | {"note": None}), (7, as_dict | {"note": "n"}), (7, None)]
    assert reader.read()[1][1][5:] == values[1][5:]


def test_protobuf_and_json_schema_pass_and_a_record_without_a_known_id_is_malformed(brokers, url, tmp_path):
    create(brokers, "mixed", "as-proto", "as-json", partitions=1)
    client, cls, invoice = SchemaRegistryClient({"url": url}), invoice_class(), {"order": 2**62, "item": "tea", "total": ""}
    checked = json.dumps(
        {"$schema": "http://json-schema.org/draft-07/schema#", "title": "Invoice", "type": "object", "required": ["order"]}
    )
    as_proto = ProtobufSerializer(cls, client, BY_TOPIC)(cls(**invoice), SerializationContext("proto", "value"))
    as_json = JSONSerializer(checked, client, conf=BY_TOPIC)(invoice, SerializationContext("json", "value"))
    produce(brokers, "mixed", [b"{}", b"\0\0\1\0\0", as_proto, as_json], partition=0)
    app, registry, errors = mp.StreamingContext("mixed", directory=tmp_path, batch_interval=0.05), mp.SchemaRegistry(url), []
    good, bad = app.source("in", mp.KafkaSource(brokers, "mixed", registry=registry), dict).split_errors()
    bad.for_each_batch(lambda batch, _: errors.extend(one.error for one in batch))
    text = 'syntax = "proto3"; package shop; message Other {} message Invoice { int64 order = 1; string item = 2; string total = 3; }'
    good.sink(
        "proto", mp.KafkaSink(brokers, "as-proto", value_format=registry.format(mp.Schema.protobuf(text, message="Invoice")))
    )
    good.sink(
        "json",
        mp.KafkaSink(brokers, "as-json", value_format=registry.format(mp.Schema.json(checked), subject="topic_and_record")),
    )
    protos, jsons, context = Reader(brokers, "as-proto"), Reader(brokers, "as-json"), SerializationContext("as-json", "value")
    with app.start() as running:
        until("all records", lambda: running.await_termination(0) or len(protos.read()) == len(jsons.read()) == 2)
    assert [ProtobufDeserializer(cls, BY_TOPIC)(value, context) for _, value in protos.read()] == [cls(**invoice)] * 2
    assert [
        JSONDeserializer(None, schema_registry_client=client, conf=BY_TOPIC)(value, context) for _, value in jsons.read()
    ] == [invoice] * 2
    assert "as-json-Invoice" in client.get_subjects()
    assert "no id of a schema" in errors[0]
    assert "has no schemas/ids/65536 (topic mixed, partition 0, offset 1)" in errors[1]


def test_a_value_takes_the_branch_of_its_own_type(brokers, url, tmp_path):
    create(brokers, "branches", partitions=1)
    union = ["string", "bytes", {"type": "int", "logicalType": "date"}, {"type": "long", "logicalType": "timestamp-millis"}]
    values = ["2024-01-02", b"a", date(2024, 1, 2), datetime(2024, 1, 2, tzinfo=ZoneInfo("Europe/Berlin"))]
    app, channel = mp.StreamingContext("branches", directory=tmp_path, batch_interval=0.05), mp.Channel()
    as_avro = mp.SchemaRegistry(url).format(mp.Schema.avro(record("All", all={"type": "array", "items": union})))
    app.source("in", channel).sink("out", mp.KafkaSink(brokers, "branches", value_format=as_avro))
    with app.start():
        channel.push_blocking({"all": values})
    reader = Reader(brokers, "branches")
    until("the record", reader.read)
    assert of_avro(url, "branches", reader.read()[0][1]) == {"all": values}


SUMS = """
import sys, millpond as mp
brokers, url, name, directory = sys.argv[1:]
cluster = mp.Cluster(brokers, checkpoints="store", only=range(1)) if name == "in-cluster" else None
app = mp.StreamingContext(name, directory=directory, batch_interval=0.1, checkpoint_interval=3600, cluster=cluster)
registry = mp.SchemaRegistry(url, basic_auth=("a", "b"))
numbers = app.source("in", mp.KafkaSource(brokers, name, registry=registry, skip_malformed=True), dict)
sums = numbers.map(lambda one: ("sum", one["n"])).reduce_state("sums", mp.sum)
first = sums.filter(lambda pair: pair[1] == 1)
first.sink("avro", mp.KafkaSink(brokers, f"{name}-first", value_format=registry.format(mp.Schema.avro('"long"'))))
sums.sink("text", mp.KafkaSink(brokers, f"{name}-sums"))
app.run()
"""


@pytest.mark.parametrize("name", ["alone", "in-cluster"])
def test_a_replay_needs_no_registry_and_an_outage_makes_no_record_malformed(name, brokers, url, gateway, start):
    create(brokers, name, f"{name}-first", f"{name}-sums", partitions=1)
    old, new, sums = (
        in_avro(url, name, record("N", n="int")),
        in_avro(url, name, record("N", n="long")),
        Reader(brokers, f"{name}-sums"),
    )
    produce(brokers, name, [old({"n": 1})])
    program = start(SUMS, brokers, gateway.url, name, "pond")
    program.until("the first sum", sums.read)
    program.end(signal.SIGKILL)
    gateway.status = 503
    program = start(SUMS, brokers, gateway.url, name, "pond" if name == "alone" else "another-machine")
    produce(brokers, name, [old({"n": 2})])
    program.until("a sum without the registry", lambda: len(sums.read()) == 2)
    assert set(gateway.seen) == {(None, "Basic YTpi")}
    produce(brokers, name, [new({"n": 4})])
    for gateway.status in 503, 404, 200, 429:
        program.until("a request", lambda: gateway.seen[-1][0] == gateway.status)
    gateway.status = None
    program.until("the last sum", lambda: len(sums.read()) == 3)
    assert [value for _, value in sums.read()] == [b"1", b"3", b"7"]
    gateway.status = 401
    produce(brokers, name, [b"\0\0\1\0\0"])
    assert program.wait() != 0
    assert "Check the login" in program.said()


def test_the_gallery_prices_each_order_once_through_kills_and_outages(url, gateway, start):
    kills, dice, cls = int(os.environ.get("MILLPOND_KILLS", "4")), random.Random(1), invoice_class()
    with server_of("secure-kafka") as kafka:
        create(kafka["brokers"], "orders", "shop.public.items", "invoices")
        producer, invoices, wanted = Producer({"bootstrap.servers": kafka["brokers"]}), Reader(kafka["brokers"], "invoices"), []
        for life in range(kills + 1):
            # Each life needs a new version of the schema, and a row that has changed during the downtime.
            write = in_avro(url, "orders", record("Order", id="long", item="int", count="int", **{f"more{life}": "null"}))
            for op, name, cents in ("c", f"item {life}", 1), ("u", "__debezium_unavailable_value", 1234):
                producer.produce("shop.public.items", *envelope(life, op, name, cents))
            for count in range(50):
                producer.produce("orders", write({"id": len(wanted), "item": life, "count": count}))
                wanted.append((len(wanted), f"item {life}", count * Decimal("12.34")))
            assert producer.flush(60) == 0
            gateway.status, requests = None, len(gateway.seen)
            program = start(BUILT / "priced_orders", os.path.join(kafka["files"], "client.properties"), gateway.url)
            program.until("a request", lambda requests=requests: len(gateway.seen) > requests)
            for gateway.status in dice.choice([None, 503]), None:
                time.sleep(dice.uniform(0, 0.7))
            if life < kills:
                assert program.end(signal.SIGKILL) == -signal.SIGKILL, program.said()
        read, context = ProtobufDeserializer(cls, BY_TOPIC), SerializationContext("invoices", "value")
        program.until("all invoices", lambda: len(dict(invoices.read())) == len(wanted))
        assert program.end() == 0
        found = [read(value, context) for _, value in invoices.read()]
        invoices.consumer.close()
    assert sorted((one.order, one.item, Decimal(one.total or "NaN")) for one in found) == wanted
