//! What the tests of all crates share. `depth` decides how much a random test tries, and `process` runs a test in a
//! process of its own.

mod depth;
mod process;

pub use depth::{cases, repetitions, seed};
pub use process::{built, in_own_process, on_small_disk};

/// Returns the count of each place with incidents of this kind, from metrics in the text format of Prometheus.
pub fn incidents(metrics: &str, kind: &str) -> std::collections::BTreeMap<String, u64> {
    let label = format!("kind=\"{kind}\",place=\"");
    let series = metrics.lines().filter_map(|line| line.split_once(&label)?.1.split_once("\"} "));
    series.map(|(place, count)| (place.to_owned(), count.parse().expect("a count"))).collect()
}
