//! Encodes records for columns, with the values of the fields that they skip.

use millpond_values::codec::{self, Codec, Document, Special};
use millpond_values::doubt::{Doubt, Doubts};
use millpond_values::json::check_nan;
use millpond_values::rules::Rules;
use millpond_values::{Error, ErrorKind, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::gaps::search;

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
        let search = search(structure, out);
        check_nan(search.has_nan)?;
        if !codec::is_named(out) {
            // A builder reads such records as documents, whose depth has a limit.
            return if structure.has(Special::Any) { Document::read(out, structure).map(drop) } else { Ok(()) };
        }
        Rules::First.cannot_keep("columns no longer depend on the order of a hash map, or on skipped fields");
        search.guessed.into_iter().for_each(note_guess);
        let Some(gap) = search.found.into_iter().find(|gap| gap.is_noted) else { return Ok(()) };
        let message = format!(
            "a record of type {} skips field `{}`, and serde does not show the value for its column. Remove the field's \
             `skip_serializing_if`, or map the records to a struct without it",
            std::any::type_name::<T>(),
            gap.name
        );
        Err(Error::new(ErrorKind::Program, message))
    }
}

pub(crate) fn note_guess(field: &str) {
    Doubts::here().part(field).note(
        Doubt::GUESSED_FIELD,
        1,
        format_args!("a record skips field `{field}`, whose value serde does not show"),
    );
}
