"""The Postgres sink behind PgBouncer, where other clients get the same sessions of the server."""

import signal
import subprocess
from contextlib import ExitStack, contextmanager

import millpond as mp
import pytest
from conftest import put
from servers import pgbouncer
from test_altered_tables import shop  # noqa: F401
from test_changes import psql, server  # noqa: F401
from test_mirrors import wait
from test_registries import application

# ruff: noqa: F811

SESSIONS = (
    "FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
)
# What a client can inherit from an earlier one.
TRACES = """SELECT string_agg(trace, ' ' ORDER BY trace) FROM (
    SELECT name || '=' || setting FROM pg_settings
    UNION SELECT 'prepared:' || name FROM pg_prepared_statements
    UNION SELECT 'table:' || relname FROM pg_class WHERE relnamespace = pg_my_temp_schema()
    UNION SELECT 'lock:' || objid FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()) AS traces (trace)"""


@pytest.fixture(params=["session", "transaction"])
def pool(request, shop, tmp_path):
    psql(
        shop,
        "CREATE TABLE events (id int); CREATE TABLE prices (id int PRIMARY KEY, price numeric(10, 2)); CREATE TABLE others (id int)",
    )
    with pgbouncer(tmp_path, shop, pool_mode=request.param, server_round_robin=1) as connection:
        yield connection


@contextmanager
def transaction(connection):
    """Yields a function that runs a query with one row. The transaction must be able to commit."""
    command = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", connection]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:

        def ask(sql):
            print(sql + ";", file=client.stdin, flush=True)
            return client.stdout.readline().strip()

        assert ask("BEGIN; INSERT INTO others VALUES (1) RETURNING id") == "1"
        yield ask
        assert ask("COMMIT; SELECT 'committed'") == "committed", "another client has lost its transaction"


@contextmanager
def all_sessions_taken(shop, pool, least=1):
    with ExitStack() as clients:
        yield [clients.enter_context(transaction(pool)) for _ in range(max(least, len(psql(shop, f"SELECT pid {SESSIONS}"))))]


def writing(directory, pool, name="pooled", **options):
    app, channel = application(directory, name, recovery_attempts=0), mp.Channel()
    rows = app.source("in", channel)
    rows.map(lambda row: row[:1]).sink("events", mp.PostgresSink(pool, "events", **options))
    rows.sink("prices", mp.PostgresSink(pool, "prices", upsert="id", deletes=True, **options))
    return app, channel


def test_a_start_ends_no_transaction_of_another_client(pool, shop, tmp_path):
    for life, connection in enumerate([pool, pool, shop]):
        app, channel = writing(tmp_path, connection)
        with all_sessions_taken(shop, pool), app.start():
            channel.push_blocking((life, life))
    assert psql(shop, "TABLE events ORDER BY id") == ["0", "1", "2"]


def test_other_clients_inherit_nothing_from_the_sink(pool, shop, tmp_path):
    def traces():
        with all_sessions_taken(shop, pool) as clients:
            return {trace for ask in clients for trace in ask(TRACES).split()}

    psql(shop, "ALTER DATABASE postgres SET synchronous_commit = off")
    before, (app, channel) = traces(), writing(tmp_path, pool, statement_timeout=77)
    with app.start() as running:
        channel.push_blocking((1, 1))
        wait(running, "the row", lambda: psql(shop, "TABLE prices"))
        assert traces() - before == set()
    assert traces() - before == set()


def test_two_applications_write_through_changing_sessions_and_follow_an_altered_table(pool, shop, tmp_path):
    with all_sessions_taken(shop, pool, least=3):
        (one, first), (other, second) = writing(tmp_path, pool, "one"), writing(tmp_path, pool, "other")
    with one.start() as running, other.start() as beside:
        for step, (key, price) in enumerate([(1, "1.5"), (2, "2.5"), (1, None), (2, "1.2345")], 1):
            if step == 4:
                psql(pool, "ALTER TABLE prices ALTER price TYPE numeric(12, 4)")
            first.push_blocking((key, price))
            second.push_blocking((key + 10, price))
            wait(
                running, "both rows", lambda step=step: beside.await_termination(0) or len(psql(pool, "TABLE events")) == 2 * step
            )
    assert psql(shop, "TABLE prices ORDER BY id") == ["2|1.2345", "12|1.2345"]


COPIES = """
import sys, millpond as mp
app = mp.StreamingContext("copies", directory="pond", batch_interval=0.05)
app.source("in", mp.FileSource("in")).map(lambda line: {"id": int(line)}).sink("out", mp.PostgresSink(sys.argv[1], "events"))
app.run()
"""


def test_a_kill_within_a_transaction_doubles_no_row_and_harms_no_client(pool, shop, start, tmp_path):
    psql(
        shop,
        """CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(NEW.id); RETURN NEW; END';
        CREATE CONSTRAINT TRIGGER gate AFTER INSERT ON events INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION gate()""",
    )
    with transaction(shop) as ask:
        ask("SELECT pg_advisory_xact_lock(1)")
        put(tmp_path / "in", "1", "1\n")
        program, waiting = start(COPIES, pool), f"SELECT pid {SESSIONS} AND wait_event_type = 'Lock'"
        [old] = program.until("a commit that waits", lambda: psql(shop, waiting))
        program.end(signal.SIGKILL)
        with all_sessions_taken(shop, pool):
            program = start(COPIES, pool)
            program.until("the next process", lambda: psql(shop, f"{waiting} AND pid <> {old}"))
    put(tmp_path / "in", "2", "2\n")
    program.until("the last row", lambda: "2" in psql(shop, "TABLE events"))
    assert (program.end(), psql(shop, "TABLE events ORDER BY id")) == (0, ["1", "2"])


def test_a_pool_without_transactions_is_refused_at_the_start(shop, tmp_path):
    psql(shop, "CREATE TABLE events (id int); CREATE TABLE prices (id int PRIMARY KEY)")
    with pgbouncer(tmp_path, shop, pool_mode="statement") as pool, pytest.raises(mp.ConfigurationError, match="pool"):
        writing(tmp_path, pool, server_timeout=10)[0].start()
