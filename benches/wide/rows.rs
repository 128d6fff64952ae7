//! Runs, times and prints the rows of the table.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cpu_time::ProcessTime;
use millpond::prelude::*;
use millpond_benches::Failure;
use millpond_benches::generated::{Generated, batches};
use millpond_testkit::ManualClock;

use crate::orders::{LOADS, Load, Order, START_MS};

pub(crate) type Orders<'g> = DStream<'g, Order>;

/// Measures Millpond and its floor, with an empty directory.
pub(crate) type Measure = Box<dyn Fn(Load, &Path) -> Result<[Duration; 2], Failure>>;

/// A name, a floor, and a pipeline that discards its results.
pub(crate) type Operator = (&'static str, fn(Load), for<'g> fn(Orders<'g>, Load));

/// Returns the CPU time that the work has taken in all threads.
pub(crate) fn timed(work: impl FnOnce() -> Result<(), Failure>) -> Result<Duration, Failure> {
    let began = ProcessTime::try_now()?;
    work()?;
    Ok(began.try_elapsed()?)
}

/// Runs one batch after the other, with the default settings. It moves the clock, so that it waits for nothing else.
pub(crate) fn run(load: Load, place: &Path, describe: impl for<'g> FnOnce(Orders<'g>)) -> Result<(), Failure> {
    let clock = Arc::new(ManualClock::at_ms(START_MS));
    let context =
        StreamingContext::builder("wide").directory(place.join("pond")).clock(clock.clone()).open(|graph| {
            let orders = Generated::new(batches(load.records, load.batch), 4, move |id| load.order(id));
            describe(graph.source("orders", orders.by_the_clock()));
            Ok(())
        })?;
    let running = context.start()?;
    for batch in 1..=load.records / load.batch {
        clock.advance(seconds(1));
        running.await_committed(BatchTime::from_ms(START_MS) + seconds(batch), minutes(10))?;
    }
    Ok(running.stop_gracefully()?)
}

pub(crate) fn of_operator(&(name, floor, describe): &Operator) -> (&'static str, Measure) {
    let measure = move |load, place: &Path| {
        let ours = timed(|| run(load, place, |orders| describe(orders, load)))?;
        Ok([
            ours,
            timed(|| {
                floor(load);
                Ok(())
            })?,
        ])
    };
    (name, Box::new(measure))
}

/// The arguments choose rows and sizes. Without any, all are measured.
pub(crate) fn report(
    interface: &str,
    rows: Vec<(&str, Measure)>,
    arguments: impl Iterator<Item = String>,
) -> Result<(), Failure> {
    let (sizes, names): (Vec<_>, Vec<_>) =
        arguments.partition(|argument| LOADS.iter().any(|load| load.name == argument));
    let is_among = |chosen: &[String], name: &str| chosen.is_empty() || chosen.iter().any(|one| one == name);
    for (name, measure) in rows.iter().filter(|row| is_among(&names, row.0)) {
        for load in LOADS.into_iter().filter(|load| is_among(&sizes, load.name)) {
            let [ours, floor] = measure(load, tempfile::tempdir_in(".")?.path())?
                .map(|took| took.as_nanos() as f64 / load.records as f64);
            println!(
                "{interface:6} {name:22} {:5} {ours:7.0} ns, floor {floor:6.0} ns, ratio {:5.1}",
                load.name,
                ours / floor
            );
        }
    }
    Ok(())
}
