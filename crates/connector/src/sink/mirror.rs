//! [`Mirror`]: sinks that keep a copy of a table.

use super::{IntoSink, Records};
use crate::error::Result;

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
}
