//! Continues what earlier releases stored without a server.
//!
//! - `operators`: a use of each stateful operator
//! - `state`: their fixtures, by backend and kind of checkpoint
//! - `corrected`: the results among them that a later release has changed
//! - `labels`: features that wait for their timeout
//! - `connectors`: the fixtures of local sources and sinks
//! - `rescued`: windows that have dropped unreadable values
//! - `tables`, `removals`: rows and states with their deletions
//! - `skipped`: the row that a failed reader of a table keeps
//! - `parquet`: a position in a Parquet file
//! - `json`: replays of batches that had another parser and encoder
//! - `silence`: windows that a paced watermark has closed, and two sinks at different batches
//! - `existing`: files that the first start has skipped
//! - `values`: the second codec, and blocks with shapes
//! - `answers`: recorded answers, open calls and skipped records
//! - `pushes`: ids, and gaps in sequence numbers
//! - `requests`: the digests and failures that ids remember
//! - `trailing`: the output that waits for a trailing sink
//! - `service`: a store, answered requests, withdrawn plans and rolling files
//! - `calendar`: windows of the calendar, and the safeguards of watermarks
//! - `stored`: reads a fixture's output and checkpoint
//! - `coverage`: finds operators and connectors without a fixture
//! - `newer`: this build refuses the data of a later one

mod answers;
#[path = "../api.rs"]
mod api;
mod calendar;
mod connectors;
mod corrected;
mod coverage;
mod entities;
mod existing;
mod groups;
mod json;
mod labels;
mod large_keys;
mod newer;
mod operators;
mod parquet;
mod pushes;
mod removals;
mod requests;
mod rescued;
mod service;
mod silence;
mod skipped;
mod state;
mod stored;
mod tables;
mod trailing;
mod values;
