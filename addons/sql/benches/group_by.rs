//! The time that a `group by` with eight groups adds to a batch, on one thread, with the conversion in both directions.

use std::sync::mpsc;
use std::time::Instant;

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_sql::Sql;
use millpond_testkit::TestPond;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    card: String,
    cents: i64,
}

const QUERY: &str = "select card, sum(cents) as cents from batch group by card";

/// Returns the median time from the first record of a batch to its result. It includes the source, which copies each record.
fn median(records: i64, batches: usize, has_sql: bool) -> Duration {
    let (queue, (sender, times)) = (Queue::new(), mpsc::channel());
    let input = queue.clone();
    let pipeline = move |graph: &Graph<'_>| {
        let orders = graph.source("orders", QueueSource::one_at_a_time(&input).replayable().partitions(2));
        // Earlier stages have run when `for_each_rdd` is called, so the clock starts here.
        let first = sender.clone();
        let orders = orders.inspect(move |order: &Order| {
            if order.cents == 0 {
                first.send(Instant::now()).expect("the receiver");
            }
        });
        let result = if has_sql { orders.sql(QUERY)? } else { orders.filter(|order: &Order| order.cents < 8) };
        let sender = sender.clone();
        result.for_each_rdd(move |rdd: Rdd<'_, Order>, _| {
            assert_eq!(rdd.collect()?.len(), 8);
            sender.send(Instant::now()).expect("the receiver");
            Ok(())
        });
        Ok(())
    };
    let mut pond = TestPond::with(pipeline, |builder| builder.threads(1));
    for _ in 0..batches {
        queue.push((0..records).map(|cents| Order { card: format!("card-{}", cents % 8), cents }).collect());
        pond.tick();
    }
    let instants: Vec<_> = times.try_iter().collect();
    assert_eq!(instants.len(), 2 * batches);
    let mut times: Vec<_> = instants.chunks(2).map(|pair| pair[1] - pair[0]).collect();
    times.sort_unstable();
    times[times.len() / 2]
}

fn main() {
    for (records, batches) in [(100, 101), (10_000, 101), (100_000, 21), (1_000_000, 7)] {
        let (without, with) = (median(records, batches, false), median(records, batches, true));
        let millions = records as f64 / with.as_secs_f64() / 1e6;
        println!("{records:>9} records: {without:>9.2?} without SQL, {with:>9.2?} with SQL, {millions:.1} M records/s");
    }
}
