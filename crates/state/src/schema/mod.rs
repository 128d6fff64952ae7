//! Records the structure of types, so that a changed type causes an error that shows both structures. The structure is
//! traced through serde, written as text into the manifest, and compared at the next start.

mod declared;

use millpond_connector::codec::{Conversion, Shape, Structure};
use serde::de::DeserializeOwned;

/// Version of the tracer that writes the texts.
pub(crate) const TRACER: u32 = Shape::TRACER;

/// What is declared about keys whose decimals keep their trailing zeros.
pub(crate) const EXACT_DECIMALS: &str = "exact";
/// What is declared about keys that are datums, if 19 and 19.0 are one key.
pub(crate) const EQUAL_VALUES: &str = "equal values";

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
        has_structure && was.zip(is).is_none_or(|(was, is)| declared::reads(is, was))
    }

    /// Returns the recorded structure, unless its text cannot be relied on.
    ///
    /// ```
    /// let schema = millpond_state::Schema { version: 1, shape: "Option<u64>".into(), tracer: 2 };
    /// assert!(schema.structure().is_some());
    /// assert!(schema.conversion_to::<Option<u64>>().is_some() && schema.conversion_to::<Option<i64>>().is_none());
    /// ```
    pub fn structure(&self) -> Option<Structure> {
        // Aliases leave variants untraced, and shift the names of the others.
        let is_reliable = self.tracer == TRACER || self.tracer == 2 && !self.shape.contains("(..)");
        Structure::parse_partly(&self.shape).filter(|_| is_reliable)
    }

    /// Returns how a migration that takes `T` reads the values. The names of types do not matter.
    pub fn conversion_to<T: DeserializeOwned>(&self) -> Option<Conversion> {
        self.for_migration(describe::<T>)
    }

    pub(crate) fn for_migration(&self, takes: Describe) -> Option<Conversion> {
        // A migration cannot refer to a type of which only the name is recorded, because the current type has that name.
        let is_name_only = self.shape.ends_with(Shape::NAME_ONLY);
        self.conversion(&takes(TRACER), takes, Conversion::under_any_name).or(is_name_only.then(Conversion::default))
    }

    /// Returns how the values become those of a type of this program, whose text is `wanted`.
    pub(crate) fn conversion(
        &self,
        wanted: &str,
        describe: Describe,
        find: fn(&Structure, &Structure) -> Option<Conversion>,
    ) -> Option<Conversion> {
        if self.is_of(wanted, describe) {
            return Some(Conversion::default());
        }
        let is_declared_alike = split_declared(&self.shape)
            .1
            .zip(split_declared(wanted).1)
            .is_none_or(|(was, is)| declared::reads(is, was));
        let found = find(&Structure::parse_partly(&self.shape)?, &Structure::parse_partly(wanted)?)?;
        (is_declared_alike && self.tracer > 1 && (found.keeps_bytes() || self.structure().is_some())).then_some(found)
    }
}

/// Returns the traced structure in a text, and the declared type if it has one.
pub(crate) fn split_declared(text: &str) -> (&str, Option<&str>) {
    text.split_once(Shape::DECLARED).map_or((text, None), |(traced, declared)| (traced, Some(declared)))
}

/// Appends a declared type to the text of a structure.
pub(crate) fn with_declared(traced: String, declared: Option<&str>) -> String {
    match declared {
        Some(declared) => Shape::shortened([&traced, Shape::DECLARED, declared].concat()),
        None => traced,
    }
}

/// Returns a type's text as written by a given tracer version.
pub(crate) type Describe = fn(u32) -> String;

/// The [`Describe`] function of `T`.
pub(crate) fn describe<T: DeserializeOwned>(tracer: u32) -> String {
    match tracer {
        1 => crate::legacy::tracer_1::describe::<T>(),
        2 => Shape::of::<T>().text_of_tracer_2(),
        _ => Shape::of::<T>().text().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[test]
    #[expect(dead_code, reason = "the types are only described")]
    fn types_that_the_first_tracer_saw_whole_have_the_same_text() {
        #[derive(Deserialize)]
        struct Tree {
            left: Option<Box<Tree>>,
            n: u8,
        }
        #[derive(Deserialize)]
        enum Size {
            Small,
            Large(f32, f64),
            Other(Box<Size>),
            Split { parts: Vec<u32> },
        }
        #[derive(Deserialize)]
        struct Order {
            card: String,
            size: Size,
        }
        #[derive(Deserialize)]
        struct Nothing;
        #[derive(Deserialize)]
        struct Pair(Option<[Nothing; 2]>, BTreeMap<char, (i8, String)>);

        for describe in
            [describe::<(u64, u64)>, describe::<Tree>, describe::<Size>, describe::<Order>, describe::<Pair>]
        {
            assert_eq!([describe(1), describe(2)], [describe(TRACER), describe(TRACER)]);
        }
    }
}
