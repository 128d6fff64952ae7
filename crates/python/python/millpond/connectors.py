"""Sources and sinks for files, object stores, sockets and Postgres. Those for Kafka are in `millpond.kafka`."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal

from millpond._types import Duration, milliseconds

if TYPE_CHECKING:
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


def as_texts(settings: Settings | None) -> dict[str, str]:
    return {key: str(value).lower() if isinstance(value, bool) else str(value) for key, value in (settings or {}).items()}


def as_list(names: str | Sequence[str] | None) -> list[str] | None:
    return [names] if isinstance(names, str) else None if names is None else list(names)


def checked_format(format: Format) -> Format:
    if format not in ("text", "json"):
        raise ValueError(f"format must be 'text' or 'json', but it is {format!r}")
    return format


class FileSource(Source):
    """The lines of the files that appear in a directory. Write a file elsewhere, and rename it into the directory.

    `path` is a directory, a pattern with `*`, or a URL such as `s3://bucket/prefix`, `gs://...` or `az://...`. An object store takes
    its credentials from the environment, or from `settings`. With `existing_files`, the first start also reads the files that are
    there. With `skip_malformed`, lines that are no UTF-8 or no JSON are counted and dropped; otherwise they are errors.
    """

    def __init__(
        self, path: Path, *, existing_files: bool = False, skip_malformed: bool = False, settings: Settings | None = None
    ) -> None:
        path = os.fspath(path)
        self._arguments = {
            "kind": "files",
            "path": path,
            "is_pattern": "*" in path,
            "existing_files": existing_files,
            "skip_malformed": skip_malformed,
            "settings": as_texts(settings),
        }


class SocketSource(Source):
    """The lines that a TCP server at `host:port` sends. They count once they are in the application's log.

    In a cluster they go `through` a Kafka topic instead.
    """

    def __init__(self, address: str, *, skip_malformed: bool = False, through: KafkaTopic | None = None) -> None:
        self._arguments = {
            "kind": "socket",
            "address": address,
            "skip_malformed": skip_malformed,
            "through": through and through._arguments,
        }


class FileSink(Sink):
    """Files of text, JSON or CSV. In the format `text`, a tab separates a key from its value.

    In a local directory, each batch with output becomes a directory `batch-TIME`, which appears all at once. At a URL such as
    `s3://bucket/prefix`, the output of `object_interval` becomes one object; the default is a minute.

    With `own_json`, classes of pydantic and msgspec write their own JSON. With `escape`, the format `text` writes line breaks, tabs and
    backslashes as a Python literal does. Otherwise a text with a line break becomes several lines, with a warning.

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
    ) -> None:
        if format not in ("text", "json", "csv"):
            raise ValueError(f"format must be 'text', 'json' or 'csv', but it is {format!r}")
        if format != "csv" and (separator != "," or columns or exact):
            raise ValueError("separator, columns and exact need format='csv'")
        if format == "csv" and (own_json or escape):
            raise ValueError("own_json and escape do not apply to format='csv'")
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
        }


class PostgresSink(Sink):
    """One row of a table for each record.

    Fields of classes and keys of dicts are columns with the same names. The parts of a tuple fill the table's columns from the left, or
    those in `columns`. With `upsert`, a row replaces the one that has the same values in these columns. `root_certificate` is a PEM
    file for TLS, and `server_timeout` limits the wait for a server that is away.

    None in place of a tuple or an object is NULL in each of its columns. None does not show which these are, so name them: those of
    tuples in `columns`, and those of an object that may be missing in `optional_columns`.
    """

    def __init__(
        self,
        connection: str,
        table: str,
        *,
        upsert: str | Sequence[str] | None = None,
        columns: Sequence[str] | None = None,
        optional_columns: Sequence[str] | None = None,
        root_certificate: Path | None = None,
        server_timeout: Duration | None = None,
    ) -> None:
        self._arguments = {
            "kind": "postgres",
            "format": "rows",
            "connection": connection,
            "table": table,
            "upsert": as_list(upsert),
            "columns": as_list(columns),
            "optional_columns": as_list(optional_columns),
            "root_certificate": root_certificate and os.fspath(root_certificate),
            "server_timeout": milliseconds(server_timeout, "server_timeout"),
        }
