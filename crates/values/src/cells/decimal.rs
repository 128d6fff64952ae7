//! Decimals as Avro, Protobuf and Kafka Connect have them: an integer in two's complement, and a scale.

use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;

use super::{Mismatch, Outcome, Value};

/// Maximum number of bytes of the integer, and maximum scale.
const LIMIT: u64 = 1_000;

pub fn check_limit(bytes: usize, scale: u64) -> Outcome<()> {
    if scale.max(bytes as u64) > LIMIT {
        return Err(Mismatch::new(format!("a decimal has more than {LIMIT} digits")));
    }
    Ok(())
}

pub fn read(unscaled: &[u8], scale: i64) -> Outcome<Value<'static>> {
    check_limit(unscaled.len(), scale.unsigned_abs())?;
    Ok(Value::Decimal(BigDecimal::new(BigInt::from_signed_bytes_be(unscaled), scale).to_plain_string()))
}

/// Returns the integer and its scale. `digits` are the precision and the scale of a schema. Nothing is rounded.
pub fn write(value: &Value<'_>, digits: Option<(usize, usize)>) -> Outcome<(Vec<u8>, i64)> {
    let number: Option<BigDecimal> = match value {
        Value::Int(number) => Some((*number).into()),
        Value::Float(number) => number.to_string().parse().ok(),
        _ => value.text().and_then(|text| text.parse().ok()),
    };
    let number = number.filter(|number| number.fractional_digit_count().unsigned_abs() <= LIMIT);
    let mut number = number.ok_or_else(|| value.is_no("a decimal"))?;
    if let Some((precision, scale)) = digits {
        let scaled = number.with_scale(scale as i64);
        if scaled != number || scaled.digits() > precision as u64 {
            return Err(
                value.is_no(format!("{precision} digits with {scale} decimal places. Round it, or widen the schema"))
            );
        }
        number = scaled;
    }
    let (unscaled, scale) = number.into_bigint_and_scale();
    Ok((unscaled.to_signed_bytes_be(), scale))
}
