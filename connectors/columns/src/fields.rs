//! Checks that a type writes the fields that it reads, because those are its columns.

use millpond_values::cells::Value;
use millpond_values::codec::{Body, Fields, Shape, Structure, Type};
use millpond_values::{Error, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Fails if a record writes a field that has no column, such as the tag of a struct, or a field that is renamed only for writing.
pub fn check_fields<T: Serialize + DeserializeOwned>(record: &T) -> Result<()> {
    let structure = Shape::of::<T>().structure();
    let Some(name) = Value::of(record).ok().and_then(|value| lost(structure, structure.root(), &value)) else {
        return Ok(());
    };
    Err(Error::configuration(format!(
        "{} writes the field `{name}`, but does not read it, so it has no column. Declare the columns with `schema`, or map the \
         records to a struct that reads what it writes",
        std::any::type_name::<T>()
    )))
}

fn lost(structure: &Structure, of: &Type, value: &Value<'_>) -> Option<String> {
    let lost = |of, value| lost(structure, of, value);
    match (of, value.plain()) {
        _ if structure.is_free_form(of) => None,
        (Type::Option(of), _) => lost(of, value),
        (Type::Seq(of), Value::List(values)) => values.iter().find_map(|value| lost(of, value)),
        (Type::Map(of), Value::Map(entries)) => entries.iter().find_map(|(_, value)| lost(&of.1, value)),
        (Type::Tuple(types), Value::List(values)) => types.iter().zip(values).find_map(|(of, value)| lost(of, value)),
        (Type::Named(number), plain) => match (structure.definition(*number), plain) {
            (Body::Struct(Fields::Tuple(types)), _) if types.len() == 1 => lost(&types[0], value),
            (Body::Struct(Fields::Named(fields)), Value::Record(_, written)) => {
                written.iter().find_map(|(name, value)| {
                    fields.iter().find(|(own, _)| own == name).map_or(Some(name.to_string()), |(_, of)| lost(of, value))
                })
            }
            _ => None,
        },
        _ => None,
    }
}
