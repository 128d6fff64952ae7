//! The values that have no parts.

use std::io::Write;

/// A value without parts.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum Scalar<'a> {
    /// `None`, or a unit.
    Null,
    /// A truth value.
    Bool(bool),
    /// A whole number that is not negative, of any type.
    Unsigned(u128),
    /// A whole number below zero.
    Negative(i128),
    /// An `f32`.
    F32(f32),
    /// An `f64`.
    F64(f64),
    /// A text, a character, a decimal, or the name of a variant without fields.
    Text(&'a str),
    /// Bytes.
    Bytes(&'a [u8]),
}

impl Scalar<'_> {
    #[inline]
    pub(crate) fn signed(number: i128) -> Self {
        u128::try_from(number).map_or(Scalar::Negative(number), Scalar::Unsigned)
    }

    /// Appends the value as a cell of a text format has it. Null is empty.
    #[inline]
    pub fn write_text(self, out: &mut Vec<u8>) {
        let written = match self {
            Scalar::Null => Ok(()),
            Scalar::Text(text) => out.write_all(text.as_bytes()),
            Scalar::Bytes(bytes) => out.write_all(bytes),
            Scalar::Bool(value) => write!(out, "{value}"),
            // This needs no formatter.
            Scalar::Unsigned(number) => serde_json::to_writer(out, &number).map_err(Into::into),
            Scalar::Negative(number) => serde_json::to_writer(out, &number).map_err(Into::into),
            // With an exponent where `Display` would print hundreds of digits.
            Scalar::F32(number) => write!(out, "{number:?}"),
            Scalar::F64(number) => write!(out, "{number:?}"),
        };
        written.expect("a vector takes all bytes");
    }
}
