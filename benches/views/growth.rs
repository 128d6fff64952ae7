//! What a batch of a view costs with ten times the stored rows. `make bench-views ARGS=growth` runs it.

use std::path::Path;

use millpond_benches::Failure;
use millpond_benches::generated::{batches, mix};
use millpond_benches::loaded::{measure, medians};
use millpond_sql::Views;
use serde::{Deserialize, Serialize};
use serde_json::json;

const ROWS: [u64; 2] = [100_000, 1_000_000];
const CHANGES: u64 = 100_000;
const CHANGES_PER_BATCH: u64 = 1000;
const ROUNDS: usize = 3;

const QUERIES: [&str; 5] = [
    "select card, sum(cents) from sales group by card",
    "select shop, max(cents) from sales group by shop",
    "select shop, count(distinct card) from sales group by shop",
    "select key, cents from sales order by cents desc limit 10",
    "select a.cents, b.shop from sales a join sales b on a.earlier = b.key",
];

/// There are 100 shops, and a card for every ten rows.
#[derive(Clone, Serialize, Deserialize)]
struct Sale {
    shop: u64,
    card: u64,
    earlier: u64,
    cents: u64,
}

fn seconds(sql: &str, rows: u64) -> Result<f64, Failure> {
    let (seconds, results) = measure(Path::new("."), rows, batches(CHANGES, CHANGES_PER_BATCH), |numbers| {
        let sale = move |n| {
            let [shop, card, earlier, cents] = [100, rows / 10, rows, 1 << 30].map(|limit| mix(mix(n) ^ limit) % limit);
            // The prime spreads the changes.
            (n * 7919 % rows, Sale { shop, card, earlier, cents })
        };
        let views = Views::new().table("sales", &numbers.map(sale).into_table("sales"));
        views.and_then(|views| views.view::<(u64, u64)>("result", sql)?.weighted()).expect("a valid query").map(drop)
    })?;
    if results > 0 { Ok(seconds) } else { Err(format!("`{sql}` has no results").into()) }
}

pub(crate) fn run() -> Result<(), Failure> {
    for sql in QUERIES {
        let times = medians(ROUNDS, &|side| seconds(sql, ROWS[side]))?;
        let batch_ms = times.map(|seconds| 1000.0 * seconds / (CHANGES / CHANGES_PER_BATCH) as f64);
        println!("{}", json!({ "query": sql, "rows": ROWS, "batch_ms": batch_ms, "ratio": times[1] / times[0] }));
    }
    Ok(())
}
