//! Decimals whose type does not say how many places they have: their text, products and quotients.

use std::sync::Arc;

use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Decimal256Array, StringArray};
use datafusion::arrow::compute::{cast, try_binary};
use datafusion::arrow::datatypes::{DataType, Decimal256Type, DecimalType, Float64Type, i256};
use datafusion::arrow::error::ArrowError;
use datafusion::common::exec_datafusion_err;
use datafusion::error::Result;

/// Ten digits are left for sums.
pub(super) const DIGITS: u8 = 66;
/// The places of [`DECIMAL`].
pub const PLACES: i8 = 28;
/// Holds every value of `rust_decimal`.
pub const DECIMAL: DataType = DataType::Decimal256(DIGITS, PLACES);

const ONE: i256 = i256::from_i128(10_i128.pow(PLACES as u32));
/// Maximum exponent in a text.
const MAX_EXPONENT: u64 = 1000;

fn fits(number: &i256) -> bool {
    Decimal256Type::is_valid_decimal_precision(*number, DIGITS)
}

pub(super) fn parse(texts: &ArrayRef) -> Result<ArrayRef> {
    let unfit = || {
        exec_datafusion_err!(
            "a value is no decimal with at most 38 digits before the point and {PLACES} after it. Round it first"
        )
    };
    let read = |text| parse_short(text).or_else(|| parse_long(text)).filter(fits).ok_or_else(unfit);
    let numbers: Result<Decimal256Array> =
        texts.as_string::<i32>().iter().map(|text| text.map(read).transpose()).collect();
    Ok(Arc::new(numbers?.with_data_type(DECIMAL)))
}

fn parse_short(text: &str) -> Option<i256> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let padding = (PLACES as usize).checked_sub(fraction.len()).filter(|_| !fraction.starts_with('+'))?;
    let fraction = i256::from_i128(fraction.parse::<u128>().ok()? as i128 * 10_i128.pow(padding as u32));
    let whole = i256::from_i128(whole.parse().ok()?) * ONE;
    Some(if text.starts_with('-') { whole - fraction } else { whole + fraction })
}

fn with_exponent(text: &str) -> Option<BigDecimal> {
    text.parse::<BigDecimal>().ok().filter(|number| number.fractional_digit_count().unsigned_abs() <= MAX_EXPONENT)
}

fn parse_long(text: &str) -> Option<i256> {
    let number = with_exponent(text)?;
    let scaled = Some(number.with_scale(PLACES.into())).filter(|scaled| *scaled == number)?;
    i256::from_string(&scaled.into_bigint_and_scale().0.to_string())
}

/// Prepares texts for Arrow's cast to a decimal, which knows no exponent, and takes a text without digits for 0.
pub(super) fn digits(texts: &ArrayRef) -> ArrayRef {
    let plain = |text: &str| match Some(text).filter(|text| text.contains(['e', 'E'])).and_then(with_exponent) {
        Some(number) => number.with_scale(number.fractional_digit_count().min(DIGITS.into())).to_plain_string(),
        None if text.bytes().any(|byte| byte.is_ascii_digit()) => text.to_owned(),
        None => format!("{text:?}"),
    };
    Arc::new(StringArray::from_iter(texts.as_string::<i32>().iter().map(|text| text.map(plain))))
}

/// Returns the texts of decimals, without the zeros that only fill the places of [`DECIMAL`].
pub(super) fn print(numbers: &ArrayRef) -> Result<ArrayRef> {
    let texts = cast(numbers, &DataType::Utf8)?;
    if !matches!(numbers.data_type(), DataType::Decimal256(_, PLACES..)) {
        return Ok(texts);
    }
    let short = texts.as_string::<i32>().iter().map(|text| Some(text?.trim_end_matches('0').trim_end_matches('.')));
    Ok(Arc::new(StringArray::from_iter(short)))
}

pub(super) fn multiply(left: &ArrayRef, right: &ArrayRef) -> Result<ArrayRef> {
    combine(left, right, |left, right| ratio(left, right, ONE))
}

pub(super) fn divide(left: &ArrayRef, right: &ArrayRef) -> Result<ArrayRef> {
    combine(left, right, |left, right| ratio(left, ONE, right))
}

/// Only a fraction in the exponent is computed in floats.
pub(super) fn power(bases: &ArrayRef, exponents: &ArrayRef) -> Result<ArrayRef> {
    let each = |base: i256, exponent: f64| {
        if exponent != f64::from(exponent as i32) {
            let power = format!("{base}e-{PLACES}").parse().unwrap_or(f64::NAN).powf(exponent);
            let exact = parse_short(&power.to_string()).or_else(|| parse_short(&format!("{power:.28}")));
            return exact
                .filter(fits)
                .ok_or_else(|| ArrowError::ComputeError("a power is no decimal. Cast its base to double".into()));
        }
        let (base, count) = (if exponent < 0.0 { ratio(ONE, ONE, base)? } else { base }, exponent.abs() as u32);
        (0..u32::BITS - count.leading_zeros()).rev().try_fold(ONE, |power, bit| {
            ratio(ratio(power, power, ONE)?, if count >> bit & 1 == 1 { base } else { ONE }, ONE)
        })
    };
    let powers: Decimal256Array =
        try_binary(bases.as_primitive::<Decimal256Type>(), exponents.as_primitive::<Float64Type>(), each)?;
    Ok(Arc::new(powers.with_data_type(DECIMAL)))
}

fn combine(left: &ArrayRef, right: &ArrayRef, each: fn(i256, i256) -> Result<i256, ArrowError>) -> Result<ArrayRef> {
    let numbers: Decimal256Array =
        try_binary(left.as_primitive::<Decimal256Type>(), right.as_primitive::<Decimal256Type>(), each)?;
    Ok(Arc::new(numbers.with_data_type(DECIMAL)))
}

/// Returns `one * other / divisor`. A half is rounded away from zero.
fn ratio(one: i256, other: i256, divisor: i256) -> Result<i256, ArrowError> {
    if divisor == i256::ZERO {
        return Err(ArrowError::DivideByZero);
    }
    let half = (divisor.wrapping_abs() >> 1_u8) * one.signum() * other.signum();
    let big = |number: i256| BigInt::from_signed_bytes_le(&number.to_le_bytes());
    let result = match one.checked_mul(other).and_then(|product| product.checked_add(half)) {
        Some(product) => product.checked_div(divisor),
        None => i256::from_string(&((big(one) * big(other) + big(half)) / big(divisor)).to_string()),
    };
    let overflow = || {
        ArrowError::ArithmeticOverflow("a decimal has more than 38 digits before the point. Cast it to double".into())
    };
    result.filter(fits).ok_or_else(overflow)
}
