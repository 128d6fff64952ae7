"""Sinks for Parquet files, Delta tables and Iceberg tables.

`row_type` gives the columns: a class with annotations, or a dict such as `{"word": str, "total": int}`. Objects and dicts fill them by
name, and tuples by position. Classes, lists and dicts can nest. A value of any other type is JSON text.

`column_types` replaces the type of a column, or of a field such as `lines.price`: `int32`, `float32`, `text`, `json`,
`timestamp`, `local_timestamp`, `date`, `time`, `uuid` or `decimal(12, 2)`. In an existing table, `text` fits the last six too. By
default a `datetime` needs a zone, and a `Decimal` has 20 digits before the point and 18 after it, or those of its field in pydantic.
An `int` for a timestamp counts milliseconds, and a `timedelta` is stored as microseconds. An `IntEnum` gets its numbers, or
its names in a column of text. A decimal is rounded to the scale of its column.
"""

import os
from collections.abc import Mapping, Sequence
from typing import Any, Literal, TypedDict, Unpack

from millpond._columns import SinkColumns
from millpond._types import Duration, milliseconds
from millpond.connectors import Path, Settings, Sink, as_list, as_texts, one_of, positive

RowType = type | Mapping[str, object]


def _url(path: Path) -> str:
    """A `pathlib.Path` turns `s3://` into `s3:/`, which must be refused, and not become a local directory."""
    return text if ":/" in (text := os.fspath(path)) else f"file://{text}"


def _of_columns(row_type: RowType | None, column_types: Mapping[str, str] | None) -> dict[str, Any]:
    if row_type is None:
        if column_types:
            raise TypeError("column_types needs a row_type")
        return {"format": "columns", "fields": None}
    columns = SinkColumns(row_type, column_types or {})
    timestamps = [name for name, kind, *_ in columns.converted if kind == "timestamp" and name not in (column_types or ())]
    check = columns.with_decimals if columns.decimals or columns.numbered else None
    found = {"fields": columns.fields, "column_types": columns.converted, "enums": columns.enums}
    return {"format": "columns", "check": check, "timestamps": [name for name in timestamps if "." not in name], **found}


class ParquetSink(Sink):
    """Parquet files in a directory, or at a URL such as `s3://bucket/prefix`. `help(millpond.lake)` explains the columns.

    The output of `object_interval` becomes one file, unless it reaches `object_limit_bytes` earlier. The default is a minute.
    """

    def __init__(
        self,
        path: Path,
        row_type: RowType,
        *,
        column_types: Mapping[str, str] | None = None,
        object_interval: Duration | None = None,
        object_limit_bytes: int | None = None,
        settings: Settings | None = None,
    ) -> None:
        self._arguments = _of_columns(row_type, column_types) | {
            "kind": "parquet",
            "path": _url(path),
            "object_interval": milliseconds(object_interval, "object_interval"),
            "object_limit_bytes": positive("object_limit_bytes", object_limit_bytes),
            "settings": as_texts(settings),
        }


class TableOptions(TypedDict, total=False):
    """The options of `DeltaSink` and `IcebergSink`.

    `partition_by` and `properties` are those of a new table. Rows are committed to the table after `commit_interval` (a minute) or at
    `commit_limit_bytes` (128 MiB). `settings` are those of the object store. `help(millpond.lake)` explains `column_types`.

    With `upsert`, a row replaces the one that has the same values in these columns. Each commit then rewrites the files with its keys,
    or marks their rows in a Delta table with the property `delta.enableDeletionVectors`.
    """

    upsert: str | Sequence[str] | None
    column_types: Mapping[str, str] | None
    partition_by: str | Sequence[str] | None
    properties: Settings | None
    commit_interval: Duration | None
    commit_limit_bytes: int | None
    settings: Settings | None


def _of_table(row_type: RowType | None, given: TableOptions) -> dict[str, Any]:
    if unknown := given.keys() - TableOptions.__annotations__.keys():
        raise TypeError(f"the sink got an unexpected keyword argument {min(unknown)!r}")
    return _of_columns(row_type, given.get("column_types")) | {
        "upsert": as_list(given.get("upsert")),
        "partition_by": as_list(given.get("partition_by")),
        "properties": as_texts(given.get("properties")),
        "commit_interval": milliseconds(given.get("commit_interval"), "commit_interval"),
        "commit_limit_bytes": positive("commit_limit_bytes", given.get("commit_limit_bytes")),
        "settings": as_texts(given.get("settings")),
    }


class DeltaSink(Sink):
    """Appends to a Delta table in a directory or at a URL. The start creates the table, or adds the columns that it lacks.

    Small files are joined when there are `compaction_files` of them. `TableOptions` has further options. For `Tables.mirror`, pass
    the folder of all tables, and no `row_type`.
    """

    def __init__(
        self, path: Path, row_type: RowType | None = None, *, compaction_files: int | None = None, **options: Unpack[TableOptions]
    ) -> None:
        self._arguments = _of_table(row_type, options) | {
            "kind": "delta",
            "path": _url(path),
            "compaction_files": compaction_files,
        }


class IcebergSink(Sink):
    """Appends to a `table` such as `shop.orders` in the REST catalog at a URL. It creates the table, or adds the columns that it lacks.

    `oauth` is the URL for tokens, a client id, its secret and a scope. `partition_by` also takes transforms, such as `day(at)` or
    `bucket(16, id)`. `aws_signing_name` signs the requests to a catalog of AWS. `TableOptions` has further options. For
    `Tables.mirror`, pass a namespace, and no `row_type`.
    """

    def __init__(
        self,
        catalog: str,
        table: str,
        row_type: RowType | None = None,
        *,
        warehouse: str | None = None,
        root_certificate: Path | None = None,
        headers: Mapping[str, str] | None = None,
        oauth: tuple[str, str, str, str] | None = None,
        aws_signing_name: Literal["glue", "s3tables"] | None = None,
        **options: Unpack[TableOptions],
    ) -> None:
        self._arguments = _of_table(row_type, options) | {
            "kind": "iceberg",
            "catalog": catalog,
            "table": table,
            "warehouse": warehouse,
            "root_certificate": root_certificate and os.fspath(root_certificate),
            "headers": as_texts(headers),
            "oauth": oauth,
            "aws_signing_name": one_of("aws_signing_name", aws_signing_name, "glue", "s3tables", None),
        }
