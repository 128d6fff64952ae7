#![doc = include_str!("../README.md")]

mod batches;
mod clock;
mod collecting;
pub mod conformance;
mod kills;
mod output;
mod pond;

pub use batches::{InputBatches, batches};
pub use clock::ManualClock;
pub use collecting::{Collected, CollectedRecord, CollectingSink, Collection};
pub use kills::KillTest;
pub use output::{Output, OutputBatches};
pub use pond::{KeyValue, TestPond, compare_schedules, json};
