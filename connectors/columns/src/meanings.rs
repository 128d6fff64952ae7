//! Finds the columns whose texts and bytes stand for times, decimals and UUIDs.

use millpond_values::Result;
use millpond_values::codec::{Body, Fields, Shape, Structure, Type};
use millpond_values::walk::names::Meaning;
use serde::de::DeserializeOwned;

use crate::types::is_array;
use crate::{Columns, Described};

impl Columns {
    /// Returns the paths, such as `lines.price`, of the columns of `T` that have a meaning. A list or a map has that of its values.
    pub fn meanings<T: DeserializeOwned>(names: &[String]) -> Result<Vec<(String, Meaning)>> {
        let structure = Shape::of::<T>().meant_text().to_owned();
        let (columns, mut found) = (Columns::find(Described { structure, names: names.to_vec() })?, Vec::new());
        for (field, of) in columns.fields.iter().zip(&*columns.types) {
            search(&columns.structure, of, field.name(), &mut found);
        }
        Ok(found)
    }
}

fn search(structure: &Structure, of: &Type, path: &str, found: &mut Vec<(String, Meaning)>) {
    if let Some(meaning) = structure.meaning(of) {
        return found.push((path.to_owned(), meaning));
    }
    let mut search = |of, path: &str| search(structure, of, path, found);
    let elements = match of {
        _ if structure.is_free_form(of) => return,
        Type::Leaf(_) => return,
        Type::Option(of) | Type::Seq(of) => return search(of, path),
        Type::Map(entry) => return search(&entry.1, path),
        Type::Tuple(types) => types,
        Type::Named(number) => match structure.definition(*number) {
            Body::Struct(Fields::Tuple(types)) if types.len() == 1 => return search(&types[0], path),
            Body::Struct(Fields::Tuple(types)) => types,
            Body::Struct(Fields::Named(fields)) => {
                return fields.iter().for_each(|(name, of)| search(of, &format!("{path}.{name}")));
            }
            _ => return,
        },
    };
    if is_array(elements) {
        return search(&elements[0], path);
    }
    elements.iter().zip(1..).for_each(|(of, number)| search(of, &format!("{path}._{number}")));
}
