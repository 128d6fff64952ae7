//! Files in object stores and on HDFS for Millpond. [`ObjectFiles`] gives the file source the objects below a prefix.
//! [`ObjectSink`] writes objects of a sensible size, and each result exactly once. `DeltaSink` and `IcebergSink` append to tables.
//!
//! Use the `millpond` crate with one of the features `s3`, `gcs`, `azure`, `hdfs`, `delta` and `iceberg`, which re-exports this one as
//! `millpond::objects`. No type of the client libraries appears in a public signature.

#[cfg(feature = "s3")]
pub mod aws;
#[cfg(any(feature = "s3", feature = "gcs", feature = "azure"))]
mod clients;
mod commits;
#[cfg(feature = "delta")]
mod delta;
mod failpoint;
mod files;
mod format;
#[cfg(feature = "iceberg")]
mod iceberg;
mod location;
mod outbox;
#[cfg(feature = "parquet")]
mod parquet;
mod requests;
#[cfg(any(feature = "s3", feature = "gcs", feature = "azure"))]
mod settings;
#[cfg(feature = "parquet")]
mod shape;
mod shipper;
mod sink;
#[cfg(feature = "parquet")]
mod source;
#[cfg(feature = "tables")]
mod table;
mod urls;

#[cfg(feature = "delta")]
pub use delta::{Delta, DeltaSink};
pub use files::ObjectFiles;
#[cfg(feature = "iceberg")]
pub use iceberg::{Iceberg, IcebergSink};
pub use sink::ObjectSink;
#[cfg(feature = "tables")]
pub use table::sink::TableSink;
#[cfg(feature = "parquet")]
pub use {self::parquet::Parquet, millpond_columns::FieldType, shape::ColumnType, source::ParquetFiles};

/// What add-ons and language bindings need, and programs do not. It may change in any release.
pub mod extend {
    #[cfg(feature = "tables")]
    pub use crate::table::sink::TableSinkEnums;
    #[cfg(feature = "parquet")]
    pub use crate::{sink::parquet::ObjectSinkEnums, source::parquet_row, source::unpack_parquet};
}
