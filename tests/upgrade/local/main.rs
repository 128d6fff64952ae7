//! Continues what earlier releases stored without a server.
//!
//! - `operators`: a use of each stateful operator
//! - `state`: their fixtures, by backend and kind of checkpoint
//! - `corrected`: the results among them that later rules have changed
//! - `labels`: features that wait for their timeout
//! - `connectors`: the fixtures of local sources and sinks
//! - `rescued`: windows that have dropped unreadable values
//! - `tables`, `removals`: rows and states with their deletions
//! - `rules`: replays of batches that were computed by older rules
//! - `values`: the second codec, and blocks with shapes
//! - `answers`: recorded answers, open calls and skipped records
//! - `pushes`: ids, and gaps in sequence numbers
//! - `service`: a store, answered requests, withdrawn plans and rolling files
//! - `calendar`: windows of the calendar, and the safeguards of watermarks
//! - `stored`: reads a fixture's output and checkpoint
//! - `coverage`: finds operators and connectors without a fixture
//! - `newer`: the other direction, in which this build meets data of a later one

mod answers;
mod calendar;
mod connectors;
mod corrected;
mod coverage;
#[path = "../edition.rs"]
mod edition;
mod groups;
mod labels;
mod large_keys;
mod newer;
mod operators;
mod pushes;
mod removals;
mod rescued;
mod rules;
mod service;
mod state;
mod stored;
mod tables;
mod values;
