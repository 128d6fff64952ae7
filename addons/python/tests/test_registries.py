"""What a registry has accepted is read as Confluent's clients read it."""

import base64
import importlib
import io
import json
from dataclasses import dataclass, make_dataclass
from uuid import uuid4

import fastavro
import millpond as mp
import msgspec
import pydantic
import pytest
from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from rigs import first_in, rig  # noqa: F401
from servers import mock_registry
from test_connectors import create
from test_mirrors import context, kept, wait
from test_schemas import BY_TOPIC, record

# ruff: noqa: F811


def application(directory, name=None, **options):
    small = {"batch_interval": 0.02, "state_backend": "memory", "log_segment_bytes": 1 << 20}
    return context(directory, name or "app-" + uuid4().hex[:8], **small | options)


class Kafka:
    """A broker with a registry. A record is a value, or a dict of the arguments of `produce`."""

    def __init__(self, brokers, registry):
        self.brokers, self.registry = brokers, registry
        settings = {"enable.idempotence": True, "retry.backoff.ms": 10, "topic.metadata.refresh.fast.interval.ms": 10}
        self.producer = Producer({"bootstrap.servers": brokers} | settings)

    def topic(self, *records, partitions=1):
        create(self.brokers, name := "topic-" + uuid4().hex[:8], partitions=partitions)
        self.send(name, *records)
        return name

    def send(self, topic, *records):
        for one in records:
            self.producer.produce(topic, **(one if isinstance(one, dict) else {"value": one}))
        # Otherwise the producer looks for a new topic only once a second.
        self.producer.list_topics(topic)
        assert self.producer.flush(60) == 0

    def source(self, topics, **options):
        return mp.KafkaSource(self.brokers, topics, registry=mp.SchemaRegistry(self.registry.url), **options)

    def format(self, schema):
        return mp.SchemaRegistry(self.registry.url).format(schema)

    def avro(self, schema, value):
        fastavro.schemaless_writer(body := io.BytesIO(), schema, value)
        return self.registry.add(schema) + body.getvalue()

    def by_confluent(self, message, part="value"):
        read = AvroDeserializer(SchemaRegistryClient({"url": self.registry.url}), conf=BY_TOPIC)
        return read(getattr(message, part)(), SerializationContext(message.topic(), part, message.headers()))


@pytest.fixture(scope="module")
def kafka(brokers):
    with mock_registry() as registry:
        yield (kafka := Kafka(brokers, registry))
    kafka.producer.close()


@pytest.fixture
def read(kafka, tmp_path):
    """Returns the good records, and the errors of the malformed ones."""

    def read(cls, *records, **options):
        app = application(tmp_path)
        good, bad = map(kept, app.source("in", kafka.source(kafka.topic(*records), **options), cls).split_errors())
        with app.start() as running:
            wait(running, "all records", lambda: len(good) + len(bad) == len(records))
        return good, [one.error for one in bad]

    return read


@pytest.fixture
def write(kafka, tmp_path):
    def write(schema, value):
        app, channel, topic = application(tmp_path), mp.Channel(), kafka.topic()
        app.source("in", channel).sink("out", mp.KafkaSink(kafka.brokers, topic, value_format=kafka.format(schema)))
        with app.start():
            channel.push_blocking(value)
        return first_in(kafka.brokers, topic)

    return write


CLASSES = {
    "dataclass": lambda name, **fields: make_dataclass(name, fields.items()),
    "pydantic": pydantic.create_model,
    "msgspec": lambda name, **fields: msgspec.defstruct(name, fields.items(), tag=True),
}
PAID, REFUNDED = (record(name, order="long", cents="long") for name in ("shop.Paid", "shop.Refunded"))
ORDER = {"order": 17, "cents": 500}


@dataclass
class Paid:
    order: int
    cents: int


@dataclass
class Shipped:
    order: int
    carrier: str


@pytest.mark.parametrize(
    ("outer", "inner"), [*zip(CLASSES, CLASSES, strict=True), ("pydantic", "dataclass"), ("dataclass", "pydantic")]
)
def test_the_name_of_a_record_chooses_its_class_at_any_depth(outer, inner, kafka, read):
    deposit, withdrawal = (CLASSES[inner](name, cents=int) for name in ("Deposit", "Withdrawal"))
    either, names = deposit | withdrawal, ["Deposit", "Withdrawal", "Fee"]
    page = CLASSES[outer]("Page", last=either | None)
    booking = CLASSES[outer]("Booking", entry=either, earlier=list[either], by_day=dict[str, either], page=page)
    schema = record(
        "Booking",
        entry=[record(name, cents="long") for name in names],
        earlier={"type": "array", "items": names},
        by_day={"type": "map", "values": names},
        page=record("Page", last=["null", *names]),
    )

    def fields(entry, page=dict):
        return {"entry": entry, "earlier": [entry], "by_day": {"monday": entry}, "page": page(last=entry)}

    *known, fee = (fields((name, {"cents": 5})) for name in names)
    good, errors = read(booking, *(kafka.avro(schema, one) for one in known + [known[0] | {name: fee[name]} for name in fee]))
    assert good == [booking(**fields(cls(cents=5), page)) for cls in (deposit, withdrawal)]
    assert all("Fee" in error for error in errors), errors


@pytest.mark.parametrize("kind", CLASSES)
def test_a_new_type_of_event_is_malformed_for_a_union(kind, kafka, read):
    paid, cancelled = (CLASSES[kind](name, order=int, cents=int) for name in ("Paid", "Cancelled"))
    names = "Cancelled", "Refunded", "Paid"
    text = 'syntax = "proto3"; package shop;' + "".join(
        f"message {name} {{ int64 order = 1; int64 cents = 2; }}" for name in names
    )
    in_protobuf = [kafka.registry.add(text, "PROTOBUF") + index + b"\x08\x11\x10\xf4\x03" for index in (b"\0", b"\2\2", b"\2\4")]
    good, errors = read(paid | cancelled, *(kafka.avro(PAID | {"name": f"shop.{name}"}, ORDER) for name in names), *in_protobuf)
    assert good == [cancelled(**ORDER), paid(**ORDER)] * 2
    assert all("Refunded" in error for error in errors), errors


@pytest.mark.parametrize(("cls", "wanted"), [(Paid, Paid(17, 500)), (Paid | None, Paid(17, 500)), (Paid | Shipped | dict, ORDER)])
def test_a_single_class_and_a_dict_take_a_record_of_any_name(cls, wanted, kafka, read):
    assert read(cls, kafka.avro(REFUNDED, ORDER)) == ([wanted], [])


def test_a_reader_schema_takes_its_name_in_any_namespace_and_its_aliases(kafka, read):
    names = "shop.Paid", "old.Paid", "shop.Settled", "shop.Refunded"
    records = [kafka.avro(PAID | {"name": name}, {"order": number, "cents": 5}) for number, name in enumerate(names)]
    good, errors = read(Paid, *records, reader_schema=mp.Schema.avro(PAID | {"aliases": ["Settled"]}))
    assert good == [Paid(0, 5), Paid(1, 5), Paid(2, 5)]
    assert "Refunded" in errors[0]


def test_a_class_needs_the_name_or_an_alias_of_its_branch(kafka, rig):
    def writing(branch):
        schema = mp.Schema.avro([record("Shipped", order="long", carrier="string"), branch])
        return rig.writes(rig.topic(kafka.by_confluent, value_format=kafka.format(schema)), Paid(17, 500))

    with pytest.raises(mp.ConfigurationError, match="no branch of the union is named Paid"):
        writing(REFUNDED)
    for branch in PAID, REFUNDED | {"aliases": ["Paid"]}:
        assert writing(branch) == ORDER


def test_the_id_in_a_header_is_forwarded_only_with_the_bytes_that_it_describes(kafka, tmp_path):
    client, headers = SchemaRegistryClient({"url": kafka.registry.url}), [("trace", b"7")]
    # Confluent's client refuses fewer than six bytes, even if the id is in a header.
    large, order = 2**50, {"order": 17, "cents": 2**50}
    sent = {
        part: AvroSerializer(client, json.dumps(schema), conf=BY_TOPIC | {"schema.id.serializer": header_schema_id_serializer})(
            value, SerializationContext("in", part, headers)
        )
        for part, schema, value in [("key", "long", large), ("value", PAID, order)]
    }
    app, topic = application(tmp_path), kafka.topic(sent | {"headers": headers})
    decoded = app.source("decoded", kafka.source(topic).records(int), Paid)
    raw = app.source("raw", mp.KafkaSource(kafka.brokers, topic).records(bytes), bytes)
    formats = {"key_format": kafka.format(mp.Schema.avro('"long"')), "value_format": kafka.format(mp.Schema.avro(PAID))}

    def forward(records, field="headers", **options):
        outputs = records.map(lambda one: mp.KafkaOutput(one.key, one.value, **{field: one.headers}))
        outputs.sink(out := kafka.topic(), mp.KafkaSink(kafka.brokers, out, **options))
        return out

    half = raw.map(lambda one: mp.KafkaOutput(one.key, Paid(**order), one.headers))
    topics = [forward(decoded, **formats), forward(decoded, "unchecked_headers", **formats), forward(raw)]
    topics += [forward(half, value_format=formats["value_format"]), forward(decoded)]
    again, copied = kept(app.source("again", kafka.source(topics[0]), Paid)), kept(raw)
    with app.start() as running:
        wait(running, "the output", lambda: again and copied)
    *in_avro, in_json = messages = [first_in(kafka.brokers, out) for out in topics]
    assert [(kafka.by_confluent(one, "key"), kafka.by_confluent(one)) for one in in_avro] == [(large, order)] * 4
    assert (again, json.loads(in_json.value())) == ([Paid(**order)], order)
    assert [one.headers() for one in messages] == [headers[:count] for count in (1, 1, 3, 2, 1)]


def test_the_same_id_is_another_schema_in_the_context_of_each_subject(kafka, tmp_path):
    value, topics = kafka.avro(record("Row", usual="long"), {"usual": 1}), [kafka.topic() for _ in range(3)]
    for subject, field in (f"{topics[1]}-value", "east"), (f"{topics[2]}-value", "west"), (f"{topics[2]}-key", "key"):
        kafka.registry.linked[subject, str(len(kafka.registry.all))] = {"schema": json.dumps(record("Row", **{field: "long"}))}
    wanted = [("usual", "usual"), ("usual", "east"), ("key", "west")]
    for _ in range(2):
        for topic in topics:
            kafka.send(topic, {"key": value, "value": value})
        app = application(tmp_path, "contexts")
        seen = kept(app.source("in", kafka.source(topics).records(dict), dict).map(lambda one: (*one.key, *one.value)))
        with app.start() as running:
            wait(running, "all records", lambda seen=seen: len(seen) >= 3)
        assert sorted(seen) == sorted(wanted)
    assert kafka.by_confluent(first_in(kafka.brokers, topics[1])) == {"east": 1}


def test_message_indexes_skip_the_entries_of_maps(kafka, read, write):
    text = """syntax = "proto3"; message Order {
        map<string, int64> tags = 1; message Line { string item = 1; } map<string, string> notes = 2;
        message Box { map<int32, int32> sizes = 1; message Label { string text = 1; } } }"""
    prefix, line, label = kafka.registry.add(text, "PROTOBUF"), b"\4\0\0\x0a\3tea", b"\6\0\2\0\x0a\3top"
    good, errors = read(dict, prefix + line, prefix + label, prefix + b"\4\0\4")
    assert (good, len(errors)) == ([{"item": "tea"}, {"text": "top"}], 1)
    assert write(mp.Schema.protobuf(text, message="Order.Box.Label"), good[1]).value()[5:] == label


def test_names_that_avro_forbids_are_read_and_written(kafka, read, write):
    row = record("Value", **{"größe": "int", "gr__e": "int", "unit-price": "int", "1st": "int", "a b": "int", "$ref": "int"})
    schema = record("Änderung", before=["null", row], after=["null", "shop-db.2024.items.Value"], again="Value")
    schema["namespace"], cells = "shop-db.2024.items", {field["name"]: number for number, field in enumerate(row["fields"])}
    sent = kafka.avro(schema, value := {"before": None, "after": cells, "again": cells})
    symbols = kafka.registry.add(record("Row", state={"type": "enum", "name": "my-state", "symbols": ["in_use", "in-use"]}))
    assert read(dict, sent, symbols + b"\2") == ([value, {"state": "in-use"}], [])
    assert read(dict, sent, reader_schema=mp.Schema.avro(schema)) == ([value], [])
    assert kafka.by_confluent(write(mp.Schema.avro(schema), value)) == value


def test_a_default_that_does_not_fit_its_field_hinders_no_reader(kafka, read):
    fields = [("string", None), (["null", "int"], "null"), ("int", "0")]
    schema = record("Row") | {"fields": [{"name": f"f{at}", "type": of, "default": one} for at, (of, one) in enumerate(fields)]}
    assert read(dict, kafka.registry.add(schema) + b"\2a\0\4") == ([{"f0": "a", "f1": None, "f2": 2}], [])


GOOGLE = """calendar_period color date datetime dayofweek decimal expr fraction interval latlng money month phone_number
    postal_address quaternion timeofday""".split()


def filled(message, order):
    """Gives each field a value from its number. The order decides which field of a `oneof` stays."""
    for field in order(message.DESCRIPTOR.fields):
        if field.message_type:
            filled(getattr(message, field.name), order)
        elif field.is_repeated:
            getattr(message, field.name).append(str(field.number))
        else:
            # Python's times have whole microseconds.
            setattr(message, field.name, type(field.default_value)(field.number * (1000 if field.name == "nanos" else 1)))
    return message


def test_the_types_of_google_need_no_reference_and_equal_their_originals(kafka, read):
    known, originals = [], []
    for name in GOOGLE:
        module = importlib.import_module(f"google.type.{name}_pb2")
        file, bodies = module.DESCRIPTOR, []
        for of in file.message_types_by_name:
            parts = [filled(getattr(module, of)(), order).SerializeToString() for order in (list, reversed)]
            bodies.append((of, b"".join(bytes([10, len(part)]) + part for part in parts)))
        for of, enum in file.enum_types_by_name.items():
            bodies.append((of, bytes([10, len(enum.values), *enum.values_by_number])))
        kafka.registry.add(base64.b64encode(file.serialized_pb).decode(), "PROTOBUF", name)
        reference = {"name": "original.proto", "subject": name, "version": len(kafka.registry.all)}
        for of, body in bodies:
            for records, path, references in (known, file.name, []), (originals, "original.proto", [reference]):
                text = f'syntax = "proto3"; import "{path}"; message Row {{ repeated google.type.{of} {name} = 1; }}'
                records.append(kafka.registry.add(text, "PROTOBUF", references=references) + b"\0" + body)
    good, errors = read(dict, *known, *originals)
    assert (good[: len(known)], errors) == (good[len(known) :], [])
    assert [row["dayofweek"][1] for row in good if "dayofweek" in row] == ["MONDAY"] * 2


def test_a_schema_of_edition_2023_has_its_presence_and_packed_lists(kafka, read, write):
    text = """// Not syntax = "proto3";
        edition = "2023"; package shop;
        enum State { NEW = 0; PAID = 1; }
        message Row {
            int32 set = 1; int32 unset = 2; int32 implicit = 3 [features.field_presence = IMPLICIT];
            repeated int32 list = 4; map<string, int32> tags = 5; oneof either { string a = 6; string b = 7; }
            State state = 8; reserved gone;
        }"""
    implicit = """edition = "2023"; option features.field_presence = IMPLICIT;
        message Row { int32 a = 1; int32 b = 2 [features.field_presence = EXPLICIT]; }"""
    body = b"\0\x08\0\x22\2\1\2\x3a\1b\x40\1"
    row = {"set": 0, "unset": None, "implicit": 0, "list": [1, 2], "tags": {}, "a": None, "b": "b", "state": "PAID"}
    records = kafka.registry.add(text, "PROTOBUF") + body, kafka.registry.add(implicit, "PROTOBUF") + b"\0"
    assert read(dict, *records) == ([row, {"a": 0, "b": None}], [])
    assert write(mp.Schema.protobuf(text), row).value()[5:] == body


def test_a_compiled_schema_has_the_indexes_of_the_client_that_registers_it(kafka, read):
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", syntax="proto3")
    order = file.message_type.add(name="Order")
    order.field.add(name="tags", number=1, type="TYPE_MESSAGE", type_name=".Order.TagsEntry", label="LABEL_REPEATED")
    entry, line = order.nested_type.add(name="TagsEntry", options={"map_entry": True}), order.nested_type.add(name="Line")
    for message, name, number in (entry, "key", 1), (entry, "value", 2), (line, "item", 1):
        message.field.add(name=name, number=number, type="TYPE_STRING", label="LABEL_OPTIONAL")
    cls = message_factory.GetMessageClass(
        descriptor_pool.DescriptorPool().Add(file).message_types_by_name["Order"].nested_types[1]
    )
    serializer = ProtobufSerializer(cls, SchemaRegistryClient({"url": kafka.registry.url}), BY_TOPIC)
    assert read(dict, serializer(cls(item="tea"), SerializationContext("lines", "value"))) == ([{"item": "tea"}], [])
