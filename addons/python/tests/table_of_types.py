"""One table of types, and a program that writes it to every sink and reads it back with every source."""

import dataclasses
import enum
import json
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID

import millpond as mp


class Status(str, enum.Enum):
    OPEN = "open"
    PAID = "paid"


class Level(enum.IntEnum):
    LOW = 10
    HIGH = 20


@dataclasses.dataclass
class Line:
    item: str
    count: int


class Type(NamedTuple):
    annotation: Any
    values: list
    """For even and for odd rows."""
    postgres: str
    avro: Any
    protobuf: str
    json: Any


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": field, "type": of} for field, of in fields.items()]}


def logical(of, name, /, **more):
    return {"type": of, "logicalType": name} | more


def proto(body):
    files = ["protobuf/duration", "protobuf/struct", "protobuf/timestamp", "type/date", "type/timeofday"]
    imports = "".join(f'import "google/{file}.proto"; ' for file in files if file.replace("/", ".") in body.lower())
    return mp.Schema.protobuf(f'syntax = "proto3"; {imports}{body}')


DURATION, MONEY = logical("fixed", "duration", name="Span", size=12), logical("bytes", "decimal", precision=30, scale=2)
STATUS = {"type": "enum", "name": "Status", "symbols": ["open", "paid"]}
INSTANTS = [datetime(1969, 12, 31, 23, 59, 59, 999999, UTC), datetime(2026, 7, 1, tzinfo=timezone(timedelta(hours=2)))]
TIMES, SPANS = [time(23, 59, 59, 999999), time(0)], [timedelta(days=2, seconds=90, milliseconds=5), timedelta(0)]
TYPES = {
    "whole": Type(int, [2**63 - 1, -(2**63)], "bigint", "long", "int64", "integer"),
    "ratio": Type(float, [0.1 + 0.2, -1e300], "float8", "double", "double", "number"),
    "flag": Type(bool, [True, False], "bool", "boolean", "bool", "boolean"),
    "words": Type(str, [" a,\"b\";'c'\t\\N\r\n{é🦆} ", ""], "text", "string", "string", "string"),
    "photo": Type(bytes, [b"\0\xff\\\n", b""], "bytea", "bytes", "bytes", "array"),
    "price": Type(Decimal, [Decimal("-12345678901234567890.12"), Decimal("0.01")], "numeric", MONEY, "string", "string"),
    "day": Type(date, [date(1969, 12, 31), date(9999, 2, 28)], "date", logical("int", "date"), "google.type.Date", "string"),
    "clock": Type(time, TIMES, "time", logical("long", "time-micros"), "google.type.TimeOfDay", "string"),
    "instant": Type(
        datetime, INSTANTS, "timestamptz", logical("long", "timestamp-micros"), "google.protobuf.Timestamp", "string"
    ),
    "span": Type(timedelta, SPANS, "interval", DURATION, "google.protobuf.Duration", "string"),
    "uid": Type(UUID, [UUID(int=2**128 - 2), UUID(int=0)], "uuid", logical("string", "uuid"), "string", "string"),
    "status": Type(Status, [Status.PAID, Status.OPEN], "status", STATUS, "Status", "string"),
    "level": Type(Level, [Level.HIGH, Level.LOW], "int", "int", "int32", "integer"),
    "maybe": Type(int | None, [0, None], "bigint", ["null", "long"], "optional int64", ["integer", "null"]),
    "items": Type(
        list[str], [["NULL", 'a,"}', ""], []], "text[]", {"type": "array", "items": "string"}, "repeated string", "array"
    ),
    "tags": Type(set[str], [set("abcdefgh"), set()], "text[]", {"type": "array", "items": "string"}, "repeated string", "array"),
    "stock": Type(
        dict[str, int],
        [{"a": 2**53 + 1, "b": -1}, {}],
        "jsonb",
        {"type": "map", "values": "long"},
        "map<string, int64>",
        "object",
    ),
    "line": Type(Line, [Line("tea", -2), Line("", 0)], "jsonb", record("Line", item="string", count="long"), "Line", "object"),
}
NOT_FROM_CSV = {"photo": ["not UTF-8", "is empty"]}
"""How the source refuses each value. The sink writes bytes as they are."""
SOURCES = ["json", "csv", "kafka", "avro", "protobuf", "json-schema", "postgres"]


def in_columns(sink, row):
    """Returns the documented forms of a row in Parquet, Delta and Iceberg."""
    forms = {"span": row.span // timedelta(microseconds=1), "uid": str(row.uid), "status": row.status.value}
    forms |= {"level": row.level.value, "tags": sorted(row.tags), "stock": list(row.stock.items()), "line": vars(row.line)}
    return vars(row) | forms | ({"clock": row.clock.isoformat()} if sink == "delta" else {})


def class_with(name, fields):
    cls = dataclasses.make_dataclass(name, [("id", int), *((field, TYPES[field].annotation) for field in fields)])
    cls.__module__ = __name__
    return cls


Row, CsvRow = class_with("Row", TYPES), class_with("CsvRow", [name for name in TYPES if name not in NOT_FROM_CSV])


def row(number):
    return Row(number, *(one.values[number % 2] for one in TYPES.values()))


def for_csv(whole):
    return CsvRow(**{name: one for name, one in vars(whole).items() if name not in NOT_FROM_CSV})


def verdict(found):
    wanted = vars(row(found.id))
    changed = {name: one for name, one in vars(found).items() if (one, type(one)) != (wanted[name], type(wanted[name]))}
    return f"{found.id} {changed or 'same'}"


def schemas():
    fields = " ".join(f"{one.protobuf} {name} = {number};" for number, (name, one) in enumerate(TYPES.items(), 2))
    parts = "enum Status { open = 0; paid = 1; } message Line { string item = 1; int64 count = 2; }"
    checked = {"$schema": "http://json-schema.org/draft-07/schema#", "type": "object", "required": list(TYPES)}
    return {
        "avro": mp.Schema.avro(record("Row", id="long", **{name: one.avro for name, one in TYPES.items()})),
        "protobuf": proto(f"message Row {{ int64 id = 1; {fields} }} {parts}"),
        "json-schema": mp.Schema.json(
            json.dumps(checked | {"properties": {name: {"type": one.json} for name, one in TYPES.items()}})
        ),
    }


def run(name, brokers, url, postgres, catalog):
    """Makes no checkpoint, so a start after a kill replays every batch."""
    app = mp.StreamingContext(name, directory="pond", batch_interval=0.2, checkpoint_interval=3600, threads=1)
    rows, registry = app.source("in", mp.FileSource("in"), int).map(row), mp.SchemaRegistry(url)
    pairs = {
        "json": (mp.FileSink("json", format="json"), mp.FileSource("json/batch-*/*")),
        "csv": (mp.FileSink("csv", format="csv"), mp.FileSource("csv/batch-*/*", format="csv")),
        "kafka": (mp.KafkaSink(brokers, f"{name}-kafka", format="json"), mp.KafkaSource(brokers, f"{name}-kafka")),
        "postgres": (mp.PostgresSink(postgres, "typed"), mp.PostgresSource(postgres, "typed")),
    }
    for way, schema in schemas().items():
        sink = mp.KafkaSink(brokers, f"{name}-{way}", value_format=registry.format(schema))
        pairs[way] = sink, mp.KafkaSource(brokers, f"{name}-{way}", registry=registry)
    for way, (sink, source) in pairs.items():
        (rows.map(for_csv) if way == "csv" else rows).sink(f"to-{way}", sink)
        back = app.source(f"from-{way}", source, CsvRow if way == "csv" else Row)
        back = back.flat_map(lambda change: [change.row] if change.row else []) if way == "postgres" else back
        back.map(verdict).sink(f"back-{way}", mp.FileSink(f"back-{way}"))
    rows.sink("parquet", mp.ParquetSink("parquet", Row, column_types={"level": "int32"}, object_interval=0.2))
    rows.sink("delta", mp.DeltaSink("delta", Row, column_types={"level": "int32"}, commit_interval=0.2))
    rows.sink("iceberg", mp.IcebergSink(catalog, "shop.typed", Row, column_types={"level": "int32"}, commit_interval=0.2))
    app.run()
