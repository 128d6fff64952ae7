"""Sources and sinks for files, object stores, sockets and Postgres. Those for Kafka are in `millpond.kafka`."""

from __future__ import annotations

import copy
import os
import re
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal, Self, TypedDict

from millpond._types import Duration, milliseconds

if TYPE_CHECKING:
    from typing import Unpack

    from millpond.kafka import KafkaTopic

Path = str | os.PathLike[str]
Settings = Mapping[str, str | int | float | bool]
Format = Literal["text", "json"]


class Source:
    """Where records come from. It connects when the application starts."""

    _arguments: dict[str, Any]


class Sink:
    """Where results go. It commits the output of each batch together with its position."""

    _arguments: dict[str, Any]

    def trailing(self, *, limit_bytes: int = 1 << 30) -> Self:
        """Returns this sink as one that commits behind the pipeline, so that batches, answers and starts do not wait for it.

        Its output arrives exactly once and in order. While `limit_bytes` of it wait, all sources are held back.
        """
        sink = copy.copy(self)
        sink._arguments = self._arguments | {"trailing_limit_bytes": positive("limit_bytes", limit_bytes)}
        return sink


def as_texts(settings: Settings | None) -> dict[str, str]:
    return {key: str(value).lower() if isinstance(value, bool) else str(value) for key, value in (settings or {}).items()}


def as_list(names: str | Sequence[str] | None) -> list[str] | None:
    return [names] if isinstance(names, str) else None if names is None else list(names)


def checked_format(format: Format) -> Format:
    if format not in ("text", "json"):
        raise ValueError(f"format must be 'text' or 'json', but it is {format!r}")
    return format


class FileSource(Source):
    """The lines, JSON values or CSV rows of the files that appear or grow in a directory. They may be compressed with gzip or zstd.

    `path` is a file, a directory, a pattern with `*`, `?` or `[a-z]`, or a URL such as `s3://bucket/prefix`, `gs://...` or `az://...`. An
    object store takes its credentials from the environment, or from `settings`. Subdirectories named `key=value` are read too. With
    `existing_files=False`, the first start skips the files that are there.

    With `future_files`, a file whose modification time is ahead does not wait. `filter` gets the path of each file, and
    returns whether to read it. A last line without a line end is read once its file has not changed for `quiet_time`, by default 10
    seconds. With `on_lost_file="skip"`, a file that is gone when a batch needs it again is reported instead of stopping the application.

    `encoding` is that of files without a byte order mark, by default UTF-8. With `skip_malformed`, lines that are no text or no JSON,
    and rows that do not fit their type, are counted and dropped; otherwise they are errors.
    With `fixed_length`, a record is that many bytes.

    With `format="parquet"`, columns and folders such as `day=2026-05-06` fill the fields of their names, or a `dict`.

    With `format="csv"`, columns fill the fields of their names, in any order and case. The `separator` and the `header_line` are
    recognized unless you set them. `columns` names the columns of files without a header. `decimal_mark` and `date_order` say how to
    read `1,250` and `03/04/2026`, and `date_format` has patterns of `strftime`. The texts in `missing_values` count as empty cells, as do
    the last cells that `short_rows` lack. With `header=False`, cells fill the fields in their order. `quotes` says how a text has a
    quote. `python -m millpond peek FILE` prints the settings for a file. The book's page of settings explains the limits.
    """

    def __init__(
        self,
        path: Path,
        *,
        existing_files: bool = True,
        skip_malformed: bool = False,
        settings: Settings | None = None,
        encoding: str | None = None,
        format: Literal["csv", "parquet"] | None = None,
        separator: str | None = None,
        header_line: int | None = None,
        columns: Sequence[str] | None = None,
        decimal_mark: Literal["point", "comma"] | None = None,
        date_order: Literal["day_first", "month_first"] | None = None,
        date_format: str | Sequence[str] | None = None,
        missing_values: str | Sequence[str] | None = None,
        short_rows: bool = False,
        header: bool = True,
        quotes: Literal["doubled", "backslash", "none"] | None = None,
        filter: Callable[[str], object] | None = None,
        future_files: bool = False,
        quiet_time: Duration | None = None,
        on_lost_file: Literal["stop", "skip"] = "stop",
        remember_window: Duration | None = None,
        remembered_files_limit: int | None = None,
        batch_limit_bytes: int | None = None,
        partition_bytes: int | None = None,
        line_limit_bytes: int | None = None,
        log_content_bytes: int | None = None,
        fixed_length: int | None = None,
    ) -> None:
        if separator is not None and (len(separator) != 1 or not separator.isascii() or separator in '"\r\n'):
            raise ValueError(f"separator must be one ASCII character other than a quote or a line end, but it is {separator!r}")
        if filter is not None and not callable(filter):
            raise TypeError(f"filter must be a function of a path, but it is {filter!r}")
        of_csv = {
            "separator": separator,
            "header_line": positive("header_line", header_line),
            "columns": as_list(columns),
            "decimal_mark": one_of("decimal_mark", decimal_mark, "point", "comma", None),
            "date_order": one_of("date_order", date_order, "day_first", "month_first", None),
            "date_format": as_list(date_format),
            "missing_values": as_list(missing_values),
            "short_rows": short_rows or None,
            "header": None if header else False,
            "quotes": one_of("quotes", quotes, "doubled", "backslash", "none", None),
        }
        for pattern in as_list(date_format) or ():
            if "%" not in pattern or "%" in re.sub(r"%([aAbBhDFpPRTrzZ%f]|-?[dejHIklmMSsyY]|[:#]z|\.[369]?f)", "", pattern):
                raise ValueError(f"date_format must be a pattern of strftime, such as '%d.%m.%y', but it is {pattern!r}")
        if type(header) is not bool:
            raise TypeError(f"header must be True or False, but it is {header!r}. The number of its line is header_line")
        if format and fixed_length:
            raise ValueError(f"fixed_length does not apply to format={format!r}")
        if format != "csv" and (given := [name for name, value in of_csv.items() if value is not None]):
            raise ValueError(f"{given[0]} is a setting of CSV. Pass format='csv' too")
        self._arguments = {
            "kind": "files",
            "path": os.fspath(path),
            "existing_files": existing_files,
            "skip_malformed": skip_malformed,
            "settings": as_texts(settings),
            "encoding": encoding,
            "format": one_of("format", format, "csv", "parquet", None),
            **of_csv,
            "filter": None if filter is None else lambda path: bool(filter(path)),
            "future_files": future_files,
            "quiet_time": milliseconds(quiet_time, "quiet_time"),
            "skip_lost_files": one_of("on_lost_file", on_lost_file, "stop", "skip") == "skip",
            "remember_window": milliseconds(remember_window, "remember_window"),
            "remembered_files_limit": positive("remembered_files_limit", remembered_files_limit),
            "batch_limit_bytes": positive("batch_limit_bytes", batch_limit_bytes),
            "partition_bytes": positive("partition_bytes", partition_bytes),
            "line_limit_bytes": positive("line_limit_bytes", line_limit_bytes),
            "log_content_bytes": log_content_bytes,
            "fixed_length": positive("fixed_length", fixed_length),
        }


class FileTable:
    """A file or a directory as a table of `DStream.sql`. It is read at each start, and kept in memory.

    All rows determine the types of the columns, and numbers such as 2.50 are decimals. "parquet" also reads a Delta table. `csv` are
    the settings of a `FileSource` from `separator` to `quotes`.
    """

    _OF_CSV = "separator header_line columns decimal_mark date_order date_format missing_values short_rows header quotes".split()

    def __init__(self, path: Path, format: Literal["csv", "json", "parquet"], **csv: Any) -> None:
        one_of("format", format, "csv", "json", "parquet")
        if unknown := [name for name in csv if format != "csv" or name not in self._OF_CSV]:
            raise TypeError(f"a FileTable of {format} has no setting {unknown[0]}. Those of csv are {', '.join(self._OF_CSV)}")
        self._arguments = FileSource(path, format="csv", **csv)._arguments | {"format": format}


def one_of(name: str, value: str | None, *choices: str | None) -> str | None:
    if value not in choices:
        raise ValueError(f"{name} must be {' or '.join(map(repr, choices))}, but it is {value!r}")
    return value


def positive(name: str, value: int | None) -> int | None:
    if value is not None and (not isinstance(value, int) or value < 1):
        raise ValueError(f"{name} must be an int of at least 1, but it is {value!r}")
    return value


class _IntakeLimits(TypedDict, total=False):
    max_rate: int | None
    restart_delay: Duration | None
    stop_limit: Duration | None
    block_interval: Duration | None
    block_limit_bytes: int | None
    blocks_waiting_limit: int | None
    group_limit_bytes: int | None


class Intake(_IntakeLimits, total=False):
    """The options of all sources that write what they receive to the application's log.

    In a cluster, records go `through` a Kafka topic instead. With `skip_malformed`, those that cannot be read as the record type are
    counted and dropped. `max_rate` is in records per second. A receiver that has failed starts again after `restart_delay` (2 s), and a
    stop waits for it up to `stop_limit`. The book's page of settings explains the limits of blocks and groups.
    """

    through: KafkaTopic | None
    skip_malformed: bool


def of_intake(given: Mapping[str, Any]) -> dict[str, Any]:
    if unknown := given.keys() - Intake.__annotations__.keys():
        raise TypeError(f"the source got an unexpected keyword argument {min(unknown)!r}")
    durations = ("restart_delay", "stop_limit", "block_interval")
    counts = ("max_rate", "block_limit_bytes", "blocks_waiting_limit", "group_limit_bytes")
    return {
        "through": given.get("through") and given["through"]._arguments,
        "skip_malformed": given.get("skip_malformed", False),
        **{name: milliseconds(given.get(name), name) for name in durations},
        **{name: positive(name, given.get(name)) for name in counts},
    }


class SocketSource(Source):
    """The lines that a TCP server at `host:port` sends. They count once they are in the application's log.

    An attempt to connect ends after `connect_limit`. `Intake` has further options.
    """

    def __init__(
        self,
        address: str,
        *,
        skip_malformed: bool = False,
        through: KafkaTopic | None = None,
        line_limit_bytes: int | None = None,
        connect_limit: Duration | None = None,
        **intake: Unpack[_IntakeLimits],
    ) -> None:
        self._arguments = of_intake({**intake, "skip_malformed": skip_malformed, "through": through}) | {
            "kind": "socket",
            "address": address,
            "line_limit_bytes": positive("line_limit_bytes", line_limit_bytes),
            "connect_limit": milliseconds(connect_limit, "connect_limit"),
        }


class FileSink(Sink):
    """Files of text, JSON or CSV. In the format `text`, a tab separates a key from its value.

    In a local directory, each batch with output becomes a directory `batch-TIME`, which appears all at once. At a URL such as
    `s3://bucket/prefix`, the output of `object_interval` becomes one object; the default is a minute. A local file ends at
    about `part_limit_bytes`, and an object at about `object_limit_bytes`. With `roll_interval` or `roll_limit_bytes`, a local
    directory collects batches until it has that age or size, or until the application stops.

    With `own_json`, classes of pydantic and msgspec write their own JSON. The format `text` writes line breaks, and the tabs in a
    pair, as a Python literal does. With `escape`, it does so for all tabs and backslashes too, and with `exact` for nothing.

    The format `csv` has a header, and a column for each field, key of a dict or part of a tuple. `columns` sets the header. A text that
    a spreadsheet would run as a formula gets an apostrophe in front, unless you pass `exact`.
    """

    def __init__(
        self,
        path: Path,
        *,
        format: Literal["text", "json", "csv"] = "text",
        object_interval: Duration | None = None,
        settings: Settings | None = None,
        own_json: bool = False,
        escape: bool = False,
        separator: str = ",",
        columns: Sequence[str] | None = None,
        exact: bool = False,
        part_limit_bytes: int | None = None,
        object_limit_bytes: int | None = None,
        roll_interval: Duration | None = None,
        roll_limit_bytes: int | None = None,
    ) -> None:
        if format not in ("text", "json", "csv"):
            raise ValueError(f"format must be 'text', 'json' or 'csv', but it is {format!r}")
        if format != "csv" and (separator != "," or columns):
            raise ValueError("separator and columns need format='csv'")
        if exact and (escape or format == "json"):
            raise ValueError("exact goes with neither escape nor format='json'")
        if format == "csv" and (own_json or escape):
            raise ValueError("own_json and escape do not apply to format='csv'")
        if "://" in os.fspath(path) and (roll_interval, roll_limit_bytes) != (None, None):
            raise ValueError("only a local directory rolls. For a URL, pass object_interval or object_limit_bytes")
        if len(separator) != 1 or not separator.isascii():
            raise ValueError(f"separator must be one ASCII character, but it is {separator!r}")
        self._arguments = {
            "kind": "files",
            "path": os.fspath(path),
            "format": format,
            "separator": ord(separator),
            "columns": as_list(columns) or [],
            "exact": exact,
            "own_json": own_json,
            "escape": escape,
            "object_interval": milliseconds(object_interval, "object_interval"),
            "settings": as_texts(settings),
            "roll_interval": milliseconds(roll_interval, "roll_interval"),
            "roll_limit_bytes": positive("roll_limit_bytes", roll_limit_bytes),
            "part_limit_bytes": positive("part_limit_bytes", part_limit_bytes),
            "object_limit_bytes": positive("object_limit_bytes", object_limit_bytes),
        }


class PostgresSink(Sink):
    """One row of a table for each record.

    Fields of classes and keys of dicts are columns with the same names. The parts of a tuple fill the table's columns from the left, or
    those in `columns`. With `upsert`, a row replaces the one that has the same values in these columns. `root_certificate` is a PEM
    file for TLS, and `server_timeout` limits the wait for a server that is away. `statement_timeout` limits each statement.
    `cursor_table` names the table for the position.

    None in place of a tuple or an object is NULL in each of its columns. None does not show which these are, so name them: those of
    tuples in `columns`, and those of an object that may be missing in `optional_columns`.

    An upsert resets each column that the sink has ever filled and the record lacks. With `patches`, these columns keep their values.

    With `deletes`, and directly after `Table.updates`, an upsert deletes the row of a key that is paired with None.

    A `str` for a JSON column must contain JSON. With `json_values`, it becomes a JSON string instead, as a `PostgresSource` has read it.
    """

    def __init__(
        self,
        connection: str,
        table: str,
        *,
        upsert: str | Sequence[str] | None = None,
        columns: Sequence[str] | None = None,
        optional_columns: Sequence[str] | None = None,
        patches: bool = False,
        root_certificate: Path | None = None,
        server_timeout: Duration | None = None,
        statement_timeout: Duration | None = None,
        cursor_table: str | None = None,
        json_values: bool = False,
        deletes: bool = False,
    ) -> None:
        if deletes and upsert is None:
            raise ValueError("deletes=True needs the columns of the key. Name them in upsert=")
        self._arguments = {
            "kind": "postgres",
            "format": "rows",
            "connection": connection,
            "table": table,
            "upsert": as_list(upsert),
            "columns": as_list(columns),
            "optional_columns": as_list(optional_columns),
            "patches": patches,
            "root_certificate": root_certificate and os.fspath(root_certificate),
            "server_timeout": milliseconds(server_timeout, "server_timeout"),
            "statement_timeout": milliseconds(statement_timeout, "statement_timeout"),
            "cursor_table": cursor_table,
            "json_values": json_values,
            "deletes": deletes,
        }
