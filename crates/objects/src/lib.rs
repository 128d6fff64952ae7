//! Files in object stores and on HDFS for Millpond. [`ObjectFiles`] gives the file source the objects below a prefix.
//! [`ObjectSink`] writes objects of a sensible size, and each result exactly once.
//!
//! Use the `millpond` crate with one of the features `s3`, `gcs`, `azure` and `hdfs`, which re-exports this one as
//! `millpond::objects`. No type of the client libraries appears in a public signature.

#[cfg(feature = "s3")]
#[doc(hidden)]
pub mod aws;
mod commits;
mod failpoint;
mod files;
mod format;
mod location;
mod outbox;
#[cfg(feature = "parquet")]
mod parquet;
#[cfg(feature = "s3")]
mod profile;
mod requests;
mod shipper;
mod sink;

pub use files::ObjectFiles;
#[cfg(feature = "parquet")]
pub use parquet::Parquet;
pub use sink::ObjectSink;
