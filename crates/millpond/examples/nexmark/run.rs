//! Runs a query over generated events, and returns its results.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};

use super::events::{self, Event};
use super::{auctions, queries};

/// The input of a query.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Input {
    /// Number of events.
    pub(crate) events: u64,
    /// Events arrive out of order within groups of this size, up to 952.
    pub(crate) disorder: u64,
    /// Number of events per batch.
    pub(crate) batch: u64,
}

/// Batches without events after the last one. The silence closes all windows.
const SILENT_BATCHES: usize = 15;

/// Runs a query until all windows are closed. Returns its results as sorted lines of JSON. Without a query, these are the events.
pub(crate) fn run(query: Option<u8>, input: Input) -> Result<Vec<String>, Box<dyn std::error::Error>> {
    let place = tempfile::tempdir()?;
    let results = place.path().join("results");
    // The queue holds numbers. The events are computed from them in parallel.
    let queue = Queue::new();
    let arrivals: Vec<u64> = events::arrivals(input.events, input.disorder).collect();
    arrivals.chunks(input.batch as usize).for_each(|batch| queue.push(batch.to_vec()));
    (0..SILENT_BATCHES).for_each(|_| queue.push(Vec::new()));

    let context = StreamingContext::builder("nexmark")
        .directory(place.path().join("nexmark.pond"))
        .graceful_stop_timeout(minutes(60))
        .open(|graph| {
            let watermarks =
                Watermarks::bounded_out_of_orderness(milliseconds(input.disorder)).idle_after(seconds(1)).keep_pace();
            let events = graph
                .source("events", QueueSource::one_at_a_time(&queue).partitions(4).replayable())
                .event_time("event-time", |number| events::time_ms(*number), watermarks)
                .map(Event::new);
            let sink = FileSink::json(&results);
            match query {
                None => events.sink("results", sink),
                Some(0) => queries::q0(events).sink("results", sink),
                Some(1) => queries::q1(events).sink("results", sink),
                Some(2) => queries::q2(events).sink("results", sink),
                Some(3) => queries::q3(events).sink("results", sink),
                Some(4) => auctions::q4(events).sink("results", sink),
                Some(5) => queries::q5(events).sink("results", sink),
                Some(6) => auctions::q6(events).sink("results", sink),
                Some(7) => queries::q7(events).sink("results", sink),
                Some(8) => queries::q8(events).sink("results", sink),
                Some(9) => auctions::q9(events).sink("results", sink),
                Some(10) => queries::q10(events).sink("results", sink),
                Some(11) => queries::q11(events).sink("results", sink),
                Some(12) => queries::q12(events).sink("results", sink),
                Some(_) => queries::q13(events).sink("results", sink),
            }
            Ok(())
        })?;
    // All events are in the queue already, so a graceful stop computes all batches without waiting for the clock.
    context.start()?.stop_gracefully()?;
    read(query, &results)
}

fn read(query: Option<u8>, results: &Path) -> Result<Vec<String>, Box<dyn std::error::Error>> {
    let mut batches: Vec<_> = fs::read_dir(results)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?;
    batches.retain(|path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"batch-")));
    batches.sort();
    let mut lines = Vec::new();
    for batch in batches {
        for part in fs::read_dir(batch)? {
            lines.extend(fs::read_to_string(part?.path())?.lines().map(str::to_owned));
        }
    }
    if query == Some(4) {
        // The result is a table, whose rows change. The last row of each category counts.
        let rows = lines.into_iter().map(|line| (line.split(',').next().map(str::to_owned), line));
        lines = rows.collect::<BTreeMap<_, _>>().into_values().collect();
    }
    lines.sort_unstable();
    Ok(lines)
}
