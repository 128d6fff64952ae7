//! Measures how many rows per second reach committed files of a Delta table. A row has five columns and 100 bytes.
//!
//! `cargo run --release --example delta_speed --no-default-features --features delta -- DIRECTORY [MILLIONS]`

use std::fmt::Write;
use std::path::PathBuf;
use std::sync::{Mutex, mpsc};
use std::time::Instant;

use millpond::prelude::*;
use millpond::source::channel;
use serde::{Deserialize, Serialize};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Rows that the pipeline makes of each input record, so that the source costs nothing.
const ROWS: u64 = 10_000;
/// Maximum number of input records that wait to be computed.
const AHEAD: usize = 50;

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    id: u64,
    time_ms: i64,
    price: f64,
    customer: String,
    note: String,
}

/// Returns 24 bytes of numbers and 76 of text, which hardly compresses.
fn order(id: u64) -> Order {
    let [a, b, c, d] = [1, 2, 3, 4].map(|n| (4 * id + n).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let (mut customer, mut note) = (String::with_capacity(12), String::with_capacity(64));
    write!(customer, "user-{:07}", b % 1_000_000).expect("a text grows");
    write!(note, "{a:016x}{b:016x}{c:016x}{d:016x}").expect("a text grows");
    Order { id, time_ms: 1_715_000_000_000 + id as i64, price: (a % 100_000) as f64 / 100.0, customer, note }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let place = PathBuf::from(arguments.next().ok_or("usage: delta_speed DIRECTORY [MILLIONS]")?);
    let rows = 1_000_000 * arguments.next().map_or(Ok(10), |millions| millions.parse::<u64>())?;
    let (ahead, computed) = mpsc::sync_channel(AHEAD);
    let computed = Mutex::new(computed);
    let (context, pusher) = StreamingContext::builder("delta-speed")
        .directory(place.join("pond"))
        .batch_interval(Duration::from_millis(100))
        .graceful_stop_timeout(minutes(10))
        .open_with(|graph| {
            let (pusher, source) = channel::<u64>();
            graph
                .source("numbers", source)
                .inspect(move |_| drop(computed.lock().map(|computed| computed.try_recv())))
                .flat_map(|n| (n * ROWS..(n + 1) * ROWS).map(order))
                .sink("orders", DeltaSink::to(place.join("table").as_path()));
            Ok(pusher)
        })?;
    let (running, began) = (context.start()?, Instant::now());
    for n in 0..rows / ROWS {
        ahead.send(())?;
        pusher.push_blocking(n)?;
    }
    // This commits the rest to the table.
    running.stop_gracefully()?;
    println!("{rows} rows in {:.1?}: {:.0} rows/s", began.elapsed(), rows as f64 / began.elapsed().as_secs_f64());
    Ok(())
}
