//! The one walker, which shows a value to everything that writes it for another system.
//!
//! serde has thirty kinds of calls, and hides what only the names of types tell. [`walk`] reduces them to those of [`Visit`], and
//! says what is known about each value. It shows one level, so a visitor decides for each part whether to go on into it.

mod asked;
mod heap;
mod mismatch;
pub mod names;
mod scalar;
mod serializer;

use serde::Serialize;

pub use asked::{Asked, Outline};
pub use heap::{heap_estimate, is_larger};
pub use mismatch::{Mismatch, Outcome};
pub use scalar::Scalar;

/// Takes one value: a call of `scalar`, or one of `open` and then its parts.
pub trait Visit {
    /// Whether values have the forms of JSON, such as a UUID as text.
    const IS_READABLE: bool = true;

    fn scalar(&mut self, scalar: Scalar<'_>, about: About) -> Outcome<()>;

    fn open(&mut self, group: Group, about: About) -> Outcome<()>;

    fn part<T: Serialize + ?Sized>(&mut self, label: Label, value: &T) -> Outcome<()>;

    /// Announces that the value is inside a newtype.
    fn wrapper(&mut self, _: About) {}

    /// Takes a field that `skip_serializing_if` leaves out. serde shows neither its value nor its type.
    fn skipped(&mut self, _field: &'static str) -> Outcome<()> {
        Ok(())
    }
}

/// A value with parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// A tuple, an array or a tuple struct.
    Tuple,
    List,
    /// The order of a hashed one is random.
    Set {
        is_hashed: bool,
    },
    Map,
    /// A struct with this name.
    Record(&'static str),
    /// The only part is the content of a variant.
    Content,
}

/// What a part is to its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    Element,
    Field(&'static str),
    /// The fields of a struct with `flatten` and the entries of a datum have an order of their own.
    Key {
        is_ordered: bool,
    },
    /// It follows its key.
    Value,
}

/// What is known about a value beyond its content.
#[derive(Clone, Copy, Debug)]
pub struct About {
    /// The name of its type, inside of `Some` and newtypes. [`names`] interprets it.
    pub of: &'static str,
    pub is_some: bool,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Plain,
    /// A number or a truth value that takes this many bytes.
    Sized(u8),
    /// The null is a `None`, and no unit.
    None,
    /// The null is a struct with this name.
    Unit(&'static str),
    /// The text or the parts are those of the variant with this name.
    Variant(&'static str),
    /// The number is a duration of Python.
    Microseconds,
    /// A tuple that is written by a type that is none. With the parts [`names::DELTA`], it is a duration of `chrono` or `time`.
    LikeDelta,
}

/// Shows the outermost level of a value to a visitor.
#[inline]
pub fn walk<T: Serialize + ?Sized>(value: &T, visit: &mut impl Visit) -> Outcome<()> {
    value.serialize(serializer::Walker(
        visit,
        About { of: std::any::type_name::<T>(), is_some: false, kind: Kind::Plain },
    ))
}
