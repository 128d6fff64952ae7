//! [`Mirror`] and [`MirrorAll`]: sinks that keep a copy of a table, or of all tables of a database.

use std::sync::Arc;

use super::{IntoSink, Records};
use crate::error::Result;
use crate::source::{Origin, OriginTable, TextRow};

/// Encodes a key and its row. With `true`, that row was removed.
pub type EncodeRow<K, R> = Box<dyn Fn(&K, &R, bool, &mut Records) -> Result<()> + Send + Sync>;

/// A sink that can replace and remove rows: the argument of `MaterializedTable::mirror`. Each batch has at most one record for a key.
///
/// ```
/// use millpond_connector::sink::{EncodeRow, Mirror, Sink};
///
/// /// A store that deletes a key which comes without a value.
/// struct Cache<S>(S);
///
/// impl<S: Sink> Mirror<String, String> for Cache<S> {
///     type Sink = S;
///
///     fn into_mirror(self) -> millpond_connector::Result<(S, EncodeRow<String, String>)> {
///         Ok((self.0, Box::new(|key, row, is_removed, out| {
///             out.push(Some(key.as_bytes()), (!is_removed).then_some(row.as_bytes()));
///             Ok(())
///         })))
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    note = "a mirror is a `PostgresSink`, `KafkaSink`, `DeltaSink` or `IcebergSink`. For others, write `updates()`"
)]
pub trait Mirror<K, R> {
    /// The sink.
    type Sink: IntoSink;

    /// Returns the sink and its encoder.
    ///
    /// # Errors
    /// The settings do not allow it to replace rows.
    fn into_mirror(self) -> Result<(Self::Sink, EncodeRow<K, R>)>;

    /// Learns that the rows are those of a table in a database, whose types a new copy should get. Default: does nothing.
    fn copies(&mut self, _table: OriginTable) {}
}

/// What a batch has done to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowChange {
    /// The mirror has no row with its key.
    Inserted,
    /// It replaces the row with its key.
    Updated,
    /// It is the row that the mirror has to remove.
    Removed,
}

/// Encodes a row, which follows the name of its table in the source.
pub type EncodeTexts = Box<dyn Fn(&str, &TextRow, RowChange, &mut Records) -> Result<()> + Send + Sync>;

/// A sink that keeps a table for each table of a database: the argument of `Tables::mirror`.
#[diagnostic::on_unimplemented(note = "a mirror of all tables is a `PostgresSink`, `DeltaSink` or `IcebergSink`")]
pub trait MirrorAll {
    /// The sink.
    type Sink: IntoSink;

    /// Returns the sink and its encoder.
    ///
    /// # Errors
    /// A setting is only for a single table.
    fn into_mirror_of(self, origin: Arc<dyn Origin>) -> Result<(Self::Sink, EncodeTexts)>;
}
