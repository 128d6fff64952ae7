//! `postgres`: how fast the Postgres sink writes rows, and how long it takes to commit a single one.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use millpond::BatchTime;
use millpond::postgres::{PostgresSink, Rows};
use millpond::sink::{Cursor, Encode, Records, Shared, Sink, SinkStart, ValueOnly};
use millpond_chaos::PostgresServer;
use serde_json::json;

use crate::Failure;
use crate::report::{Report, percentile};
use crate::usage::Meter;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of rows of each kind.
    #[arg(long, default_value_t = 1_000_000)]
    records: u64,
    /// Number of rows in a batch.
    #[arg(long, default_value_t = 100_000)]
    batch_records: u64,
    /// Number of batches with a single row.
    #[arg(long, default_value_t = 200)]
    single: u64,
}

const TABLES: &str = "CREATE TABLE pairs (word text, total bigint); CREATE TABLE objects (word text, total bigint); CREATE TABLE \
                      latest (word text PRIMARY KEY, total bigint); CREATE TABLE single (word text, total bigint)";

pub(crate) fn run(options: &Options, directory: &Path) -> Result<Report, Failure> {
    let server = PostgresServer::start(&["shared_buffers=256MB", "max_wal_size=4GB"])?;
    server.query("postgres", TABLES)?;
    let started = |table: &str| -> Result<Writer, Failure> {
        let start = SinkStart {
            name: table.into(),
            application: "bench".into(),
            deployment: [1; 16],
            run: [1; 16],
            epoch: 0,
            remembered: Vec::new(),
            directory: directory.to_owned(),
            shared: Arc::new(Shared::default()),
            buffer_bytes: 64 << 20,
        };
        let sink = PostgresSink::to(server.connection("postgres"), table);
        let mut sink = if table == "latest" { sink.upsert(["word"]) } else { sink };
        sink.read_cursor(&start)?;
        sink.fence(&start)?;
        Ok(Writer { sink, batch: 0 })
    };
    let meter = Meter::start()?;
    let word = |n: u64| format!("word-{n}");
    let pairs = started("pairs")?.write_all(options, |n| (word(n), n))?;
    let objects = started("objects")?.write_all(options, |n| json!({"word": word(n), "total": n}))?;
    let mut latest = started("latest")?;
    let new = latest.write_all(options, |n| (word(n), n))?;
    let replaced = latest.write_all(options, |n| (word(n), n + 1))?;
    let mut single = started("single")?;
    let mut commits_us = Vec::new();
    for n in 0..options.single {
        let began = Instant::now();
        single.write(&[(word(n), n)])?;
        commits_us.push(began.elapsed().as_micros() as u64);
    }
    commits_us.sort_unstable();
    let used = meter.used()?;
    let written = server.query(
        "postgres",
        "SELECT (SELECT sum(total) FROM pairs), (SELECT sum(total) FROM objects), (SELECT \
                                            sum(total) - count(*) FROM latest)",
    )?;
    let sum = options.records * options.records.saturating_sub(1) / 2;
    if written != format!("{sum}\t{sum}\t{sum}\n") {
        return Err(format!("wrong rows: {written}").into());
    }
    Ok(Report::new("postgres", 4 * options.records + options.single, &used, &[], &[])
        .with("pairs_per_second", pairs)
        .with("objects_per_second", objects)
        .with("new_keys_per_second", new)
        .with("replaced_keys_per_second", replaced)
        .with("single_row_p50_ms", percentile(&commits_us, 50) as f64 / 1000.0)
        .with("single_row_p99_ms", percentile(&commits_us, 99) as f64 / 1000.0))
}

struct Writer {
    sink: PostgresSink,
    batch: u64,
}

impl Writer {
    /// Writes all rows and returns how many per second, from the record to the commit.
    fn write_all<T>(&mut self, options: &Options, row: impl Fn(u64) -> T) -> Result<f64, Failure>
    where
        Rows: Encode<T, ValueOnly>,
    {
        let began = Instant::now();
        let mut first = 0;
        while first < options.records {
            let end = (first + options.batch_records).min(options.records);
            self.write(&(first..end).map(&row).collect::<Vec<_>>())?;
            first = end;
        }
        Ok(options.records as f64 / began.elapsed().as_secs_f64())
    }

    /// Writes and commits a batch.
    fn write<T>(&mut self, rows: &[T]) -> Result<(), Failure>
    where
        Rows: Encode<T, ValueOnly>,
    {
        self.batch += 1;
        let batch = BatchTime::from_ms(self.batch);
        self.sink.begin(batch, &[])?;
        for task in rows.chunks(10_000) {
            let mut records = Records::new();
            task.iter().try_for_each(|row| Rows.encode(row, &mut records))?;
            self.sink.write(batch, records)?;
        }
        self.sink.prepare(&Cursor {
            deployment: [1; 16],
            run: [1; 16],
            batch,
            plans: 0,
            digest: 0,
            records: rows.len() as u64,
        })?;
        Ok(self.sink.commit()?)
    }
}
