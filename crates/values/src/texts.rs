//! Checks of numbers and dates that lenient parsers would change.

use crate::{Doubt, Result};

/// As seconds these are the years 2001 to 2096, and as milliseconds five weeks of 1970.
pub const LIKE_SECONDS: std::ops::Range<i64> = 1_000_000_000..4_000_000_000;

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

/// Returns whether a float with this many bits of mantissa would show a number with other digits.
pub fn loses_digits(number: &str, bits: u32) -> bool {
    let digits = |number: &str| {
        let mantissa = number.chars().take_while(|letter| !matches!(letter, 'e' | 'E'));
        String::from_iter(mantissa.filter(char::is_ascii_digit)).trim_matches('0').to_owned()
    };
    let shown = match bits {
        f32::MANTISSA_DIGITS => number.parse().map(|float: f32| format!("{float:e}")),
        _ => number.parse().map(|float: f64| format!("{float:e}")),
    };
    shown.is_ok_and(|shown| digits(&shown) != digits(number))
}

/// Raises a doubt if a field that is such a float would round the decimal that it reads.
pub fn check_digits(decimal: &str, bits: u32) -> Result<()> {
    if loses_digits(decimal, bits) {
        Doubt::CUT_DECIMAL.raise("a field is a float, which rounds a decimal")
    } else {
        Ok(())
    }
}

/// Returns whether a decimal has too many digits for `rust_decimal`, and goes there or to the buffer of serde, which may pass it on.
pub fn is_too_fine(decimal: &str, visitor: &dyn serde::de::Expected) -> bool {
    !fits_fixed_point(decimal) && {
        let expected = visitor.to_string();
        expected.contains("fixed-point") || expected == "any value"
    }
}
