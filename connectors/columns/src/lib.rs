//! Turns records into Arrow columns: for Parquet files, and for SQL.
//!
//! Records are serializable values of any type. A struct has a column for each field. The elements of a tuple are columns too,
//! and a struct in it contributes its own. Any other record is one column.
//!
//! | field | column |
//! |---|---|
//! | numbers, `bool`, `String`, `char`, bytes | the same |
//! | `Option` | null if it is missing |
//! | a struct, a tuple | a struct |
//! | a list, an array, a map | the same |
//! | an enum without data | text |
//! | an enum with data, a recursive type, a map with other keys, a JSON value | JSON text |
//! | `i128`, `u128`, a decimal | text |

mod column;
mod declared;
mod encoder;
mod fields;
mod flat;
mod gaps;
mod meanings;
mod records;
mod types;
pub mod vectors;

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{FieldRef, Schema, SchemaRef};
use millpond_values::codec;
use millpond_values::codec::{Body, Fields, Structure, Type};
use millpond_values::recorded::Row;
use millpond_values::{BoxError, Error, ErrorKind, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use column::ColumnBuilder;
pub use declared::{Declared, FieldType};
pub use encoder::Encoder;
pub use fields::check_fields;
use flat::FlatBuilder;
pub use millpond_values::{
    cells::{self, Time, TimeKind},
    walk::names::Meaning,
};

/// The columns of a type.
///
/// ```
/// use millpond_columns::Columns;
/// use millpond_connector::codec;
///
/// let columns = Columns::of::<(String, u64)>(&["word", "total"])?;
/// let mut builder = columns.builder()?;
/// for (word, total) in [("apple", 3_u64), ("pear", 5)] {
///     let mut record = Vec::new();
///     codec::encode(&(word, total), &mut record)?;
///     builder.push(&record)?;
/// }
/// let batch = builder.finish()?;
/// assert_eq!(batch.schema().field(1).name(), "total");
/// assert_eq!(batch.num_rows(), 2);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Columns {
    described: Described,
    structure: Arc<Structure>,
    types: Arc<[Type]>,
    fields: Arc<[FieldRef]>,
}

/// Why a structure cannot be read.
const UNKNOWN: &str = "a part of the type is unknown. Likely causes: an alias of a variant, or a field that refuses most values. Map the \
                       records to a struct without it";

/// All that is needed to find the columns again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Described {
    structure: String,
    names: Vec<String>,
}

impl Columns {
    /// Returns the columns of `T`.
    ///
    /// `names` are for those that have no name of their own, which are called `_1`, `_2` ... otherwise, and `value` if there is
    /// only one.
    ///
    /// # Errors
    /// [`ErrorKind::Configuration`] if a part of the type is unknown, if two columns have the same name, or if the number of names
    /// is wrong.
    pub fn of<T: DeserializeOwned>(names: &[impl AsRef<str>]) -> Result<Self> {
        let structure = codec::Shape::of::<T>().text().to_owned();
        let names = names.iter().map(|name| name.as_ref().to_owned()).collect();
        Columns::find(Described { structure, names })
    }

    /// Returns the columns from their description.
    ///
    /// # Errors
    /// [`ErrorKind::Restore`] if it is damaged.
    pub fn from_description(description: &[u8]) -> Result<Self> {
        let damaged = |error| Error::new(ErrorKind::Restore, "a description of columns is damaged").with_source(error);
        Columns::find(serde_json::from_slice(description).map_err(damaged)?)
    }

    /// Returns a description to store beside encoded records.
    pub fn description(&self) -> Vec<u8> {
        // Texts have a JSON form.
        serde_json::to_vec(&self.described).unwrap_or_default()
    }

    fn find(described: Described) -> Result<Self> {
        let wrong =
            |what: String| Error::new(ErrorKind::Configuration, format!("columns of {}: {what}", described.structure));
        let structure = Structure::parse(&described.structure);
        let structure = structure.ok_or_else(|| wrong(UNKNOWN.into()))?;
        let (mut names, mut columns) = (described.names.iter(), Vec::new());
        let parts: &[Type] = match structure.root() {
            Type::Tuple(types) => types,
            root => std::slice::from_ref(root),
        };
        for (number, of) in parts.iter().enumerate() {
            if let Some(fields) = fields_of(&structure, of) {
                columns.extend(fields.iter().cloned());
                continue;
            }
            let name = match names.next() {
                Some(name) => name.clone(),
                None if parts.len() == 1 => "value".into(),
                None => format!("_{}", number + 1),
            };
            columns.push((name, of.clone()));
        }
        if let Some(name) = names.next() {
            return Err(wrong(format!("there is no column to be named `{name}`")));
        }
        for (number, (name, _)) in columns.iter().enumerate() {
            if columns[..number].iter().any(|(other, _)| other == name) {
                return Err(wrong(format!("two of them are named `{name}`")));
            }
        }
        let fields = columns.iter().map(|(name, of)| Arc::new(types::field(&structure, name, of))).collect();
        let types = columns.into_iter().map(|(_, of)| of).collect();
        Ok(Columns { described, structure: Arc::new(structure), types, fields })
    }

    /// Returns the names and types of the columns.
    pub fn schema(&self) -> SchemaRef {
        Arc::new(Schema::new(self.fields.to_vec()))
    }

    /// Returns whether a record lacks a field that is no `Option`, as with `skip_serializing`. It then needs
    /// [`nullable`](Self::nullable) columns.
    pub fn lacks_fields(&self, encoded: &[u8]) -> bool {
        self.lacking_field(encoded).is_some()
    }

    fn lacking_field(&self, encoded: &[u8]) -> Option<&str> {
        gaps::gaps(&self.structure, encoded).first().map(|gap| gap.name)
    }

    /// Returns the same columns, in which every field may be null. [`Encoder`] has an example.
    pub fn nullable(self) -> Self {
        let fields = self.fields.iter().map(|field| Arc::new(types::with_nullable_parts(field).with_nullable(true)));
        Columns { fields: fields.collect(), ..self }
    }

    /// Returns a builder without rows.
    ///
    /// # Errors
    /// [`ErrorKind::Program`] if Arrow refuses the columns.
    pub fn builder(&self) -> Result<ColumnsBuilder> {
        self.builder_as(&self.fields)
    }

    /// Returns a builder for other types than those of the [schema](Columns::schema), such as wider numbers, or dates in
    /// place of text. There is a field for each column. [`push`](ColumnsBuilder::push) refuses a value that does not fit.
    ///
    /// # Errors
    /// [`ErrorKind::Program`] if Arrow refuses the fields.
    pub fn builder_as(&self, fields: &[FieldRef]) -> Result<ColumnsBuilder> {
        let flat = FlatBuilder::new(&self.types, fields);
        let general = flat.is_none().then(|| general(fields)).transpose()?;
        Ok(ColumnsBuilder { columns: Columns { fields: fields.into(), ..self.clone() }, flat, general })
    }
}

fn general(fields: &[FieldRef]) -> Result<serde_arrow::ArrayBuilder> {
    serde_arrow::ArrayBuilder::from_arrow(fields).map_err(failed)
}

/// Returns the fields of a struct whose fields become columns.
fn fields_of<'a>(structure: &'a Structure, of: &Type) -> Option<&'a [(String, Type)]> {
    let Type::Named(number) = of else { return None };
    match structure.definition(*number) {
        Body::Struct(Fields::Named(fields)) if !structure.is_free_form(of) => Some(fields),
        _ => None,
    }
}

/// Collects rows.
#[derive(Debug)]
pub struct ColumnsBuilder {
    columns: Columns,
    /// Takes the records of a flat type, up to the first in the second codec.
    flat: Option<FlatBuilder>,
    general: Option<serde_arrow::ArrayBuilder>,
}

impl ColumnsBuilder {
    /// Appends a record that an [`Encoder`] or [`codec`] has encoded.
    ///
    /// # Errors
    /// [`ErrorKind::Program`] if the record is of another type.
    pub fn push(&mut self, encoded: &[u8]) -> Result<()> {
        let Columns { structure, types, fields, .. } = &self.columns;
        let builder = match (&mut self.flat, &mut self.general) {
            (_, Some(builder)) => builder,
            (Some(flat), None) if !codec::is_named(encoded) => return flat.push(encoded),
            (_, none) => none.insert(general(fields)?),
        };
        builder.push(Row { structure, columns: types, encoded }).map_err(|error| {
            match self.columns.lacking_field(encoded) {
                Some(name) => {
                    failed(format!("{error}. The record skips field `{name}`: make it an Option, or do not skip it"))
                }
                None => failed(error),
            }
        })
    }

    /// Returns the rows, and begins anew.
    ///
    /// # Errors
    /// [`ErrorKind::Program`] if Arrow refuses the columns.
    pub fn finish(&mut self) -> Result<RecordBatch> {
        let mut parts = Vec::from_iter(self.flat.as_mut().map(FlatBuilder::finish).transpose()?);
        parts.extend(self.general.as_mut().map(|builder| builder.to_record_batch()).transpose().map_err(failed)?);
        arrow_select::concat::concat_batches(&parts[0].schema(), &parts).map_err(failed)
    }
}

fn failed(error: impl Into<BoxError>) -> Error {
    Error::new(ErrorKind::Program, "cannot turn records into columns").with_source(error)
}

#[cfg(test)]
mod tests;
