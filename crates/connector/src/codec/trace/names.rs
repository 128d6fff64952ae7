//! What the names of Rust types tell about values, where serde does not.

/// The beginnings of the names of visitors that accept whatever their own types have written.
const TRUSTED: &[&str] =
    &["serde::", "serde_core::", "rust_decimal::", "uuid::", "chrono::", "millpond_connector::datum::", ENGINE];
const ENGINE: &str = "millpond_engine::stream::";

/// Whether a type is a decimal number, perhaps in an `Option` or behind a pointer.
pub(in crate::codec) fn is_decimal(name: &str) -> bool {
    let name = name.trim_end_matches('>').rsplit(['<', '&']).next().unwrap_or_default();
    (name.starts_with("rust_decimal::") || name.starts_with("bigdecimal::")) && name.ends_with("Decimal")
}

/// Whether equal collections of a type can have their elements in different orders.
pub(in crate::codec) fn is_unordered(name: &str) -> bool {
    let path = name.split('<').next().unwrap_or_default();
    path.ends_with("HashMap") && !path.ends_with("LinkedHashMap")
        || path.ends_with("HashSet") && !path.ends_with("LinkedHashSet")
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
    /// A part has a visitor of the program, or is converted after it is read.
    pub(super) has_own_code: bool,
    pub(super) has_asking_decimals: bool,
}

impl Names {
    /// Notes that the current place is read by a visitor that produces `value`.
    pub(super) fn visit(&mut self, visitor: &'static str, value: &'static str) {
        let expected = inside("alloc::boxed::Box<", self.expected).unwrap_or(self.expected);
        let is_direct =
            [value, "str"].contains(&expected) || expected.starts_with("chrono::") || expected.starts_with(ENGINE);
        let is_trusted =
            is_derived(visitor) || TRUSTED.iter().any(|trusted| visitor.trim_start_matches('<').starts_with(trusted));
        self.has_own_code |= !(is_direct && is_trusted);
        self.expected = inside("core::option::Option<", value).unwrap_or(value);
    }
}

fn inside<'a>(wrapper: &str, name: &'a str) -> Option<&'a str> {
    name.strip_prefix(wrapper)?.strip_suffix('>')
}
