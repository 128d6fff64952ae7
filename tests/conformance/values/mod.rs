//! A value comes back as it went in, from every place that stores it, also after SIGKILL and after a change of its type.
//!
//! - `types`, `versions` and `tables`: the types, and some values of each
//! - `places`: a pipeline for each place that stores values
//! - `process`: runs these pipelines in a process, and kills it
//! - `ledger`: the program whose directories are in `fixtures/values`

mod evolution;
mod keys;
mod ledger;
mod places;
mod process;
mod released;
mod round_trips;
mod shuffles;
mod tables;
mod types;
mod versions;
mod windows;

trait Storable: serde::Serialize + serde::de::DeserializeOwned + Clone + Send + Sync + 'static {}

impl<T: serde::Serialize + serde::de::DeserializeOwned + Clone + Send + Sync + 'static> Storable for T {}

#[track_caller]
fn assert_says(message: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| message.contains(part)), "expected {parts:?} in: {message}");
}
