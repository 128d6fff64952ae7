//! The doubts of the parsers that make Python's records.

doubts! {
    UNCHECKED_ANNOTATION "unchecked_annotation": RefusesStart,
        "A source cannot obey an annotation, or cannot tell two classes of a union apart.",
        python: "Change the annotation.";
    CLASS_BEFORE_DICT "class_before_dict": FailsRecord,
        "A class in a union drops fields or digits that a `dict` after it would keep.",
        python: "Add them to the class, or put the dict first in the union.";
    NUMBER_AS_DURATION "number_as_duration": Stops,
        "A number for a `timedelta` counts as microseconds, which is what sinks write. From a schema, pydantic and msgspec count it as seconds.",
        python: "For another unit, annotate it as `int`.";
    ENUM_IN_OTHER_FORM "enum_in_other_form": Stops,
        "A member of an `Enum` is read from a number although sinks write its name, or from a name that is the value of another member.",
        python: "Derive the class from `IntEnum`, or give its members other names.";
    OWN_CONVERSION "own_conversion": Shown,
        "A class converts a field itself, and gets another value than Millpond would.",
        python: "Annotate the field as `Any`, or remove the conversion.";
    OLDER_PARSER "older_parser": Shown,
        "A directory of the second release ignores the annotations which that release ignored.",
        python: "If no key comes from them or from decimals, call `parse_like(\"0.1.1\")`.";
    CORRECTED_RECORD "corrected_record": Shown,
        "In a directory of the second release, a record keeps what that release lost, such as digits.",
        python: "A key made of that is a new one. Remove the old one from your sinks.";
    UNKNOWN_PARSER "unknown_parser": RefusesStart,
        "Two releases with different parsers have run a directory, or a savepoint does not show its release.",
        python: "Call `parse_like` with the release whose keys should continue.";
}
