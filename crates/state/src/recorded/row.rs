//! Stored records as rows of columns.

use std::cell::Cell;

use serde::ser::{Error as _, SerializeTuple};
use serde::{Serialize, Serializer};

use super::{Body, Fields, Form, Leaf, Part, Structure, Type};

/// An encoded record whose columns are known. Serializes as a tuple of them.
///
/// Inside a column, structs are tuples too, because readers of columns know the names of their fields. Bytes are bytes. Numbers of
/// 128 bits are texts, and so is everything [free in its form](Structure::is_free_form), as JSON.
///
/// ```
/// use millpond_connector::codec;
/// use millpond_state::{Leaf, Row, Structure, Type};
///
/// let structure = Structure::of::<(String, u64)>().expect("all parts are known");
/// let mut encoded = Vec::new();
/// codec::encode(&("apple", 3_u64), &mut encoded)?;
/// let columns = [Type::Leaf(Leaf::Text), Type::Leaf(Leaf::U64)];
/// let row = Row { structure: &structure, columns: &columns, encoded: &encoded };
/// assert_eq!(serde_json::to_string(&row).unwrap(), r#"["apple",3]"#);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// The structure of the record.
    pub structure: &'a Structure,
    /// The types of the columns, in the order in which they are encoded.
    pub columns: &'a [Type],
    /// The encoded record.
    pub encoded: &'a [u8],
}

impl Serialize for Row<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (rest, structure, form) = (Cell::new(self.encoded), self.structure, Form::Columns);
        let mut row = to.serialize_tuple(self.columns.len())?;
        for of in self.columns {
            row.serialize_element(&Part { structure, of, rest: &rest, form })?;
        }
        match rest.get().len() {
            0 => row.end(),
            left => Err(S::Error::custom(format!("{left} bytes are left: the columns are not those of the record"))),
        }
    }
}

impl Structure {
    /// Whether values of a type have no fixed form: enums with data, recursive types, and maps whose keys are neither texts nor
    /// whole numbers.
    #[inline]
    pub fn is_free_form(&self, of: &Type) -> bool {
        match of {
            Type::Map(map) => {
                !matches!(map.0, Type::Leaf(_))
                    || matches!(map.0, Type::Leaf(Leaf::Unit | Leaf::Bool | Leaf::F32 | Leaf::F64 | Leaf::Bytes))
            }
            Type::Named(number) => self.free_form[*number] || self.datum == Some(*number),
            _ => false,
        }
    }
}

/// Finds the enums with data and the recursive structs.
pub(super) fn free_form(definitions: &[Body]) -> Vec<bool> {
    let is_free = |(number, body): (usize, &Body)| match body {
        Body::Enum(variants) => variants.iter().any(|(_, fields)| *fields != Fields::Unit),
        Body::Struct(_) => contains(definitions, number, number, &mut Vec::new()),
    };
    definitions.iter().enumerate().map(is_free).collect()
}

/// Whether a definition mentions another one, directly or not.
fn contains(definitions: &[Body], outer: usize, inner: usize, passed: &mut Vec<usize>) -> bool {
    if passed.contains(&outer) {
        return false;
    }
    passed.push(outer);
    let mut of_fields = |fields: &Fields| match fields {
        Fields::Unit => false,
        Fields::Tuple(types) => types.iter().any(|of| mentions(definitions, of, inner, passed)),
        Fields::Named(fields) => fields.iter().any(|(_, of)| mentions(definitions, of, inner, passed)),
    };
    match &definitions[outer] {
        Body::Struct(fields) => of_fields(fields),
        Body::Enum(variants) => variants.iter().any(|(_, fields)| of_fields(fields)),
    }
}

fn mentions(definitions: &[Body], of: &Type, inner: usize, passed: &mut Vec<usize>) -> bool {
    let mut mentions = |of: &Type| mentions(definitions, of, inner, passed);
    match of {
        Type::Leaf(_) => false,
        Type::Option(of) | Type::Seq(of) => mentions(of),
        Type::Map(of) => mentions(&of.0) || mentions(&of.1),
        Type::Tuple(types) => types.iter().any(mentions),
        Type::Named(number) => *number == inner || contains(definitions, *number, inner, passed),
    }
}
