//! What ten times the rows cost in queries over event time, with many keys and with one. `make bench-views ARGS=scaling` runs it.

use std::cell::Cell;
use std::sync::mpsc;

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond_benches::Failure;
use millpond_benches::generated::{Generated, batches, mix};
use millpond_benches::loaded::medians;
use millpond_benches::usage::Meter;
use millpond_sql::Views;
use serde::{Deserialize, Serialize};
use serde_json::json;

const ROWS: [u64; 2] = [100_000, 1_000_000];
const ROWS_PER_BATCH: u64 = 20_000;
const ROUNDS: usize = 3;

const QUERIES: [(&str, &str); 7] = [
    ("over", "select v, max(v) over (partition by k order by ms range 10000 preceding) from e"),
    ("lag", "select v, lag(v, 1, 0) over (partition by k order by ms) from e"),
    ("first row", "select k, v from e qualify row_number() over (partition by k order by ms) = 1"),
    ("as of", "select e.v, r.v as w from e join r for system_time as of e.ms on e.k = r.key"),
    ("interval join", "select a.v, b.v as w from e a join e b on a.k = b.k and b.ms between a.ms and a.ms + 3"),
    (
        "absence",
        "select k, v from e a where not exists (
             select 1 from e b where a.k = b.k and b.v > 990 and b.ms between a.ms + 1 and a.ms + 10000)",
    ),
    (
        "pattern",
        "select low, high from e match_recognize (partition by k order by ms measures A.v as low, C.v as high
         pattern (A B+ C) within interval '10' second define B as B.v < prev(B.v), C as C.v > A.v)",
    ),
];

/// There is one for each millisecond.
#[derive(Clone, Serialize, Deserialize)]
struct Row {
    k: i64,
    v: i64,
    ms: i64,
}

/// Returns the CPU seconds, and the keys and the bytes that are stored at the end.
fn measure(sql: &str, keys: u64, rows: u64) -> Result<(f64, (u64, u64)), Failure> {
    let (place, (planned_up_to, planned), meter) = (tempfile::tempdir_in(".")?, mpsc::channel(), Meter::start()?);
    let builder = StreamingContext::builder("scaling").directory(place.path()).batch_interval(milliseconds(20));
    let context = builder.graceful_stop_timeout(minutes(10)).open(|graph| {
        let row = move |n| Row { k: (mix(n) % keys) as i64, v: (mix(!n) % 1000) as i64, ms: n as i64 };
        let source = graph.source("rows", Generated::new(batches(rows, ROWS_PER_BATCH), 1, row).tell(planned_up_to));
        let mut views = Views::new();
        if sql.contains("system_time") {
            let rates = source.clone().flat_map(|row| (row.ms % 10 == 0).then_some((row.k, row))).into_table("rates");
            views = views.table("r", &rates.versioned(seconds(1)).valid_from(|row| row.ms as u64))?;
        }
        let watermarks = Watermarks::bounded_out_of_orderness(seconds(1)).stand_still();
        let views = views.events("e", source.event_time("time", |row| row.ms as u64, watermarks))?;
        views.view::<(i64, i64)>("result", sql)?.stream()?.count().discard();
        Ok(())
    })?;
    let running = context.start()?;
    planned.recv()?;
    running.await_committed(running.progress().planned + milliseconds(60), minutes(10))?;
    running.stop_gracefully()?;
    let cpu_seconds = meter.used()?.cpu.as_secs_f64();
    let state = millpond::inspect::read_state(place.path())?;
    let of_view = state.operators().iter().chain(state.panes()).chain(state.collections());
    Ok((cpu_seconds, of_view.fold((0, 0), |(keys, bytes), one| (keys + one.keys, bytes + one.bytes))))
}

pub(crate) fn run() -> Result<(), Failure> {
    for ((name, sql), keys) in QUERIES.into_iter().flat_map(|query| [(query, 1000), (query, 1)]) {
        let stored = [Cell::default(), Cell::default()];
        let seconds = medians(ROUNDS, &|side| {
            measure(sql, keys, ROWS[side]).inspect(|(_, size)| stored[side].set(*size)).map(|(seconds, _)| seconds)
        })?;
        let (ratio, stored) = (seconds[1] / seconds[0], stored.map(Cell::into_inner));
        println!("{}", json!({ "query": name, "keys": keys, "cpu_seconds": seconds, "ratio": ratio, "keys_and_bytes": stored }));
    }
    Ok(())
}
