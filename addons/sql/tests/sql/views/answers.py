"""Prints DuckDB's rows for each query and snapshot of a file that history.rs has written."""

import json
import sys
from datetime import datetime
from decimal import Decimal
from pathlib import Path

import duckdb

COLUMNS = "key bigint, a bigint, b int, c text, d decimal(12, 2), f double, ts timestamp, list bigint[]"


def cell(value: object) -> str:
    if isinstance(value, datetime):
        value = (value - datetime(1970, 1, 1)).total_seconds()
    if isinstance(value, (float, Decimal)):
        return format(Decimal(value or 0).normalize(), "f")
    return value if isinstance(value, str) else json.dumps(value)


inputs, delay_ms, queries, snapshots = json.loads(Path(sys.argv[1]).read_bytes())
database = duckdb.connect(config={"threads": 1})
answers: list[list[list[str]]] = [[] for _ in queries]
for snapshot in snapshots:
    for name, rows in zip(inputs, snapshot, strict=True):
        database.execute(f"create or replace table {name} ({COLUMNS})")
        if rows:
            columns = ", ".join(["key", *rows[0][1]])
            values = ", ".join(repr((key, *row.values())).replace("None", "null") for key, row in rows)
            database.execute(f"insert into {name} ({columns}) values {values}")
    database.execute(f"set variable watermark = (select max(ts) - to_milliseconds({delay_ms}) from e)")
    for query, answer in zip(queries, answers, strict=True):
        try:
            answer.append(sorted(" ".join(map(cell, row)) for row in database.execute(query).fetchall()))
        except duckdb.Error as error:
            answer.append([f"DuckDB fails: {error}"])
print(json.dumps(answers))
