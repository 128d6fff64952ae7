//! Contracts between Millpond and its connectors: the [`source::Source`] and [`sink::Sink`] traits, batch times,
//! errors, the codec, plans, and the log that the engine and the connectors share. This crate contains no C code and no
//! engine.
//!
//! Applications depend on the `millpond` crate. A connector needs only this one. `millpond-testkit` has the conformance
//! tests that every source and sink must pass.

// The helpers of the tests name this crate as other crates do.
#[cfg(test)]
extern crate self as millpond_connector;

mod backoff;
pub mod batch;
mod blocking;
pub mod bytes;
mod chunk;
pub mod clock;
pub mod cluster;
pub mod controls;
pub mod failpoints;
pub mod files;
#[cfg(test)]
#[path = "../../../tests/formats_page.rs"]
mod formats_page;
#[cfg(test)]
mod formats_tests;
#[expect(missing_docs, reason = "only Millpond's own crates use it")]
pub mod http;
#[expect(missing_docs, reason = "only Millpond's own crates use it")]
pub mod incidents;
pub mod inspect;
#[cfg(test)]
mod json_tests;
#[expect(missing_docs, reason = "only Millpond's own crates use it")]
pub mod legacy;
pub mod log;
mod needs;
mod plan;
mod process;
mod queue;
mod receiver;
pub mod sink;
mod size;
mod socket;
pub mod source;
mod task;
#[cfg(test)]
#[path = "../../../testing/support/sources.rs"]
#[allow(dead_code, reason = "two crates share it")]
mod testing;
pub mod time;

pub use backoff::Backoff;
pub use blocking::block_on;
pub use datum::Datum;
pub use error::{BoxError, Error, ErrorKind, Result};
pub use legacy::{Inherited, Legacy};
#[doc(inline)]
pub use millpond_values::{codec, datum, error, json};
pub use millpond_values::{guard, printable, recorded, remedy, texts, walk};
pub use needs::{Need, Needs};
pub use process::Process;
pub use size::{gibibytes, mebibytes};
pub use time::{BatchTime, milliseconds, minutes, seconds};

/// What add-ons and language bindings need, and programs do not. It may change in any release.
pub mod extend {
    pub use crate::receiver::{ReceiverSourceHints, request_channel, request_digest};
}
