"""Kafka: the source, the transactional sink, and the cluster of processes that share an application through it.

`brokers` is a list of `host:port`, or a `KafkaConnection`.
`settings` are those of librdkafka or Java, such as `{"security.protocol": "SASL_SSL"}`.
"""

import copy
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Literal, NamedTuple

from millpond import _millpond, _process
from millpond._types import Duration, epoch_ms, milliseconds
from millpond.connection import KafkaConnection
from millpond.connectors import Format, Settings, Sink, Source, as_list, as_texts, checked_format, one_of, positive
from millpond.schemas import Schema, SchemaFormat, SchemaRegistry, arguments_of


class KafkaRecord(NamedTuple):
    """A whole record. Pass this class to `StreamingContext.source` to get more than the value."""

    key: bytes | None
    value: bytes | None
    topic: str = ""
    partition: int = 0
    offset: int = 0
    timestamp_ms: int | None = None
    headers: tuple[tuple[str, bytes | None], ...] = ()


class KafkaSource(Source):
    """The committed records of some `topics`, or of all whose names match a regular expression, the `pattern`.

    `starting_offsets` counts only at the first start. With `skip_malformed`, values that cannot be read as the record type are
    counted and dropped; otherwise they are errors. `max_rate_per_partition` is in records per second. `broker_timeout` limits the wait
    for brokers that are away.

    If the broker no longer has unread records, the pipeline stops; with `on_data_loss="skip"` it counts them and continues.
    `keep_records_in_log` copies records to the local log, so that a recovery does not need the broker. A `Cluster` refuses it.

    `assign` names single partitions as `(topic, partition)`. Such pairs are also the keys of a dict of `starting_offsets`. A batch takes
    between `min_records_per_partition` and `max_records_per_partition`. `consumers` is the number of clients that fetch, and they look
    for new partitions every `discovery_interval`. `read_uncommitted` includes the records of open and aborted transactions.

    With `continue_group`, the first start begins where that consumer group has stopped.
    With a `registry`, values are Avro, Protobuf or JSON with the id of their schema. Each is first converted to `reader_schema`, if given.
    """

    def __init__(
        self,
        brokers: str | KafkaConnection,
        topics: str | Sequence[str] | None = None,
        *,
        pattern: str | None = None,
        assign: Sequence[tuple[str, int]] | None = None,
        starting_offsets: Literal["earliest", "latest"] | datetime | Mapping[tuple[str, int], int] = "earliest",
        continue_group: str | None = None,
        registry: SchemaRegistry | None = None,
        reader_schema: Schema | None = None,
        skip_malformed: bool = False,
        on_data_loss: Literal["stop", "skip"] = "stop",
        keep_records_in_log: bool = False,
        max_rate_per_partition: int | None = None,
        broker_timeout: Duration | None = None,
        settings: Settings | None = None,
        read_uncommitted: bool = False,
        max_records_per_partition: int | None = None,
        min_records_per_partition: int | None = None,
        consumers: int | None = None,
        discovery_interval: Duration | None = None,
    ) -> None:
        if [topics, pattern, assign].count(None) != 2:
            raise TypeError("KafkaSource needs either topics or a pattern, or else partitions to assign")
        if not isinstance(starting_offsets, datetime | Mapping) and starting_offsets not in ("earliest", "latest"):
            raise ValueError(
                f"starting_offsets must be 'earliest', 'latest', a datetime or a dict, but it is {starting_offsets!r}"
            )
        if reader_schema is not None and registry is None:
            raise TypeError("reader_schema needs a registry")
        if continue_group is not None and starting_offsets != "earliest":
            raise TypeError("KafkaSource takes either continue_group or starting_offsets")
        self._arguments = {
            "kind": "kafka",
            "brokers": brokers,
            "topics": as_list(topics),
            "pattern": pattern,
            "assign": assign,
            "from_offsets": dict(starting_offsets) if isinstance(starting_offsets, Mapping) else None,
            "from_latest": starting_offsets == "latest",
            "from_ms": epoch_ms(starting_offsets) if isinstance(starting_offsets, datetime) else None,
            "continue_group": continue_group,
            "registry": arguments_of(registry, SchemaRegistry, "registry"),
            "reader_schema": arguments_of(reader_schema, Schema, "reader_schema"),
            "skip_malformed": skip_malformed,
            "on_data_loss": one_of("on_data_loss", on_data_loss, "stop", "skip"),
            "keep_records_in_log": keep_records_in_log,
            "max_rate_per_partition": positive("max_rate_per_partition", max_rate_per_partition),
            "broker_timeout": milliseconds(broker_timeout, "broker_timeout"),
            "settings": as_texts(settings),
            "read_uncommitted": read_uncommitted,
            "max_records_per_partition": positive("max_records_per_partition", max_records_per_partition),
            "min_records_per_partition": min_records_per_partition,
            "consumers": positive("consumers", consumers),
            "discovery_interval": milliseconds(discovery_interval, "discovery_interval"),
        }

    def co_partitioned(self) -> CoPartitioned:
        """Returns a source of pairs: each record's key, as `str`, and its value. In a `Cluster`, they need no `shuffle`.

        With several tasks, the number of partitions must be a multiple of the number of tasks, and producers must partition by
        murmur2, as the Java client and `KafkaSink` do. A record in the wrong task stops the application.
        """
        return CoPartitioned(self)

    def records(self, key_type: object = str) -> Keyed:
        """Returns a source of `KafkaInput`, tombstones included. A key is read like a value; with a registry, it need not have a schema."""
        return Keyed(self._arguments | {"key_type": key_type})

    def debezium(self, key_type: object = object) -> Keyed:
        """Returns a source of pairs from Debezium's envelopes: the primary key, and the row or None. Several columns are a tuple."""
        if self._arguments["reader_schema"]:
            raise TypeError("Debezium's envelopes take no reader_schema. Give the class of the rows defaults instead")
        return Keyed(self._arguments | {"key_type": key_type, "debezium": True})


class Keyed(Source):
    """The result of `KafkaSource.records` and `KafkaSource.debezium`."""

    def __init__(self, arguments: dict[str, Any]) -> None:
        self._arguments = arguments


class CoPartitioned(Source):
    """The result of `KafkaSource.co_partitioned`."""

    def __init__(self, source: KafkaSource) -> None:
        self._arguments = source._arguments | {"co_partitioned": True}


class KafkaSink(Sink):
    """A topic. The output of a batch, its position and the offsets of its input are one transaction.

    Readers see each result once if they have `isolation.level=read_committed`. A value that is None is a tombstone. The
    `transactional_id` is the application's name by default. `batch_header` names a header that gets the time of each record's batch, in
    milliseconds. With `own_json`, classes of pydantic and msgspec write their own JSON.

    `key_format` and `value_format` write by a schema. A record that is a `KafkaOutput` sets its own headers, partition and time, and
    can choose among several topics. Other records go to the first one. `partitioner` is that of Java, of librdkafka or of Sarama.

    `cursor_topic` names the topic for the position, and `offsets_group` the consumer group that shows the offsets of the input.
    """

    def __init__(
        self,
        brokers: str | KafkaConnection,
        topic: str | Sequence[str],
        *,
        format: Format = "text",
        key_format: SchemaFormat | None = None,
        value_format: SchemaFormat | None = None,
        partitioner: Literal["murmur2", "crc32", "fnv1a", "random"] = "murmur2",
        own_json: bool = False,
        transactional_id: str | None = None,
        batch_header: str | None = None,
        broker_timeout: Duration | None = None,
        settings: Settings | None = None,
        cursor_topic: str | None = None,
        offsets_group: str | None = None,
    ) -> None:
        self._arguments = {
            "kind": "kafka",
            "brokers": brokers,
            "topics": as_list(topic),
            "key_format": arguments_of(key_format, SchemaFormat, "key_format"),
            "value_format": arguments_of(value_format, SchemaFormat, "value_format"),
            "partitioner": partitioner,
            "format": checked_format(format),
            "own_json": own_json,
            "transactional_id": transactional_id,
            "batch_header": batch_header,
            "broker_timeout": milliseconds(broker_timeout, "broker_timeout"),
            "settings": as_texts(settings),
            "cursor_topic": cursor_topic,
            "offsets_group": offsets_group,
        }

    def at_least_once(self) -> KafkaSink:
        """Returns this sink without transactions. After a crash, readers see the output since the last checkpoint again."""
        sink = copy.copy(self)
        sink._arguments = self._arguments | {"at_least_once": True}
        return sink


class KafkaTopic:
    """The topic through which a `Channel` or a source that receives, such as `SocketSource`, reaches the tasks of a cluster."""

    def __init__(
        self,
        brokers: str | KafkaConnection,
        topic: str,
        *,
        broker_timeout: Duration | None = None,
        settings: Settings | None = None,
    ) -> None:
        self._arguments = {
            "brokers": brokers,
            "topic": topic,
            "broker_timeout": milliseconds(broker_timeout, "broker_timeout"),
            "settings": as_texts(settings),
        }


class Cluster:
    """Lets several processes share an application, and lets its state outlive their machines. Each process has its own GIL.

    `checkpoints` is a URL such as `s3://state/word-count`, or a directory that all processes share. The number of `tasks` is fixed at
    the first start. Kafka's consumer group deals them out, unless `only` names those of this process. Each task has `followers` that
    apply its changes and can take over within a second, and `standbys` that only fetch its checkpoints. Other processes name
    `member_address` as the owner of this one's keys. A graceful stop waits up to `handover_timeout` (15 s) for successors and for its
    last uploads. All other uploads of the process share `upload_bytes_per_second` (64 MiB).

    `checkpoint_settings` are those of the object store. Others take over after `heartbeat_timeout` without a heartbeat. The directory of
    a task that has moved away stays for `directory_retention`. The start waits up to `broker_timeout` for Kafka.

    Only processes of the same `program_version` follow each other, and a parked task waits for another one. By default it is a hash of
    your modules that build the pipeline, and of those that they import. Set it if results depend on anything else, such as a file.

    `peers` is an address at which the other processes reach this one, and a token of at least 16 bytes that all share. Reads of state,
    `processed` and answers then work from any process. With `draining`, tasks take no new input, and only empty their shuffles.
    """

    def __init__(
        self,
        brokers: str | KafkaConnection,
        *,
        checkpoints: str,
        tasks: int | None = None,
        only: range | None = None,
        followers: int | None = None,
        standbys: int | None = None,
        member_address: str | None = None,
        program_version: str | None = None,
        session_timeout: Duration | None = None,
        handover_timeout: Duration | None = None,
        upload_bytes_per_second: int | None = None,
        settings: Settings | None = None,
        checkpoint_settings: Settings | None = None,
        heartbeat_timeout: Duration | None = None,
        directory_retention: Duration | None = None,
        broker_timeout: Duration | None = None,
        peers: tuple[str, str] | None = None,
        draining: bool = False,
    ) -> None:
        if only is not None and only.step != 1:
            raise ValueError("only must be a range of neighbouring tasks")
        self._arguments = {
            "brokers": brokers,
            "checkpoints": checkpoints,
            "tasks": tasks,
            "only": None if only is None else (only.start, only.stop),
            "followers": followers,
            "standbys": standbys,
            "peers": peers,
            "draining": draining,
            "member_address": member_address,
            "program_version": program_version,
            "session_timeout": milliseconds(session_timeout, "session_timeout"),
            "handover_timeout": milliseconds(handover_timeout, "handover_timeout"),
            "upload_bytes_per_second": upload_bytes_per_second,
            "settings": as_texts(settings),
            "checkpoint_settings": as_texts(checkpoint_settings) or None,
            "heartbeat_timeout": milliseconds(heartbeat_timeout, "heartbeat_timeout"),
            "directory_retention": milliseconds(directory_retention, "directory_retention"),
            "broker_timeout": milliseconds(broker_timeout, "broker_timeout"),
        }

    def savepoint(self, application: str, name: str) -> None:
        """Saves an application in its place for checkpoints. All its processes must have stopped gracefully.

        `StreamingContext.rescale_from` goes back to it, with `repeat_output_since`.
        """
        _process.prepare()
        _process.interruptibly(lambda: _millpond.save_cluster(self._arguments, application, name))
