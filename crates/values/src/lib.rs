//! The values of a program: how Millpond stores them, writes them as JSON, and turns them into the cells of other systems.
//! The errors that this takes are here too.
//!
//! Use `millpond`, or `millpond-connector` for a connector. Both re-export what a program needs of this crate.

#[cfg(feature = "trees")]
#[expect(missing_docs, reason = "only Millpond's own crates use it")]
pub mod cells;
pub mod codec;
pub mod datum;
pub mod error;
#[expect(missing_docs, reason = "only Millpond's own crates use it")]
pub mod guard;
pub mod json;
pub mod legacy;
pub mod printable;
pub mod reasons;
pub mod recorded;
#[expect(missing_docs, reason = "only Millpond's own crates use it")]
pub mod remedy;
pub mod texts;
#[expect(missing_docs, reason = "only Millpond's own crates use it")]
pub mod walk;

pub use datum::Datum;
pub use error::{BoxError, Error, ErrorKind, Result};
