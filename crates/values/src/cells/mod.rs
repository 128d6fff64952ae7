//! The values that all formats read and write, and that serde turns into the program's types.

pub mod datum;
pub mod decimal;
mod read;
mod time;
mod tree;

use std::borrow::Cow;
use std::fmt;

use crate::remedy::Term;
pub use crate::walk::{Mismatch, Outcome};
pub use time::{Time, TimeKind};
pub use tree::Skipped;

/// Maximum number of levels of a value.
pub const DEPTH_LIMIT: usize = 100;

pub type Fields<'a> = Vec<(Cow<'a, str>, Value<'a>)>;

#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    /// Only [`for_columns`](Value::for_columns) keeps it apart, because its JSON is shorter.
    Float32(f32),
    Text(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// Its digits, without an exponent.
    Decimal(String),
    Uuid(uuid::Uuid),
    Time(Time),
    /// Its nanoseconds.
    Duration(i128),
    /// The text of a date, a time or a UUID of Python. In a union, a string is its last choice.
    Formatted(Cow<'a, str>),
    List(Vec<Value<'a>>),
    /// Numbers and booleans as keys are texts, as in JSON.
    Map(Fields<'a>),
    /// The name of its type without a namespace, and its fields.
    Record(&'a str, Fields<'a>),
    /// A variant of an enum, which is written as the branch of a union with this name.
    Variant(&'a str, Box<Value<'a>>),
    /// A plain form, and what it stands for: a number for a duration, JSON text for its value, or the name of a member for its value. A
    /// target that has no use for the first takes the second.
    Twofold(Box<[Value<'a>; 2]>),
}

impl<'a> Value<'a> {
    pub fn meaning(self, meant: Value<'a>) -> Self {
        Value::Twofold(Box::new([self, meant]))
    }

    /// Says that the value is a duration.
    pub fn lasting(self, ns: i128) -> Self {
        self.meaning(Value::Duration(ns))
    }

    #[inline]
    pub fn plain(&self) -> &Self {
        if let Value::Twofold(forms) = self { &forms[0] } else { self }
    }

    pub fn duration_ns(&self) -> Option<i128> {
        match self {
            Value::Duration(ns) => Some(*ns),
            Value::Twofold(forms) => forms[1].duration_ns(),
            _ => None,
        }
    }

    /// Fails for a duration, because a field for numbers does not say which unit its readers expect.
    pub fn check_unit(&self) -> Outcome<()> {
        if self.duration_ns().and(self.plain().int::<i128>()).is_none() {
            return Ok(());
        }
        let example = Term("as_secs_f64()", "total_seconds()");
        Err(Mismatch::of_type(format!(
            "a duration does not fit a number, which has no unit. Convert it in a map, for example with {example}"
        )))
    }

    /// Returns the text of a value that JSON has as a string.
    pub fn text(&self) -> Option<Cow<'_, str>> {
        Some(match self {
            Value::Text(text) | Value::Formatted(text) => Cow::Borrowed(text),
            Value::Decimal(digits) => digits.into(),
            Value::Uuid(id) => id.to_string().into(),
            Value::Time(time) => time.text()?.into(),
            _ => return None,
        })
    }

    pub fn fields(&self) -> Option<&Fields<'a>> {
        if let Value::Map(fields) | Value::Record(_, fields) = self.plain() { Some(fields) } else { None }
    }

    pub fn field(&self, name: &str) -> Option<&Value<'a>> {
        self.fields()?.iter().find(|(found, _)| found == name).map(|(_, value)| value)
    }

    pub fn int<N: TryFrom<i128>>(&self) -> Option<N> {
        if let Value::Int(number) = self { N::try_from(*number).ok() } else { None }
    }

    /// Returns the float that is nearest to a number.
    pub fn float(&self) -> Option<f64> {
        match *self {
            Value::Float(number) => Some(number),
            Value::Float32(number) => Some(number.into()),
            Value::Int(number) => Some(number as f64),
            _ => None,
        }
    }

    /// Rounds like any conversion to `f32`, but does not make a number infinite.
    pub fn float32(&self) -> Option<f32> {
        if let Value::Int(number) = self {
            return Some(*number as f32);
        }
        let wide = self.float()?;
        Some(wide as f32).filter(|narrow| narrow.is_finite() == wide.is_finite())
    }

    /// Serde has a `Vec<u8>` as a list of numbers.
    pub fn bytes(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Value::Bytes(bytes) => Some(Cow::Borrowed(bytes)),
            Value::List(numbers) => numbers.iter().map(Value::int::<u8>).collect(),
            _ => None,
        }
    }

    /// Returns the value as the key of a map.
    pub fn into_name(self) -> Outcome<Cow<'a, str>> {
        Ok(match self {
            Value::Text(text) => text,
            Value::Twofold(forms) => forms[0].clone().into_name()?,
            Value::Int(number) => number.to_string().into(),
            Value::Bool(value) => value.to_string().into(),
            other => other.text().ok_or_else(|| other.is_no("the key of a map"))?.into_owned().into(),
        })
    }

    /// Returns the error for a value that does not fit. It does not quote the value.
    pub fn is_no(&self, wanted: impl fmt::Display) -> Mismatch {
        let kind = match self {
            Value::Null => "no value",
            Value::Bool(_) => "a boolean",
            Value::Int(_) => "this integer",
            Value::Float(_) | Value::Float32(_) => "this float",
            Value::Duration(_) => "this duration",
            Value::Twofold(forms) => return forms[0].is_no(wanted),
            Value::Text(_) => "this text",
            Value::Bytes(_) => "these bytes",
            Value::Decimal(_) => "this decimal",
            Value::Formatted(_) => "this time or UUID",
            Value::Uuid(_) => "a UUID",
            Value::Time(_) => "this time",
            Value::List(_) => "this list",
            Value::Map(_) => "this map",
            Value::Record(name, _) | Value::Variant(name, _) => name,
        };
        Mismatch::new(format!("{kind} does not fit {wanted}"))
    }
}

/// Returns the next level.
#[inline]
pub fn deeper(depth: usize) -> Outcome<usize> {
    if depth < DEPTH_LIMIT {
        Ok(depth + 1)
    } else {
        Err(Mismatch::new(format!("it has more than {DEPTH_LIMIT} levels")))
    }
}
