//! The output that waits for a trailing sink, and the mark of a table that is loaded once.

use std::fs;
use std::path::Path;

use millpond::prelude::*;
use millpond::sink::{Cursor, Encoded, Guarantee, Json, Records, Sink, SinkStart, SourcePositions, trailing};
use millpond::source::{Asker, Pusher, channel, requests};
use millpond::{Error, ErrorKind, Result, StateBackend};
use millpond_connector::block_on;
use millpond_testkit::{CollectingSink, Collection};
use millpond_upgrade::{Child, Ending, Fixture, LIMIT, Scenario, kill_self};

type Price = ((), Option<u64>);

/// Without a sink, the database is away.
struct Database(Option<CollectingSink>);

impl Database {
    fn reach(&mut self) -> Result<&mut CollectingSink> {
        self.0.as_mut().ok_or_else(|| Error::new(ErrorKind::Retry, "the database is away"))
    }
}

impl Sink for Database {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn describe(&self) -> String {
        "a table".into()
    }

    fn idle_until(&self) -> Option<BatchTime> {
        Some(BatchTime::NEVER)
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.reach()?.read_cursor(start)
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.reach()?.fence(start)
    }

    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        self.reach()?.begin(batch, positions)
    }

    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        self.reach()?.write(batch, records)
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.reach()?.prepare(cursor)
    }

    fn commit(&mut self) -> Result<()> {
        self.reach()?.commit()
    }

    fn abort(&mut self) -> Result<()> {
        self.0.as_mut().map_or(Ok(()), Sink::abort)
    }
}

/// Answers a quantity with its cost, and sends that to the database too.
fn start(directory: &Path, database: Database) -> (Running, Pusher<Price>, Asker<u64, u64>) {
    let ((pusher, prices), (asker, orders)) = (channel(), requests::<u64, u64>(minutes(100 * 365 * 24 * 60)));
    let builder = crate::api::builder("trailing").directory(directory.join("pond")).partitions(2);
    let builder = builder.state_backend(StateBackend::Memory).log_segment_bytes(1 << 20);
    let context = builder.checkpoint_interval(minutes(60)).graceful_stop_timeout(LIMIT).open(|graph| {
        let prices = graph.source("prices", prices).to_table("price").loaded_once();
        let priced = graph.source("in", orders).map(|order| ((), order)).join_table(&prices);
        let costs = priced.map(|((), ((id, quantity), price))| (id, quantity * price));
        costs.clone().map(|(_, cost)| cost).sink("out", trailing(Encoded(database, Json)));
        costs.answer("in", &asker);
        Ok(())
    });
    (context.expect("it opens").start().expect("it starts"), pusher, asker)
}

/// The first life ends with a checkpoint. After a kill, the output of the second is only in its results.
fn program(child: &Child) {
    for (life, ending) in [(1, Ending::Stopped), (2, child.ending)] {
        let (running, prices, asker) = start(Path::new("."), Database(None));
        prices.push_blocking(((), Some(10))).expect("it is stored");
        assert_eq!(asker.ask(&life.to_string(), life, LIMIT).wait().expect("an answer"), 10 * life);
        match ending {
            Ending::Killed => kill_self(),
            Ending::Stopped => running.stop_gracefully().expect("it stops"),
        }
    }
}

fn resume(fixture: &Fixture) {
    let rows = Collection::new();
    let (running, _prices, asker) = start(fixture.directory(), Database(Some(rows.sink())));
    assert_eq!(asker.ask("3", 3, LIMIT).wait().expect("an answer"), 30);
    block_on(running.processed(LIMIT)).expect("the database has all rows");
    let rows = rows.committed("out").into_iter().flat_map(|batch| batch.records);
    assert_eq!(Vec::from_iter(rows.filter_map(|row| row.value)), [b"10", b"20", b"30"]);
    running.stop_gracefully().expect("it stops");
}

fn test(ending: Ending) {
    let write = &|fixture: &Fixture| {
        fixture.run(fixture.ending, &[]);
        fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
    };
    let covers = &["Trailing", "loaded_once"];
    Scenario { name: "trailing", covers, program: &program, write, resume: &resume }.test(ending);
}

#[test]
fn waiting_output_arrives_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn waiting_output_arrives_after_a_stop() {
    test(Ending::Stopped);
}
