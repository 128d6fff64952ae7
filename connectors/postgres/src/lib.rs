//! PostgreSQL for Millpond. [`PostgresSink`] writes a stream to a table, and commits each batch's rows and its cursor in
//! one transaction. [`PostgresSource`] reads the rows of a table and all their changes.
//!
//! Use the `millpond` crate with the feature `postgres`, which re-exports this one as `millpond::postgres`. No type of
//! the client library appears in a public signature.

mod connection;
mod copies;
mod cursors;
mod error;
mod failpoint;
mod filled;
mod group;
mod mirror;
mod options;
mod parts;
mod places;
mod rivals;
mod rows;
mod schema;
mod session;
mod sink;
mod source;
mod table;
mod target;
#[cfg(feature = "tls")]
mod tls;
mod values;
mod waiting;
mod zones;

pub use rows::Rows;
pub use sink::PostgresSink;
pub use source::{AnyChange, Change, ChangeKind, Columns, PostgresReceiver, PostgresSource};
pub use source::{interval::seconds_and_nanos, text::elements_of};

/// What add-ons and language bindings need, and programs do not. It may change in any release.
pub mod extend {
    pub use crate::source::PostgresSourceTypes;
    pub use crate::source::texts::{TextKey, patch_texts, text_edit};
}
