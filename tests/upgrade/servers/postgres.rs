//! The changes of one Postgres table, summed up into another.

use std::ops::Range;

use millpond::postgres::{Change, ChangeKind};
use millpond::prelude::*;
use millpond::source::DataLoss;
use millpond_upgrade::{Child, Ending, Fixture, Scenario};
use serde::{Deserialize, Serialize};

use crate::database::Database;
use crate::pipeline::{self, Pipeline, Step};
use crate::program::{Program, Row, sums};

pub(crate) const POSTGRES: Scenario = Scenario {
    name: "postgres",
    covers: &["PostgresReceiver", "PostgresSink"],
    program: &program,
    write: &write,
    resume: &|fixture| drop(resumed(fixture)),
};

#[test]
fn a_killed_pipeline_on_postgres_continues() {
    POSTGRES.test(Ending::Killed);
}

#[test]
fn a_stopped_pipeline_on_postgres_continues() {
    POSTGRES.test(Ending::Stopped);
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Input {
    number: i64,
}

fn program(child: &Child) {
    let program = Program::of(child);
    let connection = &program.servers[0];
    let source = PostgresSource::table(connection, "input").on_data_loss(DataLoss::Stop).changes::<Input>();
    program.run(|graph| sum_up(&program, graph.source("in", source)));
}

pub(crate) fn sum_up(program: &Program, changes: DStream<'_, Change<Input>>) {
    let lines = changes.flat_map(|change| match change.kind {
        ChangeKind::Copied(row) | ChangeKind::Insert(row) => Some(row.number.to_string()),
        _ => None,
    });
    sums(program.keyed(lines)).map(|line| Row { line }).sink("out", PostgresSink::to(&program.servers[0], "output"));
}

/// All stored positions are in the second segment of the server's log.
fn write(fixture: &Fixture) {
    let database = Database::empty();
    next_segment(&database);
    run(fixture, &database, pipeline::write);
    database.save(fixture);
}

/// The slot has the old changes in the first segment, and gets the new ones in the third. Only the stored position keeps
/// the old ones from coming again.
pub(crate) fn resumed(fixture: &Fixture) -> Database {
    let database = Database::restore(fixture);
    database.query("SELECT pg_create_logical_replication_slot('millpond_postgres_input', 'pgoutput')");
    insert(&database, 0..48);
    next_segment(&database);
    next_segment(&database);
    run(fixture, &database, pipeline::resume);
    database
}

fn run(fixture: &Fixture, database: &Database, step: Step) {
    step(&Pipeline {
        fixture,
        name: "changes",
        servers: vec![database.connection()],
        feed: &|numbers| insert(database, numbers),
        output: &|| database.output(),
    });
}

fn insert(database: &Database, numbers: Range<u64>) {
    database.query(&format!("INSERT INTO input SELECT generate_series({}, {})", numbers.start, numbers.end - 1));
}

fn next_segment(database: &Database) {
    // The server does not leave an empty segment.
    database.query("SELECT pg_create_restore_point('filler'); SELECT pg_switch_wal()");
}
