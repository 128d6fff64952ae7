//! Records the structure of types, so that a changed type causes an error that shows both structures. The structure is
//! traced through serde, written as text into the manifest, and compared at the next start.
//!
//! - `tracer`: deserializes a type from generated values until it has seen all parts
//! - `reader`: the deserializer that provides these values
//! - `search`: finds values that a type accepts
//! - `shape`: the traced structure and its text
//! - `version_1`: the texts in older checkpoints

mod reader;
mod search;
mod shape;
mod tracer;
mod version_1;

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::de::DeserializeOwned;

/// Version of the tracer that writes the texts.
pub(crate) const TRACER: u32 = 2;

/// Suffix after the type's name if nothing of it could be traced.
pub(crate) const NAME_ONLY: &str = " (not traced)";

/// Precedes the type that a program declares for values whose structure does not show it.
const DECLARED: &str = " declared as ";

/// Maximum length of a structure's text in bytes. Longer texts are truncated and end with a checksum.
const TEXT_LIMIT_BYTES: usize = 16 << 10;

/// The schema of a type: a version set by the user, and the traced structure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schema {
    /// Version of the structure, set by the user. 1 unless a migration is configured.
    pub version: u32,
    /// The structure as text, for example `Order { card: String, cents: u64 }`. `..` marks a part that could not be
    /// traced.
    pub shape: String,
    /// Version of the tracer that wrote the text. Version 1 missed parts of many types.
    pub tracer: u32,
}

impl Schema {
    /// Whether the recorded structure matches a type of this program, whose text is `wanted`.
    pub(crate) fn is_of(&self, wanted: &str, describe: Describe) -> bool {
        let ((recorded, was), (wanted, is)) = (split_declared(&self.shape), split_declared(wanted));
        let has_structure = recorded == wanted || self.tracer != TRACER && recorded == describe(self.tracer);
        has_structure && was.zip(is).is_none_or(|(was, is)| was == is)
    }

    /// Whether only the type's name is recorded. A migration cannot refer to that type, because the current type has
    /// its name.
    pub(crate) fn is_name_only(&self) -> bool {
        self.shape.ends_with(NAME_ONLY)
    }
}

/// Returns the traced structure in a text, and the declared type if it has one.
pub(crate) fn split_declared(text: &str) -> (&str, Option<&str>) {
    text.split_once(DECLARED).map_or((text, None), |(traced, declared)| (traced, Some(declared)))
}

/// Appends a declared type to the text of a structure.
pub(crate) fn with_declared(traced: String, declared: Option<&str>) -> String {
    match declared {
        Some(declared) => shortened(format!("{traced}{DECLARED}{declared}")),
        None => traced,
    }
}

/// Returns a type's text as written by a given tracer version.
pub(crate) type Describe = fn(u32) -> String;

/// The [`Describe`] function of `T`.
pub(crate) fn describe<T: DeserializeOwned>(tracer: u32) -> String {
    match tracer {
        1 => version_1::describe::<T>(),
        _ => shape_of::<T>().text,
    }
}

/// The structure of a type.
pub(crate) struct Shape {
    pub(crate) text: String,
    /// Whether values own no heap memory, as far as the tracer can see.
    pub(crate) flat: bool,
}

/// Traces the structure of `T`. If nothing can be traced, the text is the type's name.
pub(crate) fn shape_of<T: DeserializeOwned>() -> Shape {
    let traced = tracer::trace::<T>();
    match traced.text() {
        Some(text) => Shape { text: shortened(text), flat: traced.is_flat() },
        None => Shape { text: format!("{}{NAME_ONLY}", std::any::type_name::<T>()), flat: false },
    }
}

/// Calls `read`, which deserializes a type from generated values. A panic counts as a rejected value.
fn attempt<R>(read: impl FnOnce() -> R) -> Option<R> {
    catch_unwind(AssertUnwindSafe(read)).ok()
}

/// Truncates a long text and appends the checksum of the whole text.
fn shortened(mut text: String) -> String {
    if text.len() > TEXT_LIMIT_BYTES {
        let checksum = crc32fast::hash(text.as_bytes());
        let end = (0..=TEXT_LIMIT_BYTES).rev().find(|end| text.is_char_boundary(*end));
        text.truncate(end.unwrap_or(0));
        text.push_str(&format!(".. (checksum {checksum:08x})"));
    }
    text
}

#[cfg(test)]
mod tests;
