//! A position in the middle of a Parquet file.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use millpond::StateBackend;
use millpond::prelude::*;
use millpond_chaos::{query_files, wait_until};
use millpond_testkit::ManualClock;
use millpond_upgrade::{Ending, Fixture, LIMIT, Scenario, kill_self};

use crate::stored::committed;

const ROWS: usize = 40;

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Sale {
    id: usize,
    year: u16,
}

/// Reads a few rows in each batch, from this second on, until the output has `rows`.
fn read(directory: &Path, second: u64, rows: usize, ending: Ending) -> Vec<String> {
    let mut time = BatchTime::from_ms((4_000_000_000 + second) * 1000);
    let clock = Arc::new(ManualClock::at_ms(time.as_ms()));
    let builder = crate::api::builder("parquet").directory(directory.join("pond")).clock(clock.clone()).partitions(1);
    let builder = builder.state_backend(StateBackend::Memory).log_segment_bytes(1 << 20);
    let context = builder.checkpoint_interval(seconds(2)).graceful_stop_timeout(LIMIT).open(|graph| {
        graph.needs_every_batch();
        let files = FileSource::directory(directory.join("in")).parquet::<Sale>().batch_limit_bytes(500);
        let lines = graph.source("in", files).map(|sale| format!("{:02} {}", sale.id, sale.year));
        lines.sink("out", FileSink::text(directory.join("out")));
        Ok(())
    });
    let running = context.expect("it opens").start().expect("it starts");
    let batch = || {
        clock.advance(seconds(1));
        time = time + seconds(1);
        running.await_committed(time, LIMIT).expect("it commits");
        Ok((committed(&directory.join("out")).len() >= rows).then_some(()))
    };
    wait_until(LIMIT, "the rows", batch).expect("they are read");
    match ending {
        Ending::Killed => kill_self(),
        Ending::Stopped => running.stop().expect("it stops"),
    }
    committed(&directory.join("out")).into_iter().map(|(_, line)| line).collect()
}

fn write(fixture: &Fixture) {
    let rows = format!(
        "SELECT n AS id, 2026 AS year, n * 0.25 AS price, timestamptz '2026-05-06 07:08:09.5Z' AS paid, ['a', NULL] AS tags \
         FROM range({ROWS}) t(n)"
    );
    let folder = fixture.path("in");
    query_files(&format!("COPY ({rows}) TO '{}' (FORMAT parquet, PARTITION_BY year)", folder.display()))
        .expect("DuckDB writes the file");
    fixture.run(fixture.ending, &[]);
    fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
}

fn resume(fixture: &Fixture) {
    assert!((10..ROWS).contains(&committed(&fixture.path("out")).len()));
    let mut lines = read(fixture.directory(), 600, ROWS, Ending::Stopped);
    lines.sort();
    assert_eq!(lines, Vec::from_iter((0..ROWS).map(|id| format!("{id:02} 2026"))));
}

fn test(ending: Ending) {
    let program = &|child: &millpond_upgrade::Child| drop(read(Path::new("."), 0, 10, child.ending));
    Scenario { name: "parquet-source", covers: &["FileSource"], program, write: &write, resume: &resume }.test(ending);
}

#[test]
fn a_parquet_file_is_continued_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn a_parquet_file_is_continued_after_a_stop() {
    test(Ending::Stopped);
}
