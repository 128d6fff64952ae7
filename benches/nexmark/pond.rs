//! Runs a query in Millpond, with the default settings: state in RocksDB, and a checkpoint at the end.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use millpond::prelude::*;
use millpond_benches::generated::{Generated, batches};
use millpond_benches::usage::Meter;
use nexmark::event::Event;

use crate::output::Output;
use crate::{Failure, Input, model};

/// Maximum time for a run.
const LIMIT: Duration = Duration::from_secs(1800);

/// Where Millpond reads the events.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    Brokers(&'a str),
    Memory { batch: usize },
}

/// Adds a query to the graph, given the batch interval.
pub(crate) type Describe = fn(u8, DStream<'_, Event>, Duration, &Output);

/// Returns the CPU seconds from before the start to after the stop.
pub(crate) fn run(
    describe: Describe,
    query: u8,
    input: &Input,
    origin: Origin<'_>,
    within: &Path,
) -> Result<f64, Failure> {
    let place = tempfile::tempdir_in(within)?;
    let out = Output { rows: input.is_checked.then(Arc::default), place: place.path().join("out") };
    let interval = if matches!(origin, Origin::Brokers(_)) { seconds(1) } else { milliseconds(20) };
    let (count, meter, began) = (input.events.len() as u64, Meter::start()?, Instant::now());
    let builder =
        StreamingContext::builder(&millpond_chaos::broker::unique_name("nexmark")).directory(place.path().join("pond"));
    let context = builder.batch_interval(interval).graceful_stop_timeout(LIMIT).open(|graph| {
        let events = match origin {
            Origin::Brokers(brokers) => {
                graph.source("events", KafkaSource::subscribe(brokers, [input.topic]).json::<Event>())
            }
            Origin::Memory { batch } => {
                let events = input.events.clone();
                graph.source(
                    "events",
                    Generated::new(batches(count, batch as u64), 2, move |n| events[n as usize].clone()),
                )
            }
        };
        describe(query, events, interval, &out);
        Ok(())
    })?;
    let running = context.start()?;
    let wait = |batches: u32| running.await_committed(running.progress().planned + batches * interval, LIMIT);
    while running.progress().records < count {
        if began.elapsed() > LIMIT {
            return Err(format!("query {query} has not read its input within {LIMIT:?}").into());
        }
        wait(1)?;
    }
    // The last windows close in later batches.
    wait(if query == 12 { 10 } else { 2 })?;
    running.stop_gracefully()?;
    let cpu = meter.used()?.cpu;
    if let Some(rows) = out.rows {
        model::check("Millpond", query, &input.events, std::mem::take(&mut rows.lock().expect("no panic")))?;
    }
    Ok(cpu.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_query_agrees_with_the_model() {
        let input = Input { events: crate::events::stretched().into(), topic: "", is_checked: true };
        for query in 0..=22 {
            run(crate::queries::describe, query, &input, Origin::Memory { batch: 700 }, &std::env::temp_dir()).unwrap();
            assert!(model::check("nothing", query, &input.events, Vec::new()).is_err());
        }
    }
}
