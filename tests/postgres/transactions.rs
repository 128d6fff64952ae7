//! The contract of all sinks, and the transaction that the sinks of a context share.

use std::time::Duration;

use millpond::postgres::PostgresSink;
use millpond::prelude::*;
use millpond::source::channel;
use millpond_chaos::{LIMIT, wait_until};
use millpond_testkit::conformance::sink::{self, SinkHarness};
use tempfile::TempDir;

use crate::{Database, write};

struct Table(Database);

impl SinkHarness for Table {
    type Sink = PostgresSink;

    fn open(&mut self) -> PostgresSink {
        self.0.sink("out")
    }

    fn visible(&mut self) -> Vec<Vec<u8>> {
        self.0.query("SELECT value FROM out").lines().map(|line| line.as_bytes().to_vec()).collect()
    }
}

#[test]
fn the_postgres_sink_keeps_the_contract() {
    sink::run(|| Table(Database::with("CREATE TABLE out (value text)")));
}

#[test]
fn readers_see_a_batch_in_all_tables_at_once() {
    let database =
        Database::with("CREATE TABLE lines (line text); CREATE TABLE totals (word text PRIMARY KEY, total bigint)");
    let directory = TempDir::new().unwrap();
    let (context, pusher) = StreamingContext::builder("tables")
        .directory(directory.path().join("pond"))
        .batch_interval(Duration::from_millis(20))
        .open_with(|graph| {
            let (pusher, source) = channel::<String>();
            let lines = graph.source("lines", source);
            lines.clone().sink("lines-out", database.sink("lines"));
            // The same database under another address shares the transaction.
            let other = database.connection().replace("127.0.0.1", "localhost");
            let totals = lines.map(|line| (line, 1_u64)).fold_state("totals", 0, |total, one| total + one);
            totals.sink("totals-out", PostgresSink::to(other, "totals").upsert(["word"]));
            Ok(pusher)
        })
        .unwrap();
    let running = context.start().unwrap();
    let mut given = 0;
    let seen = "SELECT (SELECT count(*) FROM lines), (SELECT coalesce(sum(total), 0) FROM totals)";
    wait_until(LIMIT, "300 lines in the tables", || {
        for _ in 0..10 {
            pusher.push_blocking(format!("word {}", given % 7)).unwrap();
            given += 1;
        }
        let seen = database.query(seen);
        let (lines, totals) = seen.trim().split_once('\t').unwrap();
        assert_eq!(lines, totals, "a reader saw a batch in one table only");
        Ok((lines.parse::<u64>().unwrap() >= 300).then_some(()))
    })
    .unwrap();
    running.stop_gracefully().unwrap();
    assert_eq!(database.query(seen), format!("{given}\t{given}\n"));
}

#[test]
fn the_position_in_the_database_says_how_far_the_table_is() {
    let database = Database::with("CREATE TABLE out (value int)");
    write(database.sink("out"), vec![1, 2, 3]).unwrap();
    let asked = "SELECT application, sink, now() - batch < interval '10 minutes' FROM millpond_cursors";
    assert_eq!(database.query(asked), "writer\tout\tt\n");
}

#[test]
fn tables_that_lag_behind_another_sink_get_their_logged_rows_in_one_transaction() {
    let database = Database::with(
        "CREATE TABLE parents (id bigint PRIMARY KEY); CREATE TABLE children (id bigint REFERENCES parents DEFERRABLE INITIALLY DEFERRED)",
    );
    let (place, collection) = (TempDir::new().unwrap(), millpond_testkit::Collection::new());
    let clock = std::sync::Arc::new(millpond_testkit::ManualClock::at_ms(0));
    let start = || {
        let builder = StreamingContext::builder("family").directory(place.path()).recovery_attempts(0);
        let builder = builder.clock(clock.clone());
        let opened = builder.open_with(|graph| {
            let (pusher, source) = channel::<u64>();
            let ids = graph.source("ids", source);
            ["first", "second"].iter().for_each(|name| ids.clone().sink(name, collection.sink()));
            ["children", "parents"].iter().for_each(|table| ids.clone().sink(table, database.sink(table)));
            Ok(pusher)
        });
        opened.map(|(context, pusher)| (context.start().unwrap(), pusher)).unwrap()
    };
    let (running, pusher) = start();
    let rows = "SELECT (SELECT count(*) FROM parents), (SELECT count(*) FROM children)";
    collection.fail_next_commit("second");
    pusher.push_blocking(7).unwrap();
    clock.advance(seconds(1));
    running.await_termination().unwrap_err();
    assert_eq!(database.query(rows), "0\t0\n");
    start().0.stop_gracefully().unwrap();
    assert_eq!(database.query(rows), "1\t1\n");
}
