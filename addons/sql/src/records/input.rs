//! The columns of a Rust type, as they are stored and as SQL sees them.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use millpond::Result;
use millpond::extend::codec::{Body, Fields, Shape, Structure, Type};
use millpond::extend::walk::names::Meaning;
use millpond_columns::Columns;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{failed, types};

#[derive(Clone, Debug)]
pub(crate) struct Input {
    pub(crate) stored: Columns,
    schema: SchemaRef,
}

impl Input {
    pub(crate) fn of<T: DeserializeOwned>() -> Result<Self> {
        let (stored, shape) = (Columns::of::<T>(&[""; 0])?, Shape::of::<T>());
        // A `TimeDelta` that is the whole record has a column for each of its numbers.
        let structure =
            Structure::parse(shape.meant_text()).filter(|meant| meant.meaning(meant.root()) != Some(Meaning::Duration));
        let structure = structure.unwrap_or_else(|| shape.structure().clone());
        let parts =
            if let Type::Tuple(parts) = structure.root() { &parts[..] } else { std::slice::from_ref(structure.root()) };
        let columns = parts.iter().flat_map(|of| match body(&structure, of) {
            Some(Fields::Named(fields)) if !structure.is_free_form(of) => fields.iter().map(|(_, of)| of).collect(),
            _ => vec![of],
        });
        let schema = stored.schema();
        let fields = columns.zip(schema.fields()).map(|(of, field)| typed_field(&structure, of, field));
        Ok(Input { schema: Arc::new(Schema::new(Vec::from_iter(fields))), stored })
    }

    pub(crate) fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// Returns for each column whether it is a field of a struct.
    pub(crate) fn are_named(&self) -> Vec<bool> {
        self.stored.are_named()
    }

    /// Returns records with the types of [`schema`](Self::schema).
    pub(crate) fn chunks<T: Serialize + DeserializeOwned>(&self, records: &[T]) -> Result<Vec<RecordBatch>> {
        let typed = |chunk: &RecordBatch| {
            let columns = chunk.columns().iter().zip(self.schema.fields()).map(|(column, field)| {
                types::convert(column, field)
                    .map_err(|error| failed(error).context(format!("column `{}`", field.name())))
            });
            RecordBatch::try_new(self.schema(), columns.collect::<Result<_>>()?).map_err(failed)
        };
        super::to_chunks(&self.stored, records)?.iter().map(typed).collect()
    }
}

fn body<'s>(structure: &'s Structure, of: &Type) -> Option<&'s Fields> {
    let Type::Named(number) = of else { return None };
    if let Body::Struct(fields) = structure.definition(*number) { Some(fields) } else { None }
}

/// Returns the stored column of a type with the SQL types of its parts.
pub(crate) fn typed_field(structure: &Structure, of: &Type, stored: &Field) -> Field {
    stored.clone().with_data_type(match structure.meaning(of) {
        Some(Meaning::Decimal) => types::DECIMAL,
        Some(Meaning::Integer) => DataType::Decimal256(39, 0),
        Some(Meaning::Instant) => types::instant(),
        Some(Meaning::Local) => types::LOCAL,
        Some(Meaning::Date) => DataType::Date32,
        Some(Meaning::OfDay) => types::TIME,
        Some(Meaning::Duration) => types::DURATION,
        Some(Meaning::Uuid) => return types::uuid(stored.name()).with_nullable(stored.is_nullable()),
        None => match (of, body(structure, of)) {
            (Type::Option(of), _) => return typed_field(structure, of, stored),
            (_, Some(Fields::Tuple(only)))
                if only.len() == 1 && (stored.data_type().is_nested() || !structure.is_free_form(of)) =>
            {
                return typed_field(structure, &only[0], stored);
            }
            (Type::Tuple(parts), _) | (_, Some(Fields::Tuple(parts))) => {
                typed_parts(structure, parts.iter().collect(), stored)
            }
            (_, Some(Fields::Named(fields))) => {
                typed_parts(structure, fields.iter().map(|(_, of)| of).collect(), stored)
            }
            (Type::Seq(of), _) => typed_parts(structure, vec![of], stored),
            (Type::Map(entry), _) => typed_parts(structure, vec![&entry.0, &entry.1], stored),
            _ => stored.data_type().clone(),
        },
    })
}

fn typed_parts(structure: &Structure, parts: Vec<&Type>, stored: &Field) -> DataType {
    let typed = |(of, field): (&&Type, &FieldRef)| typed_field(structure, of, field);
    match stored.data_type() {
        DataType::Struct(fields) => DataType::Struct(parts.iter().zip(fields).map(typed).collect()),
        DataType::List(element) if parts.iter().all(|of| *of == parts[0]) => {
            DataType::List(typed((&parts[0], element)).into())
        }
        DataType::List(element) => DataType::Struct(
            parts.iter().zip(1..).map(|(of, number)| typed((of, element)).with_name(format!("_{number}"))).collect(),
        ),
        DataType::Map(entry, is_sorted) => {
            DataType::Map(Field::clone(entry).with_data_type(typed_parts(structure, parts, entry)).into(), *is_sorted)
        }
        other => other.clone(),
    }
}
