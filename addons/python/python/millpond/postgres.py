"""The changes of tables in PostgreSQL."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, Unpack

from millpond._postgres import Rows
from millpond._types import Duration, describe, milliseconds
from millpond.connectors import Intake, Path, Source, as_list, of_intake, one_of, positive
from millpond.legacy.releases import Flags

OfRow = Literal["copied", "insert", "update", "delete", "partial_insert", "partial_update"]
OfTable = Literal["truncate", "schema_changed", "copy_started", "copy_finished"]
_PARTIAL: dict[str, OfRow] = {"copied": "partial_insert", "insert": "partial_insert", "update": "partial_update"}


@dataclass(frozen=True)
class Change[R]:
    """A record of a `PostgresSource`. An update of the primary key is a delete and an insert.

    Postgres omits large values that have not changed, unless the table has `REPLICA IDENTITY FULL`. If the row needs one, the change is
    partial: it has `columns` and the names of the `omitted` ones instead. `DStream.as_table` keeps their previous values.
    """

    kind: OfRow | OfTable
    key: Any = None
    """The primary key. Several columns are a tuple."""
    row: R | None = None
    """The new row, for `copied`, `insert` and `update`."""
    table: str = ""
    lsn: int = 0
    """The position of the commit in Postgres's log. All changes of a transaction have the same."""
    time_ms: int = 0
    generation: int = 0
    """Rises with each truncate and each copy. Their end removes the rows of lower generations."""
    detail: str | None = None
    """The new columns for `schema_changed`. For `copy_started`, which changes were lost."""
    columns: dict[str, Any] | None = None
    omitted: tuple[str, ...] = ()


class PostgresSource(Source):
    """The rows of one table, a list of `tables` or a `schema`, and then each `Change`, exactly once and in commit order.

    The type in `source()` is that of the rows: a class whose fields are named after columns, or `dict`. For several tables, pass a dict
    with the type of each. A field of type `str` takes the text of any column. A `schema` has all its tables but `skip_tables`, also
    later ones. `StreamingContext.tables` mirrors them.

    The server needs `wal_level = logical`, and keeps its log for the `slot` while the application is down. `skip_columns` are never
    stored; with a list of tables, write `TABLE.COLUMN`. If changes are gone, `on_data_loss="skip"` copies the tables again, and with
    `follow_rewrites` so does an `ALTER TABLE` that changes rows without logging them. The copy reads `copy_range_rows` at a time.
    `Intake` has further options.
    """

    def __init__(
        self,
        connection: str,
        tables: str | Sequence[str] | None = None,
        *,
        schema: str | None = None,
        skip_tables: Sequence[str] | None = None,
        slot: str | None = None,
        publication: str | None = None,
        skip_columns: Sequence[str] | None = None,
        on_data_loss: Literal["stop", "skip"] = "stop",
        follow_rewrites: bool = True,
        copy_range_rows: int | None = None,
        statement_timeout: Duration | None = None,
        root_certificate: Path | None = None,
        **intake: Unpack[Intake],
    ) -> None:
        if (tables is None) == (schema is None):
            raise TypeError("PostgresSource needs either tables or schema=")
        self._arguments = of_intake(intake) | {
            "kind": "postgres",
            "format": "changes",
            "connection": connection,
            "table": tables if isinstance(tables, str) else None,
            "tables": as_list(tables) or [],
            "schema": schema,
            "skip_tables": as_list(skip_tables),
            "slot": slot,
            "publication": publication,
            "skip_columns": as_list(skip_columns),
            "on_data_loss": one_of("on_data_loss", on_data_loss, "stop", "skip"),
            "follow_rewrites": follow_rewrites,
            "copy_range_rows": positive("copy_range_rows", copy_range_rows),
            "statement_timeout": milliseconds(statement_timeout, "statement_timeout"),
            "root_certificate": root_certificate and os.fspath(root_certificate),
        }


class Parser:
    """The function that makes the changes of a source."""

    def __init__(self, source: dict[str, Any], annotation: Any, flags: Flags) -> None:
        tables = source["tables"]
        default = dict if annotation is str or isinstance(annotation, Mapping) else annotation
        types = annotation if isinstance(annotation, Mapping) else dict.fromkeys(tables, default)
        if tables and set(types) != set(tables):
            raise ValueError(f"the source reads the tables {tables}, but it has types for {list(types)}")
        self._described = ", ".join(describe(types[table]) for table in sorted(types))
        self._types = types
        self._rows = {table: Rows(one, flags) for table, one in types.items()}
        self._others = Rows(dict if tables else default, flags)
        self.warnings = [warning for rows in (*self._rows.values(), self._others) for warning in rows.warnings]

    def arguments(self) -> dict[str, Any]:
        fields = [(table, rows.fields()) for table, rows in self._rows.items()]
        return {"row_types": self._described, "table_types": self._types, "table_fields": fields}

    def parse(self, record: Any) -> Change[Any]:
        if isinstance(record, Change):  # A test has fed it.
            return record
        kind, key, cells, omitted, table, *details = record
        # The log can have changes of a table that the program no longer lists.
        rows = self._rows.get(table, self._others)
        if omitted := tuple(filter(rows.takes, omitted)):
            kind, details = _PARTIAL[kind], [*details, rows.columns(cells), omitted]
        return Change(kind, rows.key(key), rows.row(cells) if kind in _PARTIAL else None, table, *details)


def edits_of(table: str | None, change: Change[Any]) -> list[tuple[str, int, Any, Any, int]]:
    """Returns the effect of a change on a table, for the native module."""
    if not isinstance(change, Change):
        raise TypeError("as_table needs the changes of a PostgresSource. For pairs, use to_table")
    if table not in (None, change.table) or change.kind in ("schema_changed", "copy_started"):
        return []
    row = (change.columns, change.omitted) if change.omitted else change.row
    return [(change.kind, change.generation, change.key, row, change.time_ms)]
