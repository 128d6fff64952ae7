"""Exactly-once stream processing with local state.

A `StreamingContext` describes a pipeline and runs it. After a crash, even `kill -9`, a restart continues where the output ends::

    import millpond as mp

    app = mp.StreamingContext("word-count", directory="word-count.pond")
    lines = app.source("lines", mp.FileSource("in"))
    lines.flat_map(str.split).running_count("counts").sink("counts-out", mp.FileSink("out"))
    app.run()

Durations are seconds or `timedelta`s. A function may run again for a batch that has not committed.
"""

from millpond._codec import pickled, register
from millpond._functions import State
from millpond._millpond import __version__
from millpond.aggregations import Aggregation, count, max, min, sum
from millpond.calls import Call, CallFailed, Calls
from millpond.collections import List, Map, SortedMap
from millpond.connection import KafkaConnection
from millpond.connectors import FileSink, FileSource, FileTable, Intake, PostgresSink, Sink, SocketSource, Source
from millpond.context import StreamingContext
from millpond.entities import Entities, Entity, EntityCall
from millpond.errors import (
    ConfigurationError,
    DeadLetter,
    Error,
    Failed,
    ForkedError,
    Lagged,
    RestartError,
    RestoreError,
    RetryError,
    StoppedError,
    TaskFailed,
)
from millpond.events import EventStream, Late, Revision, Window, Windowed
from millpond.feeds import Feed, Subscription
from millpond.groups import Grouped
from millpond.inputs import Channel, Queue, Requests
from millpond.kafka import Cluster, KafkaRecord, KafkaSink, KafkaSource, KafkaTopic
from millpond.lake import DeltaSink, IcebergSink, ParquetSink, TableOptions
from millpond.models import Deploy, Versioned
from millpond.needs import Need, Needs
from millpond.own_sink import Transaction, TransactionalSink, TransactionalStore
from millpond.own_sources import PartitionedLog, PartitionedSource, ReceiverSource
from millpond.postgres import Change, PostgresSource
from millpond.receivers import HttpSource, KinesisSource, MqttSource
from millpond.records import KafkaInput, KafkaOutput
from millpond.running import Batch, Progress, Running
from millpond.schemas import Schema, SchemaFormat, SchemaRegistry
from millpond.state import LiveState
from millpond.state_tables import StateTables
from millpond.streams import DStream
from millpond.tables import Lookup, Table, Tables
from millpond.views import View

__all__ = [
    "Aggregation",
    "Batch",
    "Call",
    "CallFailed",
    "Calls",
    "Change",
    "Channel",
    "Deploy",
    "Versioned",
    "Cluster",
    "ConfigurationError",
    "DStream",
    "DeadLetter",
    "DeltaSink",
    "Entities",
    "Entity",
    "EntityCall",
    "Error",
    "EventStream",
    "Failed",
    "Feed",
    "FileSink",
    "FileSource",
    "FileTable",
    "ForkedError",
    "Grouped",
    "HttpSource",
    "IcebergSink",
    "Intake",
    "KafkaConnection",
    "KafkaInput",
    "KafkaOutput",
    "KafkaRecord",
    "KafkaSink",
    "KafkaSource",
    "KafkaTopic",
    "KinesisSource",
    "Lagged",
    "Late",
    "List",
    "LiveState",
    "Lookup",
    "Map",
    "MqttSource",
    "Need",
    "Needs",
    "ParquetSink",
    "PartitionedLog",
    "PartitionedSource",
    "PostgresSink",
    "PostgresSource",
    "Progress",
    "Queue",
    "ReceiverSource",
    "RestartError",
    "RestoreError",
    "Requests",
    "RetryError",
    "Revision",
    "Running",
    "Schema",
    "SchemaFormat",
    "SchemaRegistry",
    "Sink",
    "SocketSource",
    "SortedMap",
    "Source",
    "State",
    "StateTables",
    "StoppedError",
    "StreamingContext",
    "Subscription",
    "Table",
    "Tables",
    "TableOptions",
    "TaskFailed",
    "Transaction",
    "TransactionalSink",
    "TransactionalStore",
    "View",
    "Window",
    "Windowed",
    "__version__",
    "count",
    "max",
    "min",
    "pickled",
    "register",
    "sum",
]
