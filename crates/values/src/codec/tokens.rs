//! The part of CBOR that the second codec uses. See "Values with names" in crates/state/FORMAT.md.

use std::convert::Infallible;
use std::fmt;

use cbor4ii::core::dec::{self, Decode, Reference};
use cbor4ii::core::enc::{self, Encode};
use cbor4ii::core::{major, marker, types};

pub use crate::walk::Scalar;

/// Maximum number of levels of a value in the second codec.
pub const DEPTH_LIMIT: usize = 256;

/// Precedes a value in the second codec.
pub const MARK: &[u8; 8] = b"\xFF\xC1mpond\x02";

// The first bytes of items. Lists and maps have no lengths, because serde does not always know them.
const EMPTY_TEXT: u8 = 0x60;
const LARGE: u8 = 0xC2;
const LARGE_NEGATIVE: u8 = 0xC3;
const READABLE: u8 = 0xC6;
const SOME: u8 = 0xC7;
const NOTE: u8 = 0xC8;
const LIST: u8 = 0x9F;
const MAP: u8 = 0xBF;

/// Returns the CBOR of a value in the second codec.
#[inline]
pub(super) fn after_mark(bytes: &[u8]) -> Option<&[u8]> {
    bytes.split_first_chunk().filter(|(mark, rest)| *mark == MARK && !rest.is_empty()).map(|(_, rest)| rest)
}

impl Scalar<'_> {
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn write(self, out: &mut Vec<u8>) {
        match self {
            // Half of all items are names, whose length fits into the first byte.
            Scalar::Text(text) if text.len() < 24 => {
                out.push(major::STRING << 5 | text.len() as u8);
                out.extend_from_slice(text.as_bytes());
            }
            Scalar::Unsigned(number @ ..24) => out.push(number as u8),
            Scalar::Unsigned(number) if number <= u64::MAX.into() => {
                (number as u64).encode(&mut Output(out)).expect("a vector takes all bytes");
            }
            Scalar::Bool(value) => out.push(if value { marker::TRUE } else { marker::FALSE }),
            _ => self.encode(out),
        }
    }

    #[inline]
    fn encode(self, out: &mut Vec<u8>) {
        let out = &mut Output(out);
        let written = match self {
            Scalar::Null => types::Null.encode(out),
            Scalar::Bool(value) => value.encode(out),
            Scalar::Unsigned(number) => number.encode(out),
            Scalar::Negative(number) => number.encode(out),
            Scalar::F32(number) => number.encode(out),
            Scalar::F64(number) => number.encode(out),
            Scalar::Text(text) => text.encode(out),
            Scalar::Bytes(bytes) => types::Bytes(bytes).encode(out),
        };
        written.expect("a vector takes all bytes");
    }
}

/// The items of one byte that give values their structure.
#[derive(Clone, Copy, PartialEq)]
#[repr(u8)]
pub(super) enum Sign {
    List = LIST,
    Map = MAP,
    End = marker::BREAK,
    Null = marker::NULL,
    /// The next value is inside a `Some`.
    Some = SOME,
    /// The next value has the form that its type chooses for JSON.
    Readable = READABLE,
    /// The next entry is a note on a field that its struct has skipped.
    Note = NOTE,
}

/// Puts the value that begins at `start` into a `Some`. That takes a sign only if the value could be taken for `None`.
pub(super) fn wrap_in_some(out: &mut Vec<u8>, start: usize) -> bool {
    let needs_sign = matches!(out[start..], [marker::NULL | SOME, ..] | [READABLE, marker::NULL | SOME, ..]);
    if needs_sign {
        out.insert(start, SOME);
    }
    needs_sign
}

/// The bytes that are not read yet.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    /// Reads a sign if it is the next item.
    #[inline]
    pub(super) fn skip(&mut self, sign: Sign) -> bool {
        self.is_at(sign) && self.0.split_off_first().is_some()
    }

    #[inline]
    pub(super) fn is_at(&self, sign: Sign) -> bool {
        self.0.first() == Some(&(sign as u8))
    }

    #[inline]
    pub(super) fn text(&mut self) -> Result<&'a str, Failure> {
        Decode::decode(self).map_err(|_| Failure::new(NO_TEXT))
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn scalar(&mut self) -> Result<Scalar<'a>, Failure> {
        let (scalar, rest) = match self.0 {
            [number @ ..24, rest @ ..] => (Scalar::Unsigned((*number).into()), rest),
            [marker::FALSE, rest @ ..] => (Scalar::Bool(false), rest),
            [EMPTY_TEXT, rest @ ..] => (Scalar::Text(""), rest),
            _ => return self.decode_scalar(),
        };
        self.0 = rest;
        Ok(scalar)
    }

    fn decode_scalar(&mut self) -> Result<Scalar<'a>, Failure> {
        let first = *self.0.first().ok_or_else(|| Failure::new("it is cut off"))?;
        let scalar = match (dec::if_major(first), first) {
            (major::UNSIGNED, _) | (_, LARGE) => Decode::decode(self).map(Scalar::Unsigned),
            (major::NEGATIVE, _) | (_, LARGE_NEGATIVE) => Decode::decode(self).map(Scalar::Negative),
            (major::STRING, _) => Decode::decode(self).map(Scalar::Text),
            (major::BYTES, _) => Decode::decode(self).map(|types::Bytes(bytes)| Scalar::Bytes(bytes)),
            (_, marker::F32) => Decode::decode(self).map(Scalar::F32),
            (_, marker::F64) => Decode::decode(self).map(Scalar::F64),
            _ if self.skip(Sign::Null) => Ok(Scalar::Null),
            _ => Decode::decode(self).map(Scalar::Bool),
        };
        scalar.map_err(|_| Failure::new("it is not what the type expects"))
    }
}

impl<'a> dec::Read<'a> for Input<'a> {
    type Error = Infallible;

    #[inline]
    fn fill<'short>(&'short mut self, _: usize) -> Result<Reference<'a, 'short>, Infallible> {
        Ok(Reference::Long(self.0))
    }

    #[inline]
    fn advance(&mut self, bytes: usize) {
        self.0 = self.0.get(bytes..).unwrap_or_default();
    }
}

struct Output<'a>(&'a mut Vec<u8>);

impl enc::Write for Output<'_> {
    type Error = Infallible;

    #[inline]
    fn push(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Why a value was not written or read: the path of a field, and what happened there. It is empty if a look at a value has
/// ended early.
#[derive(Debug, Default)]
pub(super) struct Failure(Option<Box<(String, String)>>);

const NO_TEXT: &str = "it is not the text that the type expects";

impl Failure {
    #[cold]
    pub(super) fn new(what: impl fmt::Display) -> Self {
        Failure(Some(Box::new((String::new(), what.to_string()))))
    }

    pub(super) fn too_deep() -> Self {
        Failure::new(format_args!("it has more than {DEPTH_LIMIT} levels"))
    }

    /// Adds the name of the field that contains the failure.
    #[cold]
    pub(super) fn inside(mut self, field: &str) -> Self {
        if let Some((path, _)) = self.0.as_deref_mut().filter(|(path, _)| path.len() < 200 && !field.is_empty()) {
            *path = if path.is_empty() { format!("{field:.60}") } else { format!("{field:.60}.{path}") };
        }
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_deref() {
            Some((path, what)) if path.is_empty() => f.write_str(what),
            Some((path, what)) => write!(f, "field `{path}`: {what}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Failure {}

impl serde::ser::Error for Failure {
    fn custom<T: fmt::Display>(what: T) -> Self {
        Failure::new(what)
    }
}

impl serde::de::Error for Failure {
    fn custom<T: fmt::Display>(what: T) -> Self {
        Failure::new(crate::reasons::without_values(&what.to_string()))
    }
}
