//! The cost of stateful operators by the number of their keys, and that of batches that were missed.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millpond::collections::{Map, SortedMap};
use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_testkit::ManualClock;

use crate::Failure;
use crate::report::Report;
use crate::usage::Meter;

const BATCH_RECORDS: u64 = 10_000;
const DAY: Duration = Duration::from_secs(86_400);

#[derive(Clone, Copy, clap::ValueEnum)]
enum Operator {
    Sum,
    Set,
    SortedSet,
    Order,
    Join,
    Tumbling,
    DayWindow,
    Timeout,
    Timer,
}

#[derive(clap::Args)]
pub(crate) struct Options {
    operator: Operator,
    /// Number of records. They are 1 ms apart, up to 1 s out of order, and come in batches of 10,000.
    #[arg(long, default_value_t = 2_000_000)]
    records: u64,
    /// Number of keys.
    #[arg(long, default_value_t = 1)]
    keys: u64,
    /// Number of batches that are missed after the records. Timeouts and timers are a day long.
    #[arg(long, default_value_t = 0)]
    missed: u64,
    /// The context's `memory`.
    #[arg(long, default_value_t = 8192)]
    memory_mib: u64,
}

fn mix(n: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes())
}

fn results<'g>(graph: &Graph<'g>, queue: &Queue<u64>, operator: Operator, keys: u64) -> DStream<'g, ()> {
    let numbers = graph.source("in", QueueSource::one_at_a_time(queue).partitions(2).replayable());
    let pairs = |numbers: DStream<'g, u64>| numbers.map(move |n| (mix(n) % keys, n));
    let events = |numbers: DStream<'g, u64>, name: &str| {
        let marks = Watermarks::bounded_out_of_orderness(minutes(30)).stand_still();
        numbers.event_time(name, |n| 1_700_000_000_000 + n + mix(*n) % 1000, marks).map(move |n| (mix(n) % keys, n))
    };
    let remember = move |time: BatchTime, _: &u64, n: Option<u64>, state: &mut State<'_, String>| {
        match n {
            Some(n) => state.update(format!("{n:100}")),
            None if !state.is_timing_out() => state.remove(),
            None => {}
        }
        if n.is_some() && matches!(operator, Operator::Timer) {
            state.set_timer(time.as_ms().next_multiple_of(86_400_000));
        }
        n.is_none().then_some(())
    };
    match operator {
        Operator::Sum => pairs(numbers).fold_state("s", 0, |a, b| a + b).map(drop),
        Operator::Set => {
            pairs(numbers).map_with_collection("s", |_, _, n, seen: &mut Map<u64>| seen.insert(n, ()).xor(Some(())))
        }
        Operator::SortedSet => pairs(numbers)
            .map_with_collection("s", |_, _, n, seen: &mut SortedMap<u64, ()>| seen.insert(n, ()).xor(Some(()))),
        Operator::Order => events(numbers, "time").in_time_order("s").into_stream().map(drop),
        Operator::Join => events(numbers.clone(), "left")
            .join_between("s", events(numbers, "right"), seconds(0), seconds(0))
            .into_stream()
            .map(drop),
        Operator::Tumbling => {
            events(numbers, "time").tumbling(seconds(60)).reduce("s", |a, b| a + b).into_stream().map(drop)
        }
        Operator::DayWindow => pairs(numbers).reduce_by_key_and_window("s", u64::max, DAY, seconds(1)).map(drop),
        Operator::Timeout => pairs(numbers).map_with_state("s", remember).timeout(DAY),
        Operator::Timer => pairs(numbers).map_with_state("s", remember).timers(),
    }
}

pub(crate) fn run(
    &Options { operator, records, keys, missed, memory_mib }: &Options,
    place: &Path,
) -> Result<Report, Failure> {
    // An hour before midnight, when the timers are due.
    let mut time = BatchTime::from_ms(20_000 * 86_400_000 - 3_600_000);
    let (clock, queue, count) = (Arc::new(ManualClock::at_ms(time.as_ms())), Queue::new(), Arc::new(AtomicU64::new(0)));
    let (meter, counted) = (Meter::start()?, count.clone());
    let builder = StreamingContext::builder("shapes").directory(place.join("pond")).clock(clock.clone());
    let context = builder.memory(mebibytes(memory_mib)).open(|graph| {
        let none = results(graph, &queue, operator, keys).try_map_chunks(move |chunk| {
            counted.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            Ok::<_, Failure>(Vec::<u8>::new())
        });
        none.sink("out", FileSink::json(place.join("out")));
        Ok(())
    })?;
    let running = context.start()?;
    let mut advance = |batches: u64| {
        time = time + seconds(batches);
        clock.advance(seconds(batches));
        running.await_committed(time, minutes(10))
    };
    for first in (0..records).step_by(BATCH_RECORDS as usize) {
        queue.push((first..records.min(first + BATCH_RECORDS)).collect::<Vec<_>>());
        advance(1)?;
    }
    advance(missed)?;
    running.stop_gracefully()?;
    let count = count.load(Ordering::Relaxed);
    if matches!(operator, Operator::Set | Operator::SortedSet) && count != records {
        return Err(format!("{count} of {records} different values were new").into());
    }
    Ok(Report::new("shapes", records, &meter.used()?, &[], &[]).with("results", count))
}
