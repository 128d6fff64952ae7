//! What the names of Rust types tell about values, where serde does not.

pub(in crate::codec) use crate::walk::names::{inside, is_decimal, is_unordered, meaning};

/// The beginnings of the names of visitors whose types are always written as they are read.
const STANDARD: &[&str] = &["serde::", "serde_core::", "uuid::", "chrono::", "millpond_values::datum::"];
/// The same for the rows of operators and views. These may also convert what they have read. A wrong path would only cost time,
/// so tests check that the engine's rows are recognized, and that each path is a folder.
const OURS: &[&str] = &["millpond_engine::operators::", "millpond_sql::views::"];

/// Whether a type is the wrapper that serde puts around a field with `serialize_with`.
pub(in crate::codec) fn is_written_by_function(name: &str) -> bool {
    name.contains("::__SerializeWith")
}

pub(super) fn is_derived(visitor: &str) -> bool {
    visitor.contains("::__Visitor")
}

/// Watches the types and visitors of a trace. A name that it does not recognize only costs time: each value of the type
/// is then decoded before it is committed.
#[derive(Default)]
pub(super) struct Names {
    /// The type that the current place must produce.
    pub(super) expected: &'static str,
    /// A part that is not `any` has a visitor of the program, or is converted after it is read.
    pub(super) has_own_code: bool,
    /// A part can skip fields, have several encodings, or fail to be written.
    pub(super) has_other_types: bool,
    pub(super) has_asking_decimals: bool,
    pub(super) has_address: bool,
}

impl Names {
    /// Notes that the current place is read by a visitor that produces `value`.
    pub(super) fn visit(&mut self, visitor: &'static str, value: &'static str) {
        let expected = inside("alloc::boxed::Box<", self.expected).unwrap_or(self.expected);
        let is_in = |name: &str, path: &str| name.trim_start_matches('<').starts_with(path);
        let is_direct = [value, "str"].contains(&expected)
            || is_in(expected, "chrono::")
            || OURS.iter().any(|path| is_in(expected, path));
        let is_standard = STANDARD.iter().chain(OURS).any(|path| is_in(visitor, path));
        self.has_own_code |= !is_direct || !(is_standard || is_derived(visitor) || is_in(visitor, "rust_decimal::"));
        self.has_other_types |=
            !is_standard || is_unordered(value) || value.ends_with("PathBuf") || value.ends_with("SystemTime");
        self.has_address |= is_in(value, "core::net::");
        self.expected = inside("core::option::Option<", value).unwrap_or(value);
    }
}
