//! Checks of numbers and dates that lenient parsers would change.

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
