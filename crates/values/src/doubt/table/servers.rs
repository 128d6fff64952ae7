//! The doubts of Kafka, Postgres, receivers and table formats.

doubts! {
    COMPACTED_INPUT "compacted_input": RefusesStart,
        "Kafka may compact records of an input topic that a replay needs.",
        rust: "Call `keep_records_in_log()` on the source. In a cluster, set `min.compaction.lag.ms` above your longest downtime instead.",
        python: "Pass `keep_records_in_log=True`. In a cluster, set `min.compaction.lag.ms` above your longest downtime instead.";
    POSSIBLE_COMPACTION "possible_compaction": Shown,
        "A cluster reads records that are old enough to be compacted, or cannot read their topic's settings.",
        both: "Raise `min.compaction.lag.ms`, or grant DescribeConfigs.";
    UNSAFE_OWN_TOPIC "unsafe_own_topic": RefusesStart,
        "One of Millpond's own topics has a limited retention, the wrong timestamp type, or fewer replicas than the output.",
        rust: "Alter the topic, or name its values with `own_topic_setting` or `own_topic_replicas`.",
        python: "Alter the topic, or name its values in `own_topic_settings` or `own_topic_replicas`.";
    CHANGED_RELAY "changed_relay": RefusesStart,
        "A channel or a receiver leaves the topic of its `through`. Records that wait there are lost, and a receiver begins anew. A `PostgresSource` then needs a new slot, and copies its rows again.",
        both: "Keep that topic, also outside of a cluster and after a rescale.";
    SCHEMA_ID_AS_TEXT "schema_id_as_text": Stops,
        "A record that seems to begin with the id of a schema is read as text.",
        both: "Read it with a `SchemaRegistry`, or as bytes.";

    OMITTED_VALUE "omitted_value": Stops,
        "Debezium's placeholder for an unchanged large value reaches the program before a table has replaced it.",
        both: "Read the topic with `table`, and use its `updates`. Or leave the column out of the type of the rows.";
    LARGE_RECORD "large_record": Stops,
        "A Kinesis, HTTP, MQTT or Flume source skips a record that is too large.",
        rust: "Choose with `on_large_record` on the source.";
    LOST_SESSION "lost_session": Stops,
        "An MQTT source continues after the broker has lost its session.",
        rust: "Choose with `on_data_loss` on the source.";
    UNRELIABLE_SUBSCRIPTION "unreliable_subscription": Stops,
        "An MQTT broker grants only quality of service 0, which can lose messages.",
        both: "Let it grant 1 (`max_qos` in Mosquitto).";
    UNSUBSCRIBED_MESSAGES "unsubscribed_messages": Stops,
        "An MQTT source drops messages that its session has of other topics.",
        both: "Add their topics to the source.";
    UNKNOWN_POSITION "unknown_position": Shown,
        "An HTTP, Kinesis or Kafka source cannot tell where to continue, so records may be missing or come twice.",
        both: "Compare with the sender's data. Give each HTTP event a short id.";

    LOST_CHANGES "lost_changes": Stops,
        "`PostgresSource::table` skips changes that are gone, and copies the table again.",
        rust: "Choose with `on_data_loss` on the source.";
    REWRITTEN_ROWS "rewritten_rows": SafeDefault("copies the table again"),
        "Postgres rows have changed outside the log, and the pipeline keeps their old values.",
        rust: "Call `follow_rewrites(true)` on the source.";
    CHILD_TABLES "child_tables": Stops,
        "`PostgresSource` leaves out the rows of tables that inherit from its table.",
        both: "Write `ONLY` before its name, and capture each child as a table of its own.";
    DIVIDED_TRANSACTION "divided_transaction": Stops,
        "A large transaction of Postgres is divided among batches, so results can show a part of it.",
        both: "Raise `transaction_limit_bytes`.";
    MOVED_ROW_VALUE "moved_row_value": Stops,
        "After an update of a primary key, a large value comes from the Postgres table, and can be newer than the update.",
        both: "Set `REPLICA IDENTITY FULL` for later updates, or use `skip_columns`.";
    BITS_AS_DIGITS "bits_as_digits": Stops,
        "A number takes the bits `0101` of a Postgres column as 101.",
        rust: "Read them into a `String`, and call `from_str_radix`.";
    ARRAY_BOUNDS "array_bounds": Stops,
        "An array of Postgres begins at another index than 1, which its list does not keep.",
        both: "Read the column as a text.";

    UNTYPED_NONE "untyped_none": Stops,
        "`PostgresSink` writes a `None` as one column, although it may stand for a tuple or for named fields.",
        both: "Name the columns of unnamed values in `columns`, and those of fields that may be missing in `optional_columns`.";
    SHIFTED_COLUMN "shifted_column": Stops,
        "A Postgres table was altered while its sink was away, so a value without a name, or the key of a mirror, fills another column.",
        both: "Name the columns of unnamed values in `columns`, and a mirror's key in `upsert`.";
    DROPPED_OFFSET "dropped_offset": Stops,
        "A Postgres column without a zone drops the offset of a time.",
        both: "Make it a `timestamptz` or `timetz`, or convert the values to UTC.";
    ASSUMED_ZONE "assumed_zone": Stops,
        "A Postgres column with a zone gives a time without one the zone of the server.",
        both: "Give the values a zone, or make the column a `timestamp` or a `time`.";
    DAY_OR_MONTH "day_or_month": Stops,
        "Postgres guesses the month of a date such as `03/04/2026`.",
        both: "Parse the dates, or write them as `2026-12-31`.";
    NUMBER_AS_TIME "number_as_time": Stops,
        "Postgres reads the number 1230 as 12:30.",
        both: "Convert the number to a time.";
    CUT_CHAR "cut_char": Stops,
        "A Postgres `\"char\"` keeps only the first byte of a value.",
        both: "Make the column a `text`.";
    RANGE_BOUNDS "range_bounds": Stops,
        "A Postgres range includes both ends of a pair.",
        both: "Write a text such as `[1,5)`.";
    BYTEA_ESCAPES "bytea_escapes": Stops,
        "A `bytea` reads the backslashes of a text as escapes.",
        both: "Convert the text to bytes.";
    BYTES_AS_TEXT "bytes_as_text": Stops,
        "A column of Postgres that is no `bytea` gets bytes as hexadecimal digits.",
        both: "Decode the bytes, or make the column a `bytea`.";
    TEXT_AS_DOCUMENT "text_as_document": Stops,
        "A JSON column of Postgres parses the text of an untagged enum or a newtype, because it looks like a list or an object.",
        rust: "Write JSON text as a `String`, and other values as a `serde_json::Value`.";
    LIST_AS_DIMENSION "list_as_dimension": Stops,
        "A list within a `jsonb[]` becomes another dimension of the array, and no document.",
        both: "Write each element as JSON text, or make the column a `jsonb`.";
    LIST_AS_BYTEA "list_as_bytea": Stops,
        "A `bytea` stores a list of anything but bytes as JSON text.",
        both: "Make the column an array or a `jsonb`.";

    SECONDS_AS_TIMESTAMP "seconds_as_timestamp": Stops,
        "A timestamp of Parquet, Delta, Iceberg or Avro gets numbers that are times in 1970, as if they had a larger unit.",
        both: "Convert them to milliseconds, or to the unit of the field in Avro.";
    ENDLESS_SNAPSHOTS "endless_snapshots": SafeDefault("expires them"),
        "An Iceberg table has snapshots that are older than five days, and no retention, so its metadata grows with each commit.",
        both: "Set the table's property `history.expire.max-snapshot-age-ms`.";
    DROPPED_COLUMN "dropped_column": Stops,
        "`DeltaSink` or `IcebergSink` adds a column again that another program has dropped.",
        both: "Add the column yourself. To drop it, first run the program without its field.";
}
