//! Contracts between Millpond and its connectors: the [`source::Source`] and [`sink::Sink`] traits, batch times,
//! errors, the codec, plans, and the log that the engine and the connectors share. This crate contains no C code and no
//! engine.
//!
//! Applications depend on the `millpond` crate. A connector needs only this one. `millpond-testkit` has the conformance
//! tests that every source and sink must pass.

pub mod batch;
pub mod bytes;
mod chunk;
pub mod clock;
pub mod cluster;
pub mod codec;
#[doc(hidden)]
pub mod controls;
pub mod datum;
mod deprecated;
pub mod doubt;
pub mod error;
pub mod failpoints;
pub mod files;
#[cfg(test)]
mod formats_tests;
#[doc(hidden)]
pub mod guard;
pub mod inspect;
pub mod json;
pub mod log;
mod needs;
mod plan;
#[doc(hidden)]
pub mod printable;
pub mod rules;
pub mod sink;
mod size;
pub mod source;
mod task;
pub mod time;

pub use datum::Datum;
pub use doubt::Doubt;
pub use error::{BoxError, Error, ErrorKind, Result};
pub use needs::{Need, Needs};
pub use size::{gibibytes, mebibytes};
pub use time::{BatchTime, milliseconds, minutes, seconds};
