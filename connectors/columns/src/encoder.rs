//! Encodes records for columns, with the values of the fields that they skip.

use millpond_values::codec::{self, Codec, Document, Special};
use millpond_values::{Error, ErrorKind, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::gaps::gaps;

/// Encodes records for a [`ColumnsBuilder`](crate::ColumnsBuilder). The bytes do not depend on the order of hash maps.
///
/// ```
/// use millpond_columns::{Columns, Encoder};
///
/// let mut encoded = Vec::new();
/// Encoder::default().encode(&serde_json::json!({"cents": 5}), &mut encoded)?;
/// let columns = Columns::of::<serde_json::Value>(&["details"])?;
/// assert!(!columns.lacks_fields(&encoded));
/// columns.nullable().builder()?.push(&encoded)?;
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Debug)]
pub struct Encoder<T> {
    codec: Codec<T>,
}

impl<T: Serialize + DeserializeOwned> Default for Encoder<T> {
    fn default() -> Self {
        Encoder { codec: Codec::new() }
    }
}

impl<T: Serialize + DeserializeOwned> Encoder<T> {
    /// Replaces the content of `out` with a record.
    ///
    /// # Errors
    /// [`Program`](millpond_values::ErrorKind::Program) if the record does not have the structure that its type reads, and
    /// would not come back. Also if it skips a field whose value cannot be found.
    pub fn encode(&self, record: &T, out: &mut Vec<u8>) -> Result<()> {
        out.clear();
        self.codec.encode_for_columns(record, out)?;
        let structure = self.codec.shape().structure();
        if !codec::is_named(out) {
            // A builder reads such records as documents, whose depth has a limit.
            return if structure.has(Special::Any) { Document::read(out, structure).map(drop) } else { Ok(()) };
        }
        gaps(structure, out).iter().find(|gap| gap.is_noted).map_or(Ok(()), |gap| Err(unknown_value::<T>(gap.name)))
    }
}

/// Returns the error for a skipped field whose value was not found.
pub(crate) fn unknown_value<T>(field: &str) -> Error {
    let message = format!(
        "a record of type {} skips field `{field}`, and serde does not show the value for its column. Remove the field's \
         `skip_serializing_if`, or map the records to a struct without it",
        std::any::type_name::<T>()
    );
    Error::new(ErrorKind::Program, message)
}
