//! What add-ons and language bindings need of the engine, and programs do not. SQL, the models and the Python package use nothing
//! else beyond the API of programs. Unlike that API, this module may change in any release.
//!
//! An operator of your own seldom needs it: see `examples/operators` first.
//!
//! - The traits add methods to streams, tables, graphs and connectors. They pass records on in pieces, name the steps of another
//!   language, and say what the engine cannot see in an opaque function, such as that it accumulates.
//! - [`codec`] and [`walk`] describe the types of values, and [`hash`] places keys.
//! - [`guard`], [`incidents`], [`printable`] and [`remedy`] call the code of users, and report what goes wrong in it.
//! - [`FileRecords`] and [`DecodeRow`] read files without a Rust type.

pub use millpond_connector::extend::*;
pub use millpond_connector::{Backoff, Inherited, Legacy, clock, codec, guard, incidents, printable, remedy, walk};
pub use millpond_engine::extend::*;
pub use millpond_engine::testing;
pub use millpond_files::extend::*;
pub use millpond_files::file_records::FileRecords;
pub use millpond_files::{Cell, DecodeRow, Row, export_csv_row};
#[cfg(feature = "kafka")]
pub use millpond_kafka::extend::*;
#[cfg(any(feature = "s3", feature = "gcs", feature = "azure", feature = "hdfs", feature = "parquet"))]
#[allow(unused_imports, reason = "without Parquet it is empty")]
pub use millpond_objects::extend::*;
#[cfg(feature = "postgres")]
pub use millpond_postgres::extend::*;
