//! The types that the sink chooses for times, decimals, UUIDs and enums. They apply to new columns only.
//!
//! A field carries its choice as metadata, until it is matched with the column of a table.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields};
use millpond_columns::Meaning;
use serde::{Deserialize, Serialize};

use super::{ColumnType, declared, with_type};

const KEY: &str = "millpond.chosen";

/// What the values of a field stand for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Chosen {
    /// A new column gets this type.
    Type(ColumnType),
    /// The numbers are these members of an enum. A column of text gets their names.
    Members(Vec<(i64, String)>),
}

/// The choices by the paths of their fields.
pub(crate) type Choices = BTreeMap<String, Chosen>;

impl Chosen {
    pub(crate) fn for_meaning(meaning: Meaning) -> Option<Chosen> {
        Some(Chosen::Type(match meaning {
            Meaning::Decimal => ColumnType::Decimal { precision: 38, scale: 18 },
            Meaning::Instant => ColumnType::Timestamp,
            Meaning::Local => ColumnType::LocalTimestamp,
            Meaning::Date => ColumnType::Date,
            Meaning::OfDay => ColumnType::Time,
            Meaning::Uuid => ColumnType::Uuid,
            Meaning::Integer | Meaning::Duration => return None,
        }))
    }

    pub(crate) fn of(field: &Field) -> Option<Chosen> {
        serde_json::from_str(field.metadata().get(KEY)?).ok()
    }
}

/// Returns a field as a new column has it.
pub(crate) fn new_column(field: &Field) -> Field {
    let Some(chosen) = Chosen::of(field) else { return field.clone() };
    let plain = field.clone().with_metadata(Default::default());
    match chosen {
        Chosen::Type(to) => declared(&plain, "", to).map_or(plain, Arc::unwrap_or_clone),
        Chosen::Members(_) => plain,
    }
}

/// Returns the fields with their choices.
pub(super) fn marked(fields: &Fields, choices: &Choices) -> Fields {
    with_leaves(fields, &|field, path| match choices.get(path) {
        Some(chosen) => field.clone().with_metadata([(KEY.to_owned(), serde_json::json!(chosen).to_string())].into()),
        None => field.clone(),
    })
}

/// Returns the columns of a Parquet file. With `keeps_text`, they match files that were written without choices.
pub(super) fn in_file(fields: &Fields, keeps_text: bool) -> Fields {
    with_leaves(fields, &|field, _| match Chosen::of(field).filter(|_| keeps_text) {
        None => new_column(field),
        Some(Chosen::Type(_)) => field.clone().with_metadata(Default::default()),
        Some(Chosen::Members(_)) => Field::new(field.name(), DataType::Utf8, field.is_nullable()),
    })
}

type Change<'a> = &'a dyn Fn(&Field, &str) -> Field;

/// Changes the fields that have no parts, except the keys of maps. `change` also gets their paths.
fn with_leaves(fields: &Fields, change: Change<'_>) -> Fields {
    fields.iter().map(|field| changed(field, field.name(), change)).collect()
}

fn changed(field: &Field, path: &str, change: Change<'_>) -> FieldRef {
    let data = match field.data_type() {
        DataType::List(element) => DataType::List(changed(element, path, change)),
        DataType::Map(entries, is_sorted) => {
            let DataType::Struct(pair) = entries.data_type() else { unreachable!("the entries of a map are structs") };
            let pair = [pair[0].clone(), changed(&pair[1], path, change)];
            DataType::Map(with_type(entries, DataType::Struct(pair.into())), *is_sorted)
        }
        DataType::Struct(parts) => DataType::Struct(
            parts.iter().map(|part| changed(part, &format!("{path}.{}", part.name()), change)).collect(),
        ),
        _ => return Arc::new(change(field, path)),
    };
    with_type(field, data)
}
