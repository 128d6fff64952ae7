//! The values of a program: how Millpond stores them, writes them as JSON, and turns them into the cells of other systems.
//! The errors that this takes are here too.
//!
//! Use `millpond`, or `millpond-connector` for a connector. Both re-export what a program needs of this crate.

#[cfg(feature = "trees")]
#[doc(hidden)]
pub mod cells;
pub mod codec;
pub mod datum;
pub mod error;
#[doc(hidden)]
pub mod guard;
pub mod json;
#[doc(hidden)]
pub mod legacy;
#[doc(hidden)]
pub mod printable;
#[doc(hidden)]
pub mod reasons;
pub mod recorded;
#[doc(hidden)]
pub mod remedy;
#[doc(hidden)]
pub mod texts;
#[doc(hidden)]
pub mod walk;

pub use datum::Datum;
pub use error::{BoxError, Error, ErrorKind, Result};
