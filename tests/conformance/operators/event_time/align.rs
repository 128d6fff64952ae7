//! `align_sources`: a source that is far ahead waits for the slowest one.

use std::ops::Range;
use std::time::{Duration, Instant};

use millpond::Result;
use millpond::prelude::*;
use millpond::source::{OwnedRecord, PartitionedLog, PartitionedSource};

use crate::support::*;

/// A log with a record at each multiple of `step_ms`, up to ten hours. Each is its own timestamp.
#[derive(Clone, Copy)]
struct Steady {
    step_ms: u64,
    /// Maximum number of records per fetch.
    pace: usize,
}

const TEN_HOURS_MS: u64 = 36_000_000;

impl Steady {
    fn count(self) -> usize {
        (TEN_HOURS_MS / self.step_ms) as usize
    }

    fn source(self) -> PartitionedSource<Steady, millpond::source::Json<u64>> {
        PartitionedSource::new("steady", move || Ok(self)).json()
    }
}

impl PartitionedLog for Steady {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok(vec!["only".to_owned()])
    }

    fn fetch(&mut self, _: &str, from: i64, max: usize, _: Duration) -> Result<Vec<OwnedRecord>> {
        let record = |offset: i64| {
            let time_ms = offset as u64 * self.step_ms;
            let (timestamp_ms, value) = (Some(time_ms as i64), Some(time_ms.to_string().into_bytes()));
            OwnedRecord { offset, timestamp_ms, value, ..OwnedRecord::default() }
        };
        Ok((from..self.count() as i64).take(max.min(self.pace)).map(record).collect())
    }

    fn ends(&mut self, _: &str) -> Result<Range<i64>> {
        Ok(0..self.count() as i64)
    }
}

#[test]
fn et24_a_source_that_is_far_ahead_waits() {
    let logs = [("sparse", Steady { step_ms: 60_000, pace: 1000 }), ("dense", Steady { step_ms: 1000, pace: 50 })];
    let limit_ms = 600_000;
    let bench = Bench::new();
    let context = bench.builder().align_sources(milliseconds(limit_ms)).open(|graph| {
        for (name, log) in logs {
            graph.source(name, log.source()).sink(&format!("{name}-out"), bench.collection.sink());
        }
        Ok(())
    });
    let running = context.and_then(StreamingContext::start).expect("it starts");
    let (since, mut batches) = (Instant::now(), 0);
    loop {
        bench.tick(&running);
        batches += 1;
        let read = logs.map(|(name, log)| {
            let times = bench.outputs::<u64>(&format!("{name}-out"), batches).concat();
            (times.len() == log.count(), times.into_iter().max().unwrap_or(0))
        });
        let [(sparse_is_read, sparse_ms), (dense_is_read, dense_ms)] = read;
        assert!(sparse_ms.abs_diff(dense_ms) <= limit_ms + 60_000, "{sparse_ms} and {dense_ms} after batch {batches}");
        if sparse_is_read && dense_is_read {
            break;
        }
        assert!(since.elapsed() < LIMIT, "the sources wait for each other");
    }
    running.stop().expect("it stops");
}
