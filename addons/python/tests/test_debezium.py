"""Tables from the records of real Debezium, which `make check ONLY=recordings` has stored.

`tests/recordings/changes.sql` has the statements.
"""

import json
import signal
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import NamedTuple
from uuid import UUID

import millpond as mp
import msgspec
import pydantic
import pytest
from conftest import ROOT, lines_in
from millpond.testing import Pond
from pipelines import collect
from test_mirrors import kept, wait
from test_registries import application, kafka  # noqa: F401
from test_schemas import record

# ruff: noqa: F811

RECORDED = [json.loads(line) for line in (ROOT / "tests/recordings/debezium.jsonl").read_text().splitlines()]
BODY, DIGITS, PLACEHOLDER = "A text that is stored outside of its row", "1234567890" * 7, "__debezium_unavailable_value"


def recorded(table, headers="simple", with_schemas=True):
    lines = [line for line in RECORDED if line["table"] == table]

    def text(line, part):
        return (
            line[part]
            and json.dumps({"schema": lines[0]["schemas"][part], "payload": line[part]} if with_schemas else line[part]).encode()
        )

    return [{"key": text(line, "key"), "value": text(line, "value"), "headers": line["headers"][headers]} for line in lines]


def change(op, **row):
    return {"key": json.dumps({"id": row["id"]}).encode(), "value": json.dumps({"op": op, "after": row}).encode()}


def fed(*records):
    return [mp.KafkaRecord(one["key"], one["value"]) for one in records]


def rows_of(updates):
    return {key: row for key, row in dict(updates).items() if row is not None}


DOCUMENTS, UNREAD = recorded("documents"), mp.KafkaSource("127.0.0.1:1", "unread").debezium(int)
INSERT, UPDATE, LEAVES, TOMBSTONE, ARRIVES = DOCUMENTS[:5]
LARGE = {
    "body": (str, BODY),
    "settings": (dict, {"sizes": [1, 2, 3], "theme": "dark"}),
    "picture": (bytes, b"Bytes that are stored outside of their row"),
    "words": (list[str], ["one", "two", "three"]),
    "ints": (list[int], [1, 2, 3]),
    "longs": (tuple[int, ...], (4, 5, 6)),
    "uuids": (list[UUID], [UUID(int=1)]),
    "documents": (list[dict], [{"a": 1}]),
    "pictures": (list[bytes], [b"abc", b"def"]),
    "labels": (dict[str, str], {"colour": "green", "size": "large"}),
}
FIELDS = {"views": int} | {name: of for name, (of, _) in LARGE.items()}
Kinds = dataclass(type("Kinds", (), {"__annotations__": FIELDS}))
KindsModel = pydantic.create_model("KindsModel", **FIELDS)
KindsStruct = msgspec.defstruct("KindsStruct", FIELDS.items(), module=__name__)
KindsTuple = NamedTuple("KindsTuple", FIELDS.items())


@dataclass
class Document:
    views: int
    body: str


class Parsed(pydantic.BaseModel):
    views: int
    settings: pydantic.Json
    text: str = pydantic.Field(alias="body", pattern="^A text")
    ints: set[int]


@dataclass
class Derived:
    views: int
    body: str
    length: int = 0

    def __post_init__(self):
        self.body, self.length = self.body.upper(), len(self.body)


ROWS = [
    cls(views=2, **{name: value for name, (_, value) in LARGE.items()}) for cls in (Kinds, KindsModel, KindsStruct, KindsTuple)
]
ROWS += [Parsed(views=2, settings=json.dumps(LARGE["settings"][1]), body=BODY, ints={1, 2, 3}), Derived(2, BODY)]


@pytest.mark.parametrize("is_backlog", [False, True])
@pytest.mark.parametrize("row", ROWS, ids=lambda row: type(row).__name__)
def test_an_update_keeps_the_large_value_of_each_type(row, is_backlog):
    insert, update = fed(*recorded("kinds")[:2])
    with Pond(lambda app: collect(app.table("in", UNREAD, type(row)).updates().map_values(repr))) as pond:
        for batch in [[insert, update, update]] if is_backlog else [[insert], [update], [update]]:
            pond.feed("in", batch).tick().crash()
        assert pond.output("out")[-1] == (1, repr(row))


@pytest.mark.parametrize("with_schemas", [True, False])
def test_a_dict_keeps_all_that_debezium_marks(with_schemas):
    with Pond(lambda app: collect(app.table("in", UNREAD, dict).updates())) as pond:
        for one in recorded("kinds", with_schemas=with_schemas)[:2]:
            pond.feed("in", fed(one)).tick().crash()
        (_, first), (_, second) = pond.output("out")
    # Debezium sends null for these three.
    assert second == first | {"views": 2, "floats": None, "amount": None, "fixed": None}
    assert not with_schemas or (first["amount"], first["fixed"]) == (Decimal(f"{DIGITS}.5"), Decimal(f"{DIGITS}.25"))


def table(pairs):
    return pairs.to_table("rows").updates()


WAYS = {
    "to_table": table,
    "shuffle": lambda pairs: table(pairs.shuffle("by-id")),
    "filter": lambda pairs: table(pairs.filter(lambda pair: pair[1].body.startswith("A text"))),
    "tuple": lambda pairs: table(pairs.map_values(lambda row: (row.views, row.body))),
    "derived": lambda pairs: table(pairs.map_values(lambda row: Document(row.views, f"<p>{row.body}</p>"))),
    "new key": lambda pairs: table(pairs.map(lambda pair: (pair[1].views, pair[1]))),
    "union": lambda pairs: table(pairs.union(pairs)),
    "split_errors": lambda pairs: table(pairs.split_errors()[0]),
    "no table": lambda pairs: pairs,
    "beside a table": lambda pairs: table(pairs).union(pairs),
}


@pytest.mark.parametrize("way", WAYS)
def test_a_large_value_is_restored_or_refused_behind_any_operator(way):
    def output(update):
        with Pond(lambda app: collect(WAYS[way](app.source("in", UNREAD, Document)))) as pond:
            return pond.feed("in", fed(INSERT)).tick().crash().feed("in", fed(update)).tick().output("out")

    wanted = output(change("u", id=1, views=2, body=BODY))
    try:
        assert output(UPDATE) == wanted
    except mp.Error as error:
        assert way not in ("to_table", "shuffle", "split_errors") and "Debezium" in str(error) and "body" in str(error)


@pytest.mark.parametrize("way", ["tuple", "no table", "derived", "beside a table"])
def test_a_placeholder_does_not_reach_a_function_or_a_sink(way):
    pond = Pond(lambda app: collect(WAYS[way](app.source("in", UNREAD, Document))))
    with pytest.raises(mp.Error, match="column `body` has Debezium's placeholder"), pond:
        pond.feed("in", fed(INSERT)).tick().feed("in", fed(UPDATE)).tick()


@dataclass
class Views:
    views: int


class ViewsModel(pydantic.BaseModel):
    views: int


@pytest.mark.parametrize("cls", [Views, ViewsModel])
@pytest.mark.parametrize("way", ["to_table", "no table"])
def test_a_class_without_the_large_columns_needs_no_earlier_row(way, cls):
    with Pond(lambda app: collect(WAYS[way](app.source("in", UNREAD, cls)))) as pond:
        assert pond.feed("in", fed(recorded("kinds")[1])).tick().output("out") == [(1, cls(views=2))]


def test_a_text_that_mentions_the_placeholder_is_data():
    row = {"id": 1, "body": f"About {PLACEHOLDER}", "words": [PLACEHOLDER, "more"], "ints": [95, 95]}
    with Pond(lambda app: collect(app.source("in", UNREAD, dict))) as pond:
        assert pond.feed("in", fed(change("u", **row))).tick().output("out") == [(1, row)]


@dataclass(frozen=True)
class Place:
    shop: str
    item: int


@pytest.mark.parametrize(
    ("name", "key_type", "key", "views"),
    [
        ("documents", int, 3, 5),
        ("pages", str, "home", 3),
        ("stock", object, ('a,"b"=\\ {ü}', 2**53 + 1), 3),
        ("stock", Place, Place('a,"b"=\\ {ü}', 2**53 + 1), 3),
        ("readings", tuple[UUID, date, Decimal, bytes], (UUID(int=1), date(2026, 1, 2), Decimal("12.34"), b"\0\xff"), 2),
        ("readings", object, (str(UUID(int=1)), date(2026, 1, 2), Decimal("12.34"), b"\0\xff"), 2),
    ],
)
def test_a_changed_key_keeps_large_values_with_each_converter_of_headers(name, key_type, key, views, kafka, tmp_path):
    app, seen = application(tmp_path), []
    for form in "simple", "plain", "typed":
        source = kafka.source(kafka.topic(*recorded(name, form)[:9])).debezium(key_type)
        seen.append(kept(app.table(form, source, Document).updates()))
    with app.start() as running:
        wait(running, "the last change", lambda: all(any(row and row.views == views for _, row in one) for one in seen))
    assert [rows_of(one) for one in seen] == [{key: Document(views, BODY)}] * 3


FOLLOWS = """
import sys, millpond as mp
brokers, topic = sys.argv[1:]
app = mp.StreamingContext(topic, directory="pond", batch_interval=0.05, task_attempts=1)
app.table("in", mp.KafkaSource(brokers, topic).debezium(int), dict).updates().sink("out", mp.FileSink("out", format="json"))
app.run()
"""


@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGTERM])
def test_a_key_changes_across_restarts(end, kafka, start, tmp_path):
    topic = kafka.topic()

    def rows():
        return rows_of(map(json.loads, lines_in(tmp_path / "out")))

    for life, records in enumerate([DOCUMENTS[:3], DOCUMENTS[3:8], DOCUMENTS[8:9]]):
        kafka.send(topic, *records, change("c", id=0, life=life))
        program = start(FOLLOWS, kafka.brokers, topic)
        program.until("the records of this life", lambda life=life: rows().get(0) == {"id": 0, "life": life})
        program.end(end)
    assert rows() == {0: {"id": 0, "life": 2}, 3: {"id": 3, "views": 5, "body": BODY}}


NEWER, REUSED = change("u", id=1, views=2, body="newer"), change("c", id=1, views=1, body="another")
# The old key is in partition 1, and the new one in partition 0. Each list is read before the next one is written.
ORDERS = {
    "in order": ([[INSERT], [LEAVES], [TOMBSTONE], [ARRIVES]], {2: Document(3, BODY)}),
    "new key first": ([[INSERT], [ARRIVES], [LEAVES, TOMBSTONE]], {2: Document(3, BODY)}),
    "backlog": ([[INSERT, UPDATE, LEAVES, TOMBSTONE, ARRIVES, DOCUMENTS[5]]], {2: Document(4, BODY)}),
    "changed before": ([[INSERT], [NEWER, LEAVES, TOMBSTONE, ARRIVES]], {2: Document(3, "newer")}),
    "old partition lags": ([[INSERT], [ARRIVES], [NEWER, LEAVES, TOMBSTONE]], {2: Document(3, "newer")}),
    "old key reused": ([[INSERT, LEAVES, TOMBSTONE, REUSED], [ARRIVES]], {1: Document(1, "another"), 2: Document(3, BODY)}),
}


@pytest.mark.parametrize(("order", "tasks"), [*((order, 0) for order in ORDERS), ("in order", 2)])
def test_a_key_moves_to_another_partition(order, tasks, kafka, tmp_path, caplog):
    cluster = mp.Cluster(kafka.brokers, checkpoints=str(tmp_path / "store"), tasks=tasks, only=range(tasks)) if tasks else None
    app, topic = application(tmp_path, cluster=cluster, partitions=4, batch_interval=0.05), kafka.topic(partitions=2)
    seen, (steps, wanted) = kept(app.table("in", kafka.source(topic).debezium(int), Document).updates().per_task()), ORDERS[order]

    def has(rows):
        return rows.items() <= rows_of(seen).items()

    with app.start() as running:
        for step, records in enumerate(steps):
            marks = dict.fromkeys([100, 101], Document(step, ""))
            records = [one | {"partition": int(b'"id": 1}' in one["key"])} for one in records]
            kafka.send(topic, *records, *(change("c", id=key, views=step, body="") | {"partition": key % 2} for key in marks))
            wait(running, "the marks", lambda marks=marks: has(marks) or "lacks the deletion" in caplog.text)
        wait(running, "the last marks", lambda: has(marks))
    assert rows_of(seen) == wanted | marks
    assert PLACEHOLDER not in repr(seen)


def test_a_changed_key_is_refused_if_the_topic_has_lost_its_row(kafka, tmp_path):
    app = application(tmp_path)
    seen = kept(app.table("in", kafka.source(kafka.topic(LEAVES, TOMBSTONE, ARRIVES)).debezium(int), Document).updates())
    with pytest.raises(mp.Error, match="no earlier version"), app.start() as running:
        wait(running, "the refusal", lambda: rows_of(seen))


def test_a_key_changes_in_avro_with_a_hyphen_in_the_prefix_of_topics(kafka, tmp_path):
    row, space = (
        record("Value", id="int", views=["null", "int"], body=["null", "string"]),
        {"namespace": "shop-db.public.documents"},
    )
    schemas = {
        "key": record("Key", id="int"),
        "value": record("Envelope", before=["null", row], after=["null", "Value"], op="string"),
    }
    records = [
        one | {part: kafka.avro(schema | space, json.loads(one[part])) for part, schema in schemas.items() if one[part]}
        for one in recorded("documents", with_schemas=False)[:9]
    ]
    app = application(tmp_path)
    seen = kept(app.table("in", kafka.source(kafka.topic(*records)).debezium(int), Document).updates())
    with app.start() as running:
        wait(running, "the last key", lambda: 3 in rows_of(seen))
    assert rows_of(seen) == {3: Document(5, BODY)}


def test_a_json_schema_in_the_registry_converts_the_decimals_of_rows(kafka, tmp_path):
    def optional(of):
        return {"oneOf": [{"type": "null"}, of]}

    def struct(title, **fields):
        indexed = {name: of | {"connect.index": index} for index, (name, of) in enumerate(fields.items())}
        return {"type": "object", "title": title, "properties": dict(sorted(indexed.items()))}

    binary, number = {"type": "string", "connect.type": "bytes"}, {"type": "integer", "connect.type": "int32"}
    price = binary | {"type": "number", "title": "org.apache.kafka.connect.data.Decimal", "connect.parameters": {"scale": "2"}}
    columns = {
        "price": (price, "BNI=", Decimal("12.34")),
        "tip": (optional(price), None, None),
        "fees": (optional({"type": "array", "items": optional(price)}), ["/w=="], [Decimal("-0.01")]),
        "free": (
            struct("io.debezium.data.VariableScaleDecimal", scale=number, value=binary),
            {"scale": 1, "value": "BNI="},
            Decimal("123.4"),
        ),
        "text": ({"type": "string"}, "BNI=", "BNI="),
    }
    types, after, wanted = ({name: column[part] for name, column in columns.items()} for part in range(3))
    prefix = kafka.registry.add(struct("Envelope", after=optional(struct("Value", **types)), op={"type": "string"}), "JSON")
    key = kafka.registry.add(struct("Key", shop=number, item=number), "JSON") + b'{"shop": 1, "item": 2}'
    app, topic = (
        application(tmp_path),
        kafka.topic({"key": key, "value": prefix + json.dumps({"op": "c", "after": after}).encode()}),
    )
    seen = kept(app.table("in", kafka.source(topic).debezium(), dict).updates())
    with app.start() as running:
        wait(running, "the row", lambda: seen)
    assert seen == [((1, 2), wanted)]
