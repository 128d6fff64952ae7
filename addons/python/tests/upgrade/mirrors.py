"""A mirror of all tables. A restored database lacks the slot, so the source copies again, and only the state knows which rows are gone.

usage: python -m upgrade.mirrors CONNECTION killed|stopped SQL
"""

import os
import signal
import sys

import millpond as mp

from upgrade import api
from upgrade.process import IN_REAL_TIME, wait_for
from upgrade.upserts import psql

TABLES = "CREATE SCHEMA copy; CREATE TABLE orders (id int PRIMARY KEY, total numeric); CREATE TABLE copy.orders (LIKE orders INCLUDING ALL)"


def describe(app: mp.StreamingContext, connection: str) -> None:
    shop = app.tables("shop", mp.PostgresSource(connection, ["orders"], slot="upgrade_mirrors", on_data_loss="skip"))
    shop.mirror("copy", mp.PostgresSink(connection, "copy"))


def main(connection: str, ending: str, sql: str) -> None:
    app = api.context("mirrors", directory="pond", **IN_REAL_TIME)
    describe(app, connection)
    psql(connection, sql)
    running = app.start()
    wait_for(running, lambda: psql(connection, "TABLE copy.orders ORDER BY 1") == psql(connection, "TABLE orders ORDER BY 1"))
    if ending == "killed":
        os.kill(os.getpid(), signal.SIGKILL)
    running.stop_gracefully()


if __name__ == "__main__":
    main(*sys.argv[1:])
