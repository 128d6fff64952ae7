//! Encodes users' values as bytes and decodes them.
//!
//! The first codec is bincode, with variable-length integers. It is small and fast, but stores neither names nor types. The second codec is CBOR, for the values that
//! need them. [`Codec`] and [`KeyCodec`] choose between the two, [`encode`] always writes bincode, and [`decode`] reads both.

mod bincode;
mod choice;
mod decimals;
mod document;
mod evolve;
mod read;
#[cfg(test)]
mod round_trips;
mod serializer;
mod shaped;
mod skipped;
mod structure;
mod tokens;
mod trace;
mod typed;
mod write;

use crate::error::{Error, ErrorKind, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use crate::walk::names::is_unordered;
pub use document::{Document, named_field};
pub(crate) use document::{MOST_UNITS, named_elements};
pub use evolve::Conversion;
pub use shaped::Shaped;
pub use structure::{Body, Fields, Leaf, Special, Structure, Type};
pub use tokens::{DEPTH_LIMIT, MARK, Scalar};
use tokens::{Failure, after_mark};
pub use trace::Shape;
pub use trace::written::traced_fields;
pub use typed::AnyCodec;
pub use typed::{Codec, KeyCodec};

/// Maximum length of an encoded value: 64 MiB. Encoding a longer value fails.
pub const VALUE_LIMIT_BYTES: usize = 64 << 20;

/// Identifies the codec in every stored value: bincode 2, standard configuration.
pub const CODEC_BINCODE_2: u8 = 1;

/// Identifies the second codec: CBOR, with the names of fields and variants.
pub const CODEC_CBOR: u8 = 2;

/// Appends the bincode of `value` to `out`. Use a [`Codec`] for types that you do not know.
///
/// ```
/// use millpond_connector::codec::{decode, encode};
/// let mut bytes = Vec::new();
/// encode(&("clicks", 3_u64), &mut bytes)?;
/// assert_eq!(decode::<(String, u64)>(&bytes)?, ("clicks".into(), 3));
/// # Ok::<(), millpond_connector::Error>(())
/// ```
///
/// # Errors
/// [`ErrorKind::Program`] if serde cannot encode the value, or if it is longer than [`VALUE_LIMIT_BYTES`]. `out` is
/// then unchanged.
#[inline]
pub fn encode<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<()> {
    let start = out.len();
    match value.serialize(bincode::Writer(out)) {
        Ok(()) if out.len() - start <= VALUE_LIMIT_BYTES => Ok(()),
        outcome => Err(not_encoded(std::any::type_name::<T>(), outcome.err(), out, start)),
    }
}

/// Removes what was encoded from `start` on, and returns the reason.
#[cold]
fn not_encoded(name: &str, source: Option<Failure>, out: &mut Vec<u8>, start: usize) -> Error {
    let length = out.len() - start;
    out.truncate(start);
    let what = match source {
        None => format!("a value of type {name} takes {length} bytes, more than the limit of {VALUE_LIMIT_BYTES}"),
        Some(source) => format!("cannot encode a value of type {name}: {source}"),
    };
    Error::new(ErrorKind::Program, what)
}

/// Encodes `value` at the start of `out` and returns its length. Returns `None`, with `out` zeroed, if it does not fit
/// or serde cannot encode it.
///
/// ```
/// let mut out = [0; 8];
/// assert_eq!(millpond_connector::codec::encode_into(&7_u64, &mut out), Some(1));
/// assert_eq!(millpond_connector::codec::encode_into("longer than that", &mut out), None);
/// ```
#[inline]
pub fn encode_into<T: Serialize + ?Sized, const N: usize>(value: &T, out: &mut [u8; N]) -> Option<usize> {
    let mut place = bincode::Place(out);
    match value.serialize(bincode::Writer(&mut place)) {
        Ok(()) => Some(N - place.0.len()),
        Err(_) => {
            *out = [0; N];
            None
        }
    }
}

/// Decodes a value of either codec. The encoding must span all of `bytes`.
///
/// ```
/// assert_eq!(millpond_connector::codec::decode::<u64>(&[7])?, 7);
/// assert!(millpond_connector::codec::decode::<u64>(&[7, 7]).is_err());
/// # Ok::<(), millpond_connector::Error>(())
/// ```
///
/// # Errors
/// [`ErrorKind::Program`] if the bytes are not the encoding of a `T`.
#[inline]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    decode_either(bytes).map_err(|failure| not_decoded(std::any::type_name::<T>(), &failure))
}

/// Returns whether an encoded value is in the second codec.
#[inline]
pub fn is_named(bytes: &[u8]) -> bool {
    after_mark(bytes).is_some()
}

#[inline]
fn decode_either<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    match after_mark(bytes) {
        Some(cbor) => decode_named(cbor, bytes),
        None => decode_bincode(bytes).or_else(|failure| decode_with_decimals(bytes, failure)),
    }
}

/// Bytes that `encode` wrote can begin with anything.
#[inline(never)]
fn decode_named<T: DeserializeOwned>(cbor: &[u8], bytes: &[u8]) -> Result<T, Failure> {
    read::read(cbor).or_else(|failure| decode_bincode(bytes).or(Err(failure)))
}

#[cold]
fn decode_with_decimals<T: DeserializeOwned>(bytes: &[u8], failure: Failure) -> Result<T, Failure> {
    read::read(&with_decimals(bytes, Shape::of::<T>(), failure)?)
}

#[inline]
fn decode_bincode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    let mut rest = bincode::Reader(bytes);
    let value = T::deserialize(&mut rest)?;
    if rest.0.is_empty() { Ok(value) } else { Err(ends_early(bytes.len() - rest.0.len(), bytes.len())) }
}

#[cold]
fn ends_early(used: usize, stored: usize) -> Failure {
    Failure::new(format_args!("it ends after {used} bytes, but {stored} were stored"))
}

/// Turns bincode into CBOR if the type has decimals, which bincode writes but cannot read.
#[cold]
fn with_decimals(bytes: &[u8], shape: &Shape, failure: Failure) -> Result<Vec<u8>, Failure> {
    if !shape.has_asking_decimals || shape.structure().has(Special::Unknown) {
        return Err(failure);
    }
    let mut cbor = Vec::new();
    Document::of(bytes, shape.structure())?.write(&mut cbor);
    Ok(cbor)
}

#[cold]
fn not_decoded(name: &str, failure: &Failure) -> Error {
    Error::new(ErrorKind::Program, format!("cannot decode a value of type {name}: {failure}"))
}

/// Decodes the first value of `bytes`, and removes it from them. Returns `None` if they do not begin with a `T`.
///
/// ```
/// use millpond_connector::codec;
///
/// let mut bytes = Vec::new();
/// codec::encode(&("apple", 300_u32), &mut bytes)?;
/// let rest = &mut bytes.as_slice();
/// assert_eq!((codec::take(rest), codec::take(rest)), (Some("apple"), Some(300_u32)));
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[inline]
pub fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Option<T> {
    let mut rest = bincode::Reader(bytes);
    let value = T::deserialize(&mut rest).ok()?;
    *bytes = rest.0;
    Some(value)
}

/// Encodes `value` in bincode, decodes the result and encodes it again; both encodings must be equal. [`Codec::check`] accepts
/// more types, and notices more changes.
///
/// ```
/// use millpond_connector::codec::check_round_trip;
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Lossy {
///     #[serde(skip_serializing_if = "Option::is_none")]
///     name: Option<String>,
///     count: u64,
/// }
///
/// assert!(check_round_trip(&7_u64).is_ok());
/// assert!(check_round_trip(&Lossy { name: None, count: 7 }).is_err());
/// ```
///
/// # Errors
/// [`ErrorKind::Program`], with the type and the likely cause.
pub fn check_round_trip<T: Serialize + DeserializeOwned>(value: &T) -> Result<()> {
    let mut first = Vec::new();
    encode(value, &mut first)?;
    check_bytes_round_trip::<T>(&first)
}

/// Like [`check_round_trip`], but takes a value that is already encoded.
///
/// ```
/// assert!(millpond_connector::codec::check_bytes_round_trip::<u64>(&[7]).is_ok());
/// ```
pub fn check_bytes_round_trip<T: Serialize + DeserializeOwned>(first: &[u8]) -> Result<()> {
    let decoded = decode::<T>(first).map_err(|error| unfit::<T>(&error.to_string()))?;
    let mut second = Vec::with_capacity(first.len());
    encode(&decoded, &mut second).map_err(|error| unfit::<T>(&error.to_string()))?;
    if second == first { Ok(()) } else { Err(unfit::<T>("the decoded value differs from the original")) }
}

fn unfit<T>(what: &str) -> Error {
    Error::new(
        ErrorKind::Program,
        format!(
            "type {} cannot be stored: encoding and decoding changes it ({what}). Likely causes: \
             #[serde(untagged)], #[serde(flatten)], #[serde(skip_serializing_if)], an internally \
             tagged enum, or a field that holds any JSON value. Remove the attribute, or store that field as a String",
            std::any::type_name::<T>()
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_come_back() {
        let value = (String::from("a"), Some(-3_i64), vec![1_u8, 2]);
        let mut bytes = vec![9];
        encode(&value, &mut bytes).unwrap();
        assert_eq!(bytes[0], 9, "encode appends");
        assert_eq!(decode::<(String, Option<i64>, Vec<u8>)>(&bytes[1..]).unwrap(), value);
    }

    #[test]
    fn trailing_and_missing_bytes_are_errors() {
        assert_eq!(decode::<u8>(&[1, 2]).unwrap_err().kind(), ErrorKind::Program);
        assert_eq!(decode::<(u8, u8)>(&[1]).unwrap_err().kind(), ErrorKind::Program);
    }

    #[test]
    fn a_length_beyond_the_limit_is_refused_before_it_is_reserved() {
        // A string that claims to be 2^62 bytes long.
        let bytes = [253, 0, 0, 0, 0, 0, 0, 0, 0x40];
        assert_eq!(decode::<String>(&bytes).unwrap_err().kind(), ErrorKind::Program);
    }

    #[derive(Serialize, Deserialize)]
    struct Skips {
        #[serde(skip_serializing_if = "Option::is_none")]
        a: Option<u8>,
        b: u8,
    }

    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        inner: std::collections::BTreeMap<String, u8>,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Number(u8),
        Text(String),
    }

    #[test]
    fn h16_types_that_do_not_come_back_are_refused_by_name() {
        let skips = check_round_trip(&Skips { a: None, b: 7 }).unwrap_err();
        assert!(skips.to_string().contains("Skips"), "{skips}");
        assert!(skips.to_string().contains("skip_serializing_if"), "{skips}");
        let untagged = check_round_trip(&Untagged::Text("x".into())).unwrap_err();
        assert_eq!(untagged.kind(), ErrorKind::Program);
        assert!(untagged.to_string().contains("untagged"), "{untagged}");
        assert!(check_round_trip(&Untagged::Number(1)).is_err());
        let inner = [("k".to_string(), 1)].into();
        assert_eq!(check_round_trip(&Flat { inner }).unwrap_err().kind(), ErrorKind::Program);
        check_round_trip(&(1_u8, "fine".to_string())).unwrap();
    }
}
