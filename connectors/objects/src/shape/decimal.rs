//! Parses decimals, in constant memory. An exponent has at most 16 bits, and a result at most 38 digits.

/// Returns a number such as `-12.5` or `1E+3` in units of its last place. Further digits are rounded, with halves away from zero,
/// or cut off. Arrow's parsers take `.` for zero.
pub(super) fn decimal(text: &str, precision: u8, scale: i8, rounds: bool) -> Option<i128> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (digits, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let [whole, fraction] = [whole, fraction].map(|part| part.chars().filter(|letter| *letter != '_'));
    let mut places = whole.clone().count() as i64 + i64::from(exponent.parse::<i16>().ok()?) + i64::from(scale);
    let mut units = None;
    for letter in whole.chain(fraction) {
        let (digit, before) = (i128::from(letter.to_digit(10)?), units.unwrap_or(0_i128));
        units = Some(match places {
            1.. => before.checked_mul(10)?.checked_add(digit)?,
            0 => before.checked_add((rounds && digit >= 5).into())?,
            _ => before,
        });
        places -= 1;
    }
    let units = (0..places).try_fold(units?, |units, _| units.checked_mul(10))?;
    (units < 10_i128.pow(precision.into())).then_some(if text.starts_with('-') { -units } else { units })
}
