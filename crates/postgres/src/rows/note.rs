//! The note beside a row: what the record's type says, and the row's text does not.
//!
//! A note is the layout of the record, a zero byte, and marks. A mark is the number of a value as u16, and a letter. Notes
//! are neither stored nor part of a digest.
//!
//! Records only implement `Serialize`, which shows nothing of the type in a `None`, and the same for a `String` as for a text
//! in a JSON value. So this module reads the names of types. It assumes nothing about a name that it does not know.

use millpond_connector::codec::traced_fields;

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
}

/// The letters of marks.
pub(crate) mod mark {
    /// A `serde_json::Value` that is a text or null, or a list of values.
    pub(crate) const JSON: u8 = b'j';
    /// A text that stands for something else, such as an id or a variant, or a list of such things.
    pub(crate) const WORD: u8 = b'w';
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

/// Types that serialize as what they contain.
const WRAPPERS: [&str; 5] =
    ["core::option::Option<", "alloc::boxed::Box<", "alloc::sync::Arc<", "alloc::rc::Rc<", "alloc::borrow::Cow<"];
/// Beginnings of the names of types that fill one column.
const SINGLE: [&str; 17] = [
    "alloc::collections::btree::set::",
    "alloc::collections::vec_deque::",
    "alloc::string::",
    "alloc::vec::",
    "bigdecimal::",
    "bytes::",
    "chrono::",
    "compact_str::",
    "core::net::",
    "core::num::",
    "jiff::",
    "rust_decimal::",
    "smol_str::",
    "std::collections::hash::set::",
    "std::path::",
    "url::",
    "uuid::",
];

/// Returns the layout and the marks.
pub(crate) fn split(note: &[u8]) -> (&[u8], &[[u8; 3]]) {
    let mut parts = note.splitn(2, |byte| *byte == 0);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default().as_chunks().0)
}

/// Returns the mark for the texts of a type. Those of strings and decimals have none: Postgres parses them.
pub(super) fn text_mark(type_name: &str) -> Option<u8> {
    let innermost = type_name.split(';').next().unwrap_or_default().trim_end_matches(['>', ']']);
    if ["::String", "str", "Decimal"].iter().any(|end| innermost.ends_with(end)) || is_datum(innermost) {
        return None;
    }
    Some(if innermost.ends_with("serde_json::value::Value") { mark::JSON } else { mark::WORD })
}

pub(super) fn is_datum(type_name: &str) -> bool {
    type_name.trim_start_matches('&').starts_with("millpond_connector::datum::")
}

/// Appends the layout of a missing value of this type.
pub(super) fn missing(type_name: &str, out: &mut Vec<u8>) {
    let name = type_name.trim_start_matches([' ', '&']).trim_start_matches("'_, ");
    let inside = |open, close| name.strip_prefix(open)?.strip_suffix(close);
    if let Some(inner) = WRAPPERS.iter().find_map(|wrapper| inside(*wrapper, '>')) {
        return missing(inner, out);
    }
    let array = || {
        let (element, length) = inside("[", ']')?.rsplit_once("; ")?;
        Some(vec![element; length.parse().ok()?])
    };
    if let Some(parts) = inside("(", ')').filter(|inner| !inner.is_empty()).map(elements).or_else(array) {
        out.push(b'(');
        parts.into_iter().for_each(|part| missing(part, out));
        return out.push(b')');
    }
    let is_single = !name.contains("::") || name.starts_with('[') || SINGLE.iter().any(|start| name.starts_with(start));
    if !is_single
        && let Some(fields) = traced_fields(name)
        && !fields.iter().any(|field| field.contains(char::is_control))
    {
        out.push(layout::MISSING_STRUCT);
        out.extend(fields.iter().flat_map(|field| field.bytes().chain([b'\t'])));
        return out.push(layout::MISSING_STRUCT);
    }
    out.push(match is_single {
        true if name == "chrono::time_delta::TimeDelta" => layout::MISSING_DELTA,
        true => layout::MISSING_VALUE,
        false => layout::MISSING_UNKNOWN,
    });
}

/// Splits the types of a tuple.
fn elements(types: &str) -> Vec<&str> {
    let mut depth = 0;
    let is_separator = |letter| {
        depth += i32::from("<([".contains(letter)) - i32::from(">)]".contains(letter));
        letter == ',' && depth == 0
    };
    types.split_terminator(is_separator).collect()
}
