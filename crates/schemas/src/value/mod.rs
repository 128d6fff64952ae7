//! The values that all formats read and write, and that serde turns into the program's types.

mod de;
pub mod decimal;
mod ser;
mod time;

use std::borrow::Cow;
use std::fmt;

pub use time::{Time, TimeKind};

/// Maximum number of levels of a value.
pub const DEPTH_LIMIT: usize = 100;

pub type Fields<'a> = Vec<(Cow<'a, str>, Value<'a>)>;

#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    Text(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    /// Its digits, without an exponent.
    Decimal(String),
    Uuid(uuid::Uuid),
    Time(Time),
    /// The text of a date, a time or a UUID of Python. In a union, a string is its last choice.
    Formatted(Cow<'a, str>),
    List(Vec<Value<'a>>),
    /// Numbers and booleans as keys are texts, as in JSON.
    Map(Fields<'a>),
    /// The name of its type without a namespace, and its fields.
    Record(&'a str, Fields<'a>),
    /// A variant of an enum, which is written as the branch of a union with this name.
    Variant(&'a str, Box<Value<'a>>),
}

impl<'a> Value<'a> {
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
        if let Value::Map(fields) | Value::Record(_, fields) = self { Some(fields) } else { None }
    }

    pub fn field(&self, name: &str) -> Option<&Value<'a>> {
        self.fields()?.iter().find(|(found, _)| found == name).map(|(_, value)| value)
    }

    pub fn int<N: TryFrom<i128>>(&self) -> Option<N> {
        if let Value::Int(number) = self { N::try_from(*number).ok() } else { None }
    }

    /// Returns a float, or an integer that a float with this many bits of mantissa keeps.
    pub fn float(&self, bits: u32) -> Option<f64> {
        match *self {
            Value::Float(number) => Some(number),
            Value::Int(number) => (number.unsigned_abs() <= 1 << bits).then_some(number as f64),
            _ => None,
        }
    }

    /// Rounds like any conversion to `f32`, but does not make a number infinite.
    pub fn float32(&self) -> Option<f32> {
        let wide = self.float(f32::MANTISSA_DIGITS)?;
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
            Value::Float(_) => "this float",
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

/// Why a value cannot be read or written: the names of the fields that lead to it, and the reason.
#[derive(Debug)]
pub struct Mismatch(Box<(String, String)>);

pub type Outcome<T> = Result<T, Mismatch>;

impl Mismatch {
    #[cold]
    pub fn new(why: impl fmt::Display) -> Self {
        Mismatch(Box::new((String::new(), why.to_string())))
    }

    #[cold]
    pub fn within(mut self, field: &str) -> Self {
        self.0.0 = format!(".{field}{}", self.0.0);
        self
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

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.0.strip_prefix('.') {
            Some(path) => write!(f, "field `{path}`: {}", self.0.1),
            None => f.write_str(&self.0.1),
        }
    }
}

impl std::error::Error for Mismatch {}

impl serde::de::Error for Mismatch {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Mismatch::new(why)
    }
}

impl serde::ser::Error for Mismatch {
    fn custom<T: fmt::Display>(why: T) -> Self {
        Mismatch::new(why)
    }
}
