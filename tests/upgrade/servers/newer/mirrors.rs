//! The scenario `postgres` with mirrors of all tables. After a kill, rows for the lake are still staged.

use std::path::Path;

use millpond::prelude::*;
use millpond_chaos::query_files;
use millpond_upgrade::{Child, Ending, Fixture, Scenario};

use crate::postgres::{POSTGRES, resumed, sum_up};
use crate::program::{NEVER, Program};

const MIRRORS: Scenario =
    Scenario { name: "postgres-mirrors", covers: &["as_tables"], program: &program, resume: &resume, ..POSTGRES };

#[test]
fn killed_mirrors_of_all_tables_continue() {
    MIRRORS.test(Ending::Killed);
}

#[test]
fn stopped_mirrors_of_all_tables_continue() {
    MIRRORS.test(Ending::Stopped);
}

fn program(child: &Child) {
    let program = Program::of(child);
    let source = PostgresSource::tables(&program.servers[0], ["input"]).slot("millpond_postgres_input");
    program.run(|graph| {
        let changes = graph.source("in", source.all_changes());
        sum_up(&program, changes.of_table("input", "input"));
        let tables = changes.as_tables("rows");
        tables.mirror("copy", PostgresSink::to(&program.servers[0], "copy"));
        tables.mirror("lake", DeltaSink::to(Path::new("lake")).commit_interval(NEVER));
    });
}

fn resume(fixture: &Fixture) {
    assert_eq!(resumed(fixture).query("SELECT count(*), sum(number) FROM copy.input"), "80\t3160\n");
    let files = fixture.path("lake/input/*.parquet");
    let in_lake = query_files(&format!("SELECT count(*) || '-' || sum(number) FROM '{}'", files.display())).unwrap();
    assert!(in_lake.contains("80-3160"), "{in_lake}");
}
