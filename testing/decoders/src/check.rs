//! Properties that every target checks of its decoder.

use std::fmt::{Debug, Display};

use crate::allocation::peak_of;

/// Memory that a decoder may use for any input, for buffers and error messages.
pub const FLAT_BYTES: usize = 64 << 10;
/// Memory that a decoder may use per byte of input. An empty list takes four bytes on disk, but 24 in memory, plus
/// spare capacity.
pub const FACTOR: usize = 32;

/// Decodes `input`. Checks that the memory use is proportional to the input, and that an error can be printed.
///
/// # Panics
/// If the decoder uses too much memory.
pub fn watched<T, E: Display>(input: &[u8], decode: impl FnOnce(&[u8]) -> Result<T, E>) -> Option<T> {
    within(FLAT_BYTES + FACTOR * input.len(), input, decode)
}

/// Like [`watched`], with a custom memory limit.
///
/// # Panics
/// If the decoder uses too much memory.
pub fn within<T, E: Display>(limit: usize, input: &[u8], decode: impl FnOnce(&[u8]) -> Result<T, E>) -> Option<T> {
    let (decoded, peak) = peak_of(|| decode(input).map_err(|error| error.to_string()));
    assert!(peak <= limit, "used {peak} bytes of memory for {} bytes of input, but the limit is {limit}", input.len());
    decoded.ok()
}

/// Checks that a decoded value survives encoding and decoding, and that its encoding is stable.
///
/// # Panics
/// If it does not.
pub fn stable<T: PartialEq + Debug, E: Display + Debug>(
    input: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, E>,
    encode: impl Fn(&T) -> Vec<u8>,
) {
    if let Some(value) = watched(input, &decode) {
        comes_back(&value, decode, encode);
    }
}

/// Checks that decoding the encoding of a value returns the same value.
///
/// # Panics
/// If it does not.
pub fn comes_back<T: PartialEq + Debug, E: Display + Debug>(
    value: &T,
    decode: impl Fn(&[u8]) -> Result<T, E>,
    encode: impl Fn(&T) -> Vec<u8>,
) {
    let bytes = encode(value);
    let again = watched(&bytes, decode).unwrap_or_else(|| panic!("cannot decode {value:?} again"));
    assert_eq!(&again, value);
    assert_eq!(encode(&again), bytes, "the encoding of {value:?} is not stable");
}

/// Replaces the last four bytes with the CRC-32 of the others. Otherwise no fuzzer would get past a checksum.
pub fn sealed(bytes: &[u8]) -> Vec<u8> {
    let mut sealed = bytes[..bytes.len().saturating_sub(4)].to_vec();
    sealed.extend(crc32fast::hash(&sealed).to_le_bytes());
    sealed
}
