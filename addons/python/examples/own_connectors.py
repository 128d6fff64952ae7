"""Counts the words that are added to one SQLite table into another one, exactly once."""

import sqlite3
from collections.abc import Iterator

import millpond as mp


def new_words(last_id: int | None) -> Iterator[tuple[list[str], int]]:
    found = sqlite3.connect("words.db").execute("SELECT id, word FROM words WHERE id > ? ORDER BY id", [last_id or 0])
    while rows := found.fetchmany(1000):
        yield [word for _, word in rows], rows[-1][0]


class Counts:
    def __init__(self) -> None:
        self.db = sqlite3.connect("counts.db")
        self.db.execute("CREATE TABLE IF NOT EXISTS counts (word, total)")
        self.db.execute("CREATE TABLE IF NOT EXISTS cursors (key PRIMARY KEY, cursor)")

    def read_cursor(self, key: str) -> str | None:
        return next((row[0] for row in self.db.execute("SELECT cursor FROM cursors WHERE key = ?", [key])), None)

    def commit(self, new: mp.Transaction[tuple[str, int]]) -> bool:
        with self.db:
            swap = "INSERT INTO cursors VALUES (?, ?) ON CONFLICT DO UPDATE SET cursor = excluded.cursor WHERE cursor = ?"
            if self.db.execute(swap, [new.key, new.cursor, new.previous]).rowcount == 0:
                return False
            self.db.executemany("INSERT INTO counts VALUES (?, ?)", new.records)
        return True


if __name__ == "__main__":
    app = mp.StreamingContext("own", directory="own.pond", batch_interval=0.1)
    words = app.source("words", mp.ReceiverSource(new_words, retry_on=sqlite3.OperationalError))
    words.running_count("counts").sink("out", mp.TransactionalSink(Counts, retry_on=sqlite3.OperationalError))
    app.run()
