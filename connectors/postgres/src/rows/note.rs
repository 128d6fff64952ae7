//! The note beside a row: what the record's type says, and the row's text does not.
//!
//! A note is the layout of the record, a zero byte, and marks. A mark is the number of a value as u16, and a letter. Notes
//! are not stored in the table.

use millpond_connector::codec::traced_fields;
use millpond_connector::walk::names::{self, Missing};

/// The letters of a layout. Parentheses enclose a tuple, and braces the values of a struct or a map.
pub(crate) mod layout {
    /// Comes first if the record removes its key.
    pub(crate) const REMOVAL: u8 = b'x';
    /// A value of the row.
    pub(crate) const VALUE: u8 = b'v';
    /// Two values of the row: the seconds and nanoseconds of a `TimeDelta`.
    pub(crate) const DELTA: u8 = b'D';
    /// The row's NULL for a `None`. The layout of what is missing follows.
    pub(crate) const NONE: u8 = b'-';
    pub(crate) const MISSING_VALUE: u8 = b'0';
    pub(crate) const MISSING_DELTA: u8 = b'd';
    pub(crate) const MISSING_UNKNOWN: u8 = b'?';
    /// Encloses the names of a missing struct's fields, each with a tab after it.
    pub(crate) const MISSING_STRUCT: u8 = b'\n';
    /// Precedes the name of each skipped field, after all other letters.
    pub(crate) const SKIPPED: u8 = b'\r';
}

/// The letters of marks.
pub(crate) mod mark {
    /// A `serde_json::Value` that is a text or null, or a list of values.
    pub(crate) const JSON: u8 = b'j';
    /// A text that stands for something else, such as an id or a variant, or a list of such things.
    pub(crate) const WORD: u8 = b'w';
    pub(crate) const BYTES: u8 = b'b';
    /// Numbers are microseconds.
    pub(crate) const MICROSECONDS: u8 = b'm';
    pub(crate) const LIST: u8 = b'l';
    /// The text is JSON that stands for a list or for a value with fields.
    pub(crate) const NESTED: u8 = b'{';
    /// A list has one of these for each pair of seconds and nanoseconds that it is or contains.
    pub(crate) const DELTA: u8 = b'D';
    // A list has one of these for each `null` among its elements.
    pub(crate) const NULL: u8 = b'0';
    /// `Some(Value::Null)`, also outside a list.
    pub(crate) const JSON_NULL: u8 = b'o';
    pub(crate) const NAN: u8 = b'n';
    pub(crate) const INFINITY: u8 = b'+';
    pub(crate) const NEGATIVE_INFINITY: u8 = b'-';
}

/// Returns the layout and the marks.
pub(crate) fn split(note: &[u8]) -> (&[u8], &[[u8; 3]]) {
    let mut parts = note.splitn(2, |byte| *byte == 0);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default().as_chunks().0)
}

/// Appends the layout of a missing value of this type.
pub(super) fn missing(type_name: &str, out: &mut Vec<u8>) {
    match names::missing(type_name) {
        Missing::Single => out.push(layout::MISSING_VALUE),
        Missing::Delta => out.push(layout::MISSING_DELTA),
        Missing::Tuple(parts) => {
            out.push(b'(');
            parts.into_iter().for_each(|part| missing(part, out));
            out.push(b')');
        }
        Missing::Named(name) => {
            match traced_fields(name).filter(|fields| !fields.iter().any(|field| field.contains(char::is_control))) {
                Some(fields) => {
                    out.push(layout::MISSING_STRUCT);
                    out.extend(fields.iter().flat_map(|field| field.bytes().chain(*b"\t")));
                    out.push(layout::MISSING_STRUCT);
                }
                None => out.push(layout::MISSING_UNKNOWN),
            }
        }
    }
}
