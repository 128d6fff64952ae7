//! Stored records as rows of columns.

use std::cell::Cell;

use crate::codec::{self, Document, Special};
use serde::ser::{Error as _, SerializeTuple};
use serde::{Serialize, Serializer};

use super::{Form, Part, Structure, Type, named};

/// An encoded record whose columns are known. Serializes as a tuple of them.
///
/// Inside a column, structs are tuples too, because readers of columns know the names of their fields. Bytes are bytes. Numbers of
/// 128 bits are texts, and so is everything [free in its form](Structure::is_free_form), as JSON. A skipped field is `None`
/// unless a [note](Document::Note) has its value.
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
        // This also refuses a JSON value in bincode, which cannot be read back.
        if codec::is_named(self.encoded) || self.structure.has(Special::Any) {
            let record = Document::read_with_notes(self.encoded, self.structure).map_err(S::Error::custom)?;
            return named::row(self.structure, self.columns, &record, to);
        }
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
