//! What the names of Rust types tell about values, where serde does not. Nothing is assumed about an unknown name.

use super::Group;

/// The types of the seconds and the nanoseconds of a signed duration.
pub const DELTA: &[&str] = &["i64", "i32"];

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

/// Whether a type is a decimal number, perhaps in an `Option` or behind a pointer.
pub fn is_decimal(name: &str) -> bool {
    let name = name.trim_end_matches('>').rsplit(['<', '&']).next().unwrap_or_default();
    (name.starts_with("rust_decimal::") || name.starts_with("bigdecimal::")) && name.ends_with("Decimal")
}

/// What a value stands for, if its stored form compares or computes differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    Decimal,
    /// An integer of 128 bits.
    Integer,
    Instant,
    /// A date and a time without a zone.
    Local,
    Date,
    OfDay,
    Duration,
    Uuid,
}

/// Each meaning with its name in a structure, and the beginning of the name of the type that has it.
pub(crate) const MEANINGS: [(Meaning, &str, &str); 6] = [
    (Meaning::Instant, "@instant", "chrono::datetime::DateTime<"),
    (Meaning::Local, "@local", "chrono::naive::datetime::NaiveDateTime"),
    (Meaning::Date, "@date", "chrono::naive::date::NaiveDate"),
    (Meaning::OfDay, "@time", "chrono::naive::time::NaiveTime"),
    (Meaning::Duration, "@duration", "chrono::time_delta::TimeDelta"),
    (Meaning::Uuid, "@uuid", "uuid::Uuid"),
];

/// Returns the name of what a type means.
pub(crate) fn meaning(name: &str) -> Option<&'static str> {
    if let Some(inner) = WRAPPERS[1..].iter().find_map(|pointer| inside(pointer, name)) {
        return meaning(inner);
    }
    match name {
        "jiff::timestamp::Timestamp" => Some("@instant"),
        "jiff::civil::datetime::DateTime" => Some("@local"),
        "jiff::civil::date::Date" => Some("@date"),
        "jiff::civil::time::Time" => Some("@time"),
        _ => MEANINGS.iter().find(|(.., start)| name.starts_with(start)).map(|(_, shown, _)| *shown),
    }
}

/// Whether equal collections of a type can have their elements in different orders.
pub fn is_unordered(name: &str) -> bool {
    let path = name.split('<').next().unwrap_or_default();
    path.ends_with("HashMap") && !path.ends_with("LinkedHashMap")
        || path.ends_with("HashSet") && !path.ends_with("LinkedHashSet")
}

pub(super) fn list_or_set(name: &str) -> Group {
    let is_hashed = is_unordered(name);
    let is_set = is_hashed || name.split('<').next().is_some_and(|path| path.ends_with("Set"));
    if is_set { Group::Set { is_hashed } } else { Group::List }
}

/// Maps pass references, so a `str` is the name of a field.
#[inline]
pub(super) fn is_ordered_key(name: &str) -> bool {
    name == "str" || name.starts_with("millpond_values::datum::forms")
}

pub fn is_datum(name: &str) -> bool {
    name.trim_start_matches('&').starts_with("millpond_values::datum::")
}

pub(crate) fn inside<'a>(wrapper: &str, name: &'a str) -> Option<&'a str> {
    name.strip_prefix(wrapper)?.strip_suffix('>')
}

/// What the texts of a type, or of its elements, stand for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Texts {
    /// Strings and decimals, which the other system may parse.
    Literal,
    /// The strings of JSON values.
    Json,
    /// Something else, such as an id or a variant.
    Word,
}

pub fn texts(name: &str) -> Texts {
    let innermost = name.split(';').next().unwrap_or_default().trim_end_matches(['>', ']']);
    if ["::String", "str", "Decimal"].iter().any(|end| innermost.ends_with(end)) || is_datum(innermost) {
        return Texts::Literal;
    }
    if innermost.ends_with("serde_json::value::Value") { Texts::Json } else { Texts::Word }
}

/// What a `None` stands for.
pub enum Missing<'a> {
    Single,
    Delta,
    /// A tuple or an array of these types.
    Tuple(Vec<&'a str>),
    /// Any other type.
    Named(&'a str),
}

pub fn missing(name: &str) -> Missing<'_> {
    let name = name.trim_start_matches([' ', '&']).trim_start_matches("'_, ");
    if let Some(inner) = WRAPPERS.iter().find_map(|wrapper| inside(wrapper, name)) {
        return missing(inner);
    }
    let between = |open, close| name.strip_prefix(open)?.strip_suffix(close);
    let array = || {
        let (element, length) = between('[', ']')?.rsplit_once("; ")?;
        Some(vec![element; length.parse().ok()?])
    };
    let is_single = !name.contains("::") || name.starts_with('[') || SINGLE.iter().any(|start| name.starts_with(start));
    match between('(', ')').filter(|inner| !inner.is_empty()).map(elements).or_else(array) {
        Some(parts) => Missing::Tuple(parts),
        None if name == "chrono::time_delta::TimeDelta" => Missing::Delta,
        None if is_single => Missing::Single,
        None => Missing::Named(name),
    }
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
