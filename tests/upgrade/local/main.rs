//! Continues what earlier releases stored without a server.
//!
//! - `operators`: a use of each stateful operator
//! - `state`: their fixtures, by backend and kind of checkpoint
//! - `connectors`: the fixtures of local sources and sinks
//! - `stored`: reads a fixture's output and checkpoint
//! - `newer`: the other direction, in which this build meets data of a later one

mod connectors;
mod newer;
mod operators;
mod state;
mod stored;
