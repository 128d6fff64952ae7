//! Whole values as one column, for keys and states whose Rust type is not at hand.

use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_schema::{DataType, Field, FieldRef};
use millpond_values::Result;
use millpond_values::codec::Structure;
use millpond_values::codec::{Document, Scalar, Special};
use millpond_values::recorded::Row;

use crate::gaps::gaps;
use crate::{failed, types};

/// Collects encoded values in one column.
#[derive(Debug)]
pub struct ColumnBuilder {
    structure: Option<Structure>,
    field: FieldRef,
    builder: serde_arrow::ArrayBuilder,
}

impl ColumnBuilder {
    /// Creates a builder for values of a structure. Without one, the column has the encoded bytes. If a part of it is
    /// unknown, the column is JSON text.
    ///
    /// # Errors
    /// [`Program`](millpond_values::ErrorKind::Program) if Arrow refuses the column.
    pub fn new(name: &str, structure: Option<Structure>) -> Result<Self> {
        let field = Arc::new(match &structure {
            Some(structure) if structure.has(Special::Unknown) => Field::new(name, DataType::Utf8, false),
            Some(structure) => types::with_nullable_parts(&types::field(structure, name, structure.root())),
            None => Field::new(name, DataType::Binary, false),
        });
        let builder = serde_arrow::ArrayBuilder::from_arrow(std::slice::from_ref(&field)).map_err(failed)?;
        Ok(ColumnBuilder { structure, field, builder })
    }

    /// Returns the name and type of the column.
    pub fn field(&self) -> &FieldRef {
        &self.field
    }

    /// Appends a value that [`codec`](millpond_values::codec) has encoded.
    ///
    /// # Errors
    /// [`Program`](millpond_values::ErrorKind::Program) if the value has another structure.
    pub fn push(&mut self, encoded: &[u8]) -> Result<()> {
        let Some(structure) = &self.structure else { return self.builder.push((encoded,)).map_err(failed) };
        if structure.has(Special::Unknown) {
            let value = Document::read(encoded, structure).unwrap_or(Document::Scalar(Scalar::Bytes(encoded)));
            return self.builder.push((serde_json::to_string(&value).map_err(failed)?,)).map_err(failed);
        }
        self.builder.push(Row { structure, columns: std::slice::from_ref(structure.root()), encoded }).map_err(failed)
    }

    /// Returns the skipped fields that [`push`](Self::push) makes null although they have a value. Each comes with the position
    /// of what contains it in the outermost struct or tuple.
    ///
    /// ```
    /// let builder = millpond_columns::ColumnBuilder::new("key", millpond_connector::codec::Structure::of::<u8>())?;
    /// assert_eq!(builder.unknown_fields(&[7], true).next(), None);
    /// # Ok::<(), millpond_connector::Error>(())
    /// ```
    pub fn unknown_fields(&self, encoded: &[u8], is_key: bool) -> impl Iterator<Item = (usize, &str)> {
        let described = self.structure.iter().filter(|structure| !structure.has(Special::Unknown));
        let gaps = described.flat_map(|structure| gaps(structure, encoded));
        gaps.filter(move |gap| gap.is_noted || is_key).map(|gap| (gap.part, gap.name))
    }

    /// Returns the values, and begins anew.
    ///
    /// # Errors
    /// [`Program`](millpond_values::ErrorKind::Program) if Arrow refuses the column.
    pub fn finish(&mut self) -> Result<ArrayRef> {
        Ok(self.builder.to_record_batch().map_err(failed)?.column(0).clone())
    }
}
