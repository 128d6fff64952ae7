//! The doubts about Python's values and annotations.

doubts! {
    LOST_ATTRIBUTE "lost_attribute": Stops,
        "An attribute that is no field and cannot be encoded, such as a lock, is left out of its object.",
        python: "Keep it outside the object, or pass the class to `millpond.register` with `encode` and `decode`.";
    LOST_SUBCLASS "lost_subclass": Stops,
        "An object of a subclass, such as a `Timestamp` of pandas, comes back as the plain type.",
        python: "Convert it yourself, or pass the class to `millpond.register` with `encode` and `decode`.";
    LOST_FACTORY "lost_factory": Stops,
        "A `defaultdict` comes back without its factory.",
        python: "Use a class or a function that captures nothing, whose result can be encoded.";
    NUMPY_TIME_AS_NUMBER "numpy_time_as_number": Stops,
        "A NumPy time in a unit that Python lacks becomes a number in a key, a column, an aggregation or a sink.",
        python: "Convert it to microseconds with `astype`.";
    INTEGERS_AS_FLOATS "integers_as_floats": Stops,
        "pandas gets a column of integers as floats, because one is `None`.",
        python: "Replace `None` first, or take a batch of Polars or Arrow.";
    COLUMN_AS_DURATION "column_as_duration": Stops,
        "An integer column of Postgres counts as the microseconds of a `timedelta`, or pydantic gives a length to the months of an interval.",
        python: "Annotate the field as `int` or `str`, and convert it.";
    AMBIGUOUS_JSON_COLUMN "ambiguous_json_column": Stops,
        "A string or `null` in a JSON column of Postgres looks like JSON text or `NULL` afterwards.",
        python: "Annotate the field as `str` to keep its JSON text.";
    SKIPPED_EMPTY_BATCHES "skipped_empty_batches": Stops,
        "A `transform` has output for empty batches, but may skip those that were missed.",
        python: "Pass `every_batch=True`.";
    NEEDS_OWN_JSON "needs_own_json": Stops,
        "A class of pydantic or msgspec cannot read the JSON that a sink writes for it.",
        python: "Pass `own_json=True` to the sink. For a column of Postgres or a cell of CSV, write the JSON that the class makes.";
    IGNORED_SERIALIZER "ignored_serializer": Stops,
        "A row or a record of a schema gets the fields of a class, without its tag of msgspec or its serializers of pydantic.",
        python: "Write what `msgspec.to_builtins` or `model_dump` returns.";
    VANISHED_KEY_CLASS "vanished_key_class": RefusesStart,
        "Stored keys have a class or a member of an `Enum` that the program does not know, so records may not find their states.",
        python: "Keep the name, the module and the members of the class, and import it before the start.";
    CHANGED_KEY_TYPE "changed_key_type": Stops,
        "After a start, the keys of an operator have another type than its stored ones, so they do not find their states.",
        python: "Convert the keys to their former type, or give the operator a new name.";
    UNLIKE_KEYS "unlike_keys": Stops,
        "The first keys on the two sides of a join have no type in common, as with `7` and `\"7\"`, so no record finds a partner.",
        python: "Convert the keys of one side, and give new names to the windows and tables that hold its former keys, and to the source of such a table. If a side has keys of several types, allow the doubt.";
    UNDECODED_STATE "undecoded_state": Stops,
        "A migration gets the plain value of an object whose decoding raises an exception.",
        python: "Keep the old members of an `Enum`, and let `decode` take old values.";
    CHANGED_READING "changed_reading": RefusesStart,
        "The default of a field or the value of an `Enum`'s member has changed, so a row of a table can leave a view with another value than it came with.",
        python: "Give the view a new name. If no stored row lacks the field or has the member, allow the doubt.";
}
