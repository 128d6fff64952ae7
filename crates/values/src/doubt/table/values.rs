//! The doubts about values on their way to and from other systems.

doubts! {
    SKIPPED_FIELD "skipped_field": SafeDefault("resets the column to its default"),
        "An upsert into Postgres keeps the old value of a column whose field `skip_serializing_if` leaves out.",
        rust: "Name the column in `optional_columns`, or do not skip the field.";
    GUESSED_FIELD "guessed_field": Stops,
        "A column gets the value of a skipped field by trying which usual value the type skips, or else null.",
        rust: "Remove the field's `skip_serializing_if`, or make it an `Option`.";
    OMITTED_COLUMN "omitted_column": Stops,
        "An upsert into Postgres keeps the old value of a column that other records have filled, as with variants, flattened fields and dicts.",
        both: "Name the column in `optional_columns`, which resets it. If the records are patches, allow the doubt.";
    DROPPED_VARIANT "dropped_variant": Stops,
        "A `schema` of Parquet, Delta or Iceberg takes the content of a variant without its name.",
        rust: "Make the field `FieldType::Json`, or give the enum a `tag`.";
    FIELD_WITHOUT_COLUMN "field_without_column": Stops,
        "A field keeps its default, because the Postgres table has no such column.",
        both: "Rename or remove the field. Unquoted names are lowercase, and generated columns are not captured.";
    ROUNDED_INTEGER "rounded_integer": Stops,
        "A float rounds a large integer, in a column of Postgres or in a field that is read from another format than JSON.",
        both: "Make the field or the column an integer or a decimal.";
    ROUNDED_JSON_NUMBER "rounded_json_number": Stops,
        "A number in a JSON column of Postgres has more digits than the `float` that it becomes.",
        python: "Annotate the number as `Decimal` or `float`, or the field as `str`.";
    NAN_AS_NULL "nan_as_null": FailsRecord,
        "A sink writes NaN or infinity as `null`, because JSON has neither.",
        both: "Replace such numbers before the sink.";
    CUT_DECIMAL "cut_decimal": Stops,
        "A decimal loses digits in a column of Parquet, Delta, Iceberg or Postgres, or in a field that reads it from Postgres or Avro.",
        both: "Round the values, or make the column or the field a decimal with more places.";
    CUT_TIME "cut_time": Stops,
        "A time or a duration loses its last digits: in SQL, in a column or a field of Avro with a coarser unit, or as a value of Python.",
        rust: "Round the values first. If their last digits do not matter, allow the doubt.",
        python: "Round the values before a sink, or annotate a field of JSON or CSV as `str`. If the last digits do not matter, allow the doubt.";
    DECIMAL_QUOTIENT "decimal_quotient": SafeDefault("divides as integers"),
        "SQL divides a `u64` as a decimal, because a constant or a signed number is involved.",
        rust: "Cast the `u64` to `bigint` or to `decimal`.";
    WRAPPED_JSON "wrapped_json": SafeDefault("reads the plain value"),
        "A `Struct`, `Value` or `ListValue` of Protobuf is read as its message, with fields such as `number_value`.",
        both: "Set the edition, and take the plain value.";
    BRANCH_BY_FIELDS "branch_by_fields": Stops,
        "A record is written as the branch of an Avro union that its fields fit, although that has another name.",
        both: "Give the type the name of its branch, or add that name to the branch's `aliases`.";
    DURATION_AS_NUMBER "duration_as_number": Stops,
        "A `timedelta` is written as its microseconds into a float, into a column of Postgres that is no `interval`, or into CSV from a class that would read seconds.",
        python: "Convert it, for example with `total_seconds()`.";
    TEXT_AS_JSON "text_as_json": Stops,
        "A `str` gets quotes, because its column of Parquet, Delta or Iceberg is JSON text, as that of a union is.",
        python: "Annotate the field as `str`, or parse JSON text with `json.loads`.";
    ENUM_BY_NAME "enum_by_name": SafeDefault("writes the value"),
        "A sink writes the name of a member, although its `Enum` has other texts as values, or is an `IntEnum`.",
        python: "Write `.value` or `.name`.";
    ENUM_IN_KEY "enum_in_key": Stops,
        "Such a member may be part of the key in a sink, so its value would miss the rows that have its name.",
        python: "Put `.value` or `.name` into the key.";
    ENUM_COLUMN "enum_column": RefusesStart,
        "The column of an `IntEnum` in Parquet, Delta or Iceberg gets the names of its members, and not their numbers.",
        python: "Give the column the type `int64` or `text` in `column_types`.";
}
