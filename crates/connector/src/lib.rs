//! Contracts between Millpond and its connectors: the [`source::Source`] and [`sink::Sink`] traits, batch times,
//! errors, the codec, plans, and the log that the engine and the connectors share. This crate contains no C code and no
//! engine.
//!
//! Applications depend on the `millpond` crate. A connector needs only this one. `millpond-testkit` has the conformance
//! tests that every source and sink must pass.

mod backoff;
pub mod batch;
mod blocking;
pub mod bytes;
mod chunk;
pub mod clock;
pub mod cluster;
#[doc(hidden)]
pub mod controls;
pub mod failpoints;
pub mod files;
#[cfg(test)]
mod formats_tests;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod incidents;
pub mod inspect;
#[cfg(test)]
mod json_tests;
#[doc(hidden)]
pub mod legacy;
pub mod log;
mod needs;
mod plan;
pub mod sink;
mod size;
pub mod source;
mod task;
pub mod time;

#[doc(hidden)]
pub use backoff::Backoff;
#[doc(hidden)]
pub use blocking::block_on;
pub use datum::Datum;
pub use error::{BoxError, Error, ErrorKind, Result};
#[doc(hidden)]
pub use legacy::{Inherited, Legacy};
#[doc(inline)]
pub use millpond_values::{codec, datum, error, json};
#[doc(hidden)]
pub use millpond_values::{guard, printable, recorded, remedy, texts, walk};
pub use needs::{Need, Needs};
pub use size::{gibibytes, mebibytes};
pub use time::{BatchTime, milliseconds, minutes, seconds};
