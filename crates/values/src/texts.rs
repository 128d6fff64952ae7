//! Checks of numbers and dates that lenient parsers would change.

use crate::{Doubt, Result};

/// Returns whether `rust_decimal` parses a number without rounding it: it has 96 bits, and 28 places.
pub fn fits_fixed_point(number: &str) -> bool {
    let (whole, fraction) =
        number.split(['e', 'E']).next().and_then(|digits| digits.split_once('.')).unwrap_or_default();
    let fraction = fraction.trim_end_matches('0');
    let digits = whole.chars().chain(fraction.chars()).filter_map(|digit| digit.to_digit(10));
    let size = || digits.fold(0_u128, |size, digit| size.saturating_mul(10).saturating_add(digit.into()));
    whole.len() + fraction.len() <= 28 || fraction.len() <= 28 && size() < 1 << 96
}

/// chrono would read `31-12-25` as a date in the year 31.
pub fn has_short_year(date: &str) -> bool {
    matches!(date.trim_start().find('-'), Some(1..=3))
}

/// Returns whether the seconds in the text of a time need more decimal places than these.
pub fn is_finer(time: &str, places: usize) -> bool {
    let fraction = time.split_once(':').and_then(|(_, rest)| rest.split_once('.')).unwrap_or_default().1;
    fraction.bytes().take_while(u8::is_ascii_digit).skip(places).any(|digit| digit != b'0')
}

/// Returns whether a float with this many bits of mantissa would round an integer.
#[inline]
pub fn is_rounded(magnitude: u128, bits: u32) -> bool {
    magnitude.leading_zeros() + magnitude.trailing_zeros() + bits < u128::BITS
}

/// Raises a doubt if a field that is such a float would round the integer that it reads.
pub fn check_rounding(integer: Option<i128>, bits: u32) -> Result<()> {
    if integer.is_some_and(|integer| is_rounded(integer.unsigned_abs(), bits)) {
        Doubt::ROUNDED_INTEGER.raise("a field is a float, which rounds an integer")
    } else {
        Ok(())
    }
}
