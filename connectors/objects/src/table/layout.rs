//! Descriptions of a table and its data files, and the errors that both formats report.

use std::collections::BTreeMap;

use arrow_schema::Fields;
use millpond_connector::{BoxError, Error, ErrorKind};
use serde_json::Value;

use super::scalar::{Partition, Statistics};
use super::transform::Transform;

/// What the program says about its table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Definition {
    pub(crate) partition_by: Vec<String>,
    pub(crate) properties: BTreeMap<String, String>,
}

/// How records are written to a table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Layout {
    /// The columns of the records, with the types of the table.
    pub(crate) fields: Fields,
    /// Positions of the partition columns, each with its transform.
    pub(crate) partition_by: Vec<(usize, Transform)>,
    /// Positions of the columns that files contain.
    pub(crate) stored: Vec<usize>,
    /// Positions of the required columns in which an empty text would become null.
    pub(crate) non_empty: Vec<usize>,
}

/// A file that is written, but not committed.
pub(crate) struct DataFile {
    /// Relative to the table.
    pub(crate) path: String,
    pub(crate) partition: Partition,
    pub(crate) bytes: i64,
    pub(crate) rows: i64,
    pub(crate) statistics: Vec<Statistics>,
}

/// The data files of a table, by path.
pub(crate) type LiveFiles = BTreeMap<String, LiveFile>;

/// What the log of a Delta table says about a file.
#[derive(Default)]
pub(crate) struct LiveFile {
    /// The texts of the partition columns that the file lacks, as an object.
    pub(crate) partition: Value,
    /// The descriptor of its deletion vector, or null.
    pub(crate) vector: Value,
    pub(crate) bytes: u64,
}

/// The files that a commit removes, by path.
pub(crate) type Replaced = BTreeMap<String, Replacement>;

pub(crate) struct Replacement {
    /// The vector that the file had. With another one, the rest is out of date.
    pub(crate) vector: Value,
    pub(crate) rest: Rest,
}

/// Where the rows of a removed file are that still count.
pub(crate) enum Rest {
    Nothing,
    /// A new file in the same partition.
    File(DataFile),
    /// The same file with another deletion vector. `rows` includes the deleted ones.
    #[cfg_attr(not(feature = "delta"), allow(dead_code, reason = "only Delta has vectors"))]
    Marked {
        descriptor: Value,
        rows: u64,
    },
}

pub(crate) fn unsupported(feature: &str) -> Error {
    Error::configuration(format!(
        "the table uses {feature}, which this sink does not support. Write to a table without it"
    ))
}

pub(crate) fn failed(error: impl Into<BoxError>) -> Error {
    Error::new(ErrorKind::Program, "cannot write a file of the table").with_source(error)
}

pub(crate) fn malformed(what: &str) -> Error {
    Error::configuration(format!(
        "the metadata of the table is malformed: {what}. Restore it, or write to another table"
    ))
}
