//! The doubts of files, sockets and pushes.

doubts! {
    UNESCAPED_TEXT "unescaped_text": SafeDefault("escapes these separators"),
        "A record for a text file has a line break or a tab, so readers see several records or fields.",
        rust: "Call `escape()` on the sink, use `save_as_escaped_text_file`, or write JSON or CSV.",
        python: "Pass `escape=True`, or write JSON or CSV.";
    EXISTING_FILES "existing_files": SafeDefault("reads them"),
        "A file source skips the files that exist at its first start.",
        both: "Set `existing_files` before the first start.";
    HIDDEN_FILES "hidden_files": Stops,
        "A wildcard skips a name that begins with `_`.",
        both: "Rename the file, or begin the pattern with an underscore. If it is not input, begin its name with a dot.";
    LONE_CARRIAGE_RETURN "lone_carriage_return": SafeDefault("keeps the line whole, in a new `FileSource`"),
        "A lone CR splits a line in a file whose other lines end with LF.",
        rust: "With `Encoding::BINARY`, only LF ends a line of text.",
        python: "With `encoding=\"binary\"`, only LF ends a line of text.";
    FILE_INCIDENT "file_incident": Shown,
        "An input file is truncated, overwritten or deleted, so lines may be lost or doubled.",
        both: "Rotate files by renaming them.";
    REWRITTEN_FILE "rewritten_file": Stops,
        "The correction of a file has also changed lines that were committed, so it is read from its beginning.",
        both: "Restore these lines byte for byte, or move the file away and put only its other lines into one with a new name.";
    FILES_BY_NAME "files_by_name": Shown,
        "A cluster of the second release divides files by name, so a renamed file can count twice.",
        both: "Do not rename files, or move the read ones away and give the source a new name.";
    LITERAL_PATH "literal_path": RefusesStart,
        "A path that begins like `~`, `$HOME` or a URL is a local directory of that very name.",
        both: "Begin the path with `./`, or move the data and correct it.";
    UNCHECKED_FIELDS "unchecked_fields": Stops,
        "`object_file` has too many different fields to check that none is lost.",
        rust: "Read the values as the saved type, and convert them with `map`.";
    UNPARSED_COLUMN "unparsed_column": RefusesStart,
        "SQL reads a CSV column of ambiguous numbers or dates as text.",
        rust: "Set the decimal mark or the date order with `csv_with`.";
    ZONELESS_COLUMN "zoneless_column": SafeDefault("gives it the zone UTC"),
        "SQL reads a column of CSV whose times have offsets as timestamps without a zone, which `at time zone` takes for local ones.",
        both: "Cast the column to `timestamptz` first.";
    FLOAT_COLUMN "float_column": SafeDefault("reads decimals"),
        "SQL reads a column of CSV or JSON with numbers such as 2.50 as floats, so money can be rounded wrongly.",
        rust: "Call `decimals` on the tables, or give the types with `csv_as` or `json_as`.";
    DOUBTFUL_HEADER "doubtful_header": Stops,
        "The header of a CSV file is a guess: lines above it are left out, or it looks like a record.",
        rust: "Set `header_line`. For a file without a header, set `columns` or `header(false)`.",
        python: "Set `header_line`. For a file without a header, set `columns` or `header=False`.";
    REPEATED_HEADER "repeated_header": Shown,
        "A row of CSV equals the header, as in files that were joined, and is left out.",
        both: "Add the files one by one.";
    TOTAL_ROW "total_row": FailsRecord,
        "A row of CSV begins with a word such as `Total`, and counts as a record.",
        both: "Delete such rows. If they are records, or a `filter` leaves them out, allow the doubt.";
    UNFILLED_FIELD "unfilled_field": Stops,
        "A field keeps its default, while a column of the CSV file fills no field.",
        both: "Give the field the name of its column, or rename the columns with `columns` and `header_line`.";
    MISSING_COLUMN "missing_column": Stops,
        "The header of a CSV file lacks the column of a field without a default, so all its rows are malformed.",
        both: "Correct the header or the field, or rename the columns with `columns` and `header_line`.";
    GUESSED_DECIMAL_MARK "guessed_decimal_mark": Stops,
        "A number such as 1.250 between tabs or bars is read as a fraction, but may be in the thousands.",
        both: "Set `decimal_mark`.";
    UNDERSCORED_NUMBER "underscored_number": SafeDefault("takes the row for malformed"),
        "A decimal ignores the underscores of a cell such as `1_0`.",
        both: "Read the column as text, and convert it in a `map`.";
    QUOTED_ROWS "quoted_rows": FailsRecord,
        "Quotes make one row of several lines of CSV, although each has as many cells as the header.",
        both: "Set `quotes`: to none if they are part of the text, and otherwise to doubled.";
    INNER_FORMULA "inner_formula": SafeDefault("puts an apostrophe before it"),
        "A part of a text in a CSV sink is a formula for a spreadsheet that splits at another separator.",
        both: "Set the edition, or `exact` on the sink if no spreadsheet opens its files.";
    MALFORMED_LINES "malformed_lines": FailsRecord,
        "A socket skips lines that are too long, or cannot be decoded.",
        both: "Choose `skip_malformed` or `split_malformed`.";
    OLD_PUSH_NUMBER "old_push_number": FailsRecord,
        "`push_once` drops a number that is too old to tell whether it is a repetition.",
        both: "Number the pushes without gaps, or give them ids.";
}
