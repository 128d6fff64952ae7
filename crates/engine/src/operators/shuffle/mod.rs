//! Moves records between the tasks of a cluster, and keeps the bounds of their batches (crates/engine/DECISIONS.md, "A batch arrives whole").
//!
//! - `label`: the task and the batch of a shuffled record
//! - `operator`: `shuffle` and `gather`; `inbox`: what has arrived and is not delivered yet
//! - `ledger`: which batches are complete
//! - `receive`, `send`: the two ends of the shuffles in a batch
//! - `empty`: which batches without input the shuffles need, and what becomes of their results in a drain
//! - `requests`: the ids and failures of requests, which travel beside the records
//! - `streams`: what operators declare; `earlier`: what they learn of the stored program
//!
//! A *round* is what all tasks have sent for one batch time. Operators without state compute each round as a batch of its own.

pub(crate) mod earlier;
mod empty;
pub(crate) mod inbox;
pub(crate) mod label;
pub(crate) mod ledger;
pub(crate) mod operator;
pub(crate) mod receive;
mod requests;
mod send;
mod streams;
