//! [`Transform`]: derives a partition value from a column, by Iceberg's specification.

use std::borrow::Cow;
use std::fmt;

use arrow_schema::DataType;
use chrono::{DateTime, Datelike, Days};

use super::scalar::Scalar;

const HOUR_US: i64 = 3_600_000_000;
/// The calendar repeats after 400 years.
const CYCLE_DAYS: i32 = 146_097;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transform {
    Identity,
    Year,
    Month,
    Day,
    Hour,
    Bucket(i32),
    Truncate(i32),
    Void,
}

impl fmt::Display for Transform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase().replace('(', "[").replace(')', "]"))
    }
}

impl Transform {
    /// Parses the form in a table's metadata, such as `bucket[16]`. The number is from 1 to `i32::MAX`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        use Transform::{Bucket, Day, Hour, Identity, Month, Truncate, Void, Year};
        let width = text.split(['[', ']']).nth(1).and_then(|width| width.parse().ok()).unwrap_or(1).max(1);
        let all = [Identity, Year, Month, Day, Hour, Bucket(width), Truncate(width), Void];
        all.into_iter().find(|transform| transform.to_string().eq_ignore_ascii_case(text))
    }

    /// Parses the form in a program, such as `bucket(16, id)` or Spark's `days(at)`. Also returns the column.
    pub(crate) fn parse_call(text: &str) -> Option<(Self, &str)> {
        let (name, arguments) = text.strip_suffix(')')?.split_once('(')?;
        Some(match arguments.split_once(',') {
            Some((width, column)) => (Transform::parse(&format!("{name}[{}]", width.trim()))?, column.trim()),
            None => (Transform::parse(name.strip_suffix('s').unwrap_or(name))?, arguments.trim()),
        })
    }

    /// Returns the form in a program.
    pub(crate) fn call(self, column: &str) -> String {
        match self {
            Transform::Identity => column.into(),
            Transform::Bucket(count) => format!("bucket({count}, {column})"),
            Transform::Truncate(width) => format!("truncate({width}, {column})"),
            _ => format!("{self}({column})"),
        }
    }

    /// Returns the type of the partition values; `None` if the transform does not apply to the column.
    pub(crate) fn result(self, column: &DataType) -> Option<DataType> {
        use DataType::{Binary, Boolean, Date32, Decimal128, Int32, Int64, Timestamp, Utf8};
        match (self, column) {
            _ if column.is_nested() || column.is_floating() => None,
            (Transform::Bucket(_), Boolean) => None,
            (Transform::Identity | Transform::Void, _) | (Transform::Truncate(_), Int32 | Int64 | Utf8 | Binary) => {
                Some(column.clone())
            }
            (Transform::Truncate(width), Decimal128(precision, _)) => {
                // Rounding down must not overflow the bytes that a manifest has for the value.
                let lowest = 1 - 10_i128.pow((*precision).into());
                let bytes = shortest_bytes(lowest - lowest.rem_euclid(width.into())).len();
                (bytes <= decimal_bytes(*precision)).then(|| column.clone())
            }
            (Transform::Day, Date32 | Timestamp(..)) => Some(Date32),
            (Transform::Year | Transform::Month, Date32 | Timestamp(..))
            | (Transform::Hour, Timestamp(..))
            | (Transform::Bucket(_), _) => Some(Int32),
            _ => None,
        }
    }

    /// Returns the partition value. Numbers wrap around, as in Java.
    pub(super) fn apply(self, value: Scalar<'_>) -> Option<Scalar<'_>> {
        Some(match (self, value) {
            (Transform::Identity, value) => value,
            (Transform::Bucket(count), value) => Scalar::Int((hash(&value)? as i32 & i32::MAX) % count),
            (Transform::Truncate(width), value) => truncate(value, width),
            (Transform::Hour, Scalar::Timestamp(us) | Scalar::LocalTimestamp(us)) => {
                Scalar::Int(us.div_euclid(HOUR_US) as i32)
            }
            (_, Scalar::Timestamp(us) | Scalar::LocalTimestamp(us)) => {
                self.apply(Scalar::Date(us.div_euclid(24 * HOUR_US) as i32))?
            }
            (Transform::Day, date) => date,
            (Transform::Month, Scalar::Date(days)) => Scalar::Int(months(days)),
            (Transform::Year, Scalar::Date(days)) => Scalar::Int(months(days).div_euclid(12)),
            _ => return None,
        })
    }
}

/// Returns the months since 1970, also beyond the years that chrono has.
fn months(days: i32) -> i32 {
    let date = DateTime::UNIX_EPOCH + Days::new(days.rem_euclid(CYCLE_DAYS) as u64);
    (days.div_euclid(CYCLE_DAYS) * 400 + date.year() - 1970) * 12 + date.month0() as i32
}

fn truncate(value: Scalar<'_>, width: i32) -> Scalar<'_> {
    match value {
        Scalar::Int(number) => Scalar::Int(number.wrapping_sub(number.rem_euclid(width))),
        Scalar::Long(number) => Scalar::Long(number.wrapping_sub(number.rem_euclid(width.into()))),
        Scalar::Decimal(units) => {
            let units = i128::from_be_bytes(units);
            Scalar::Decimal((units - units.rem_euclid(width.into())).to_be_bytes())
        }
        Scalar::Text(text) => Scalar::Text(Cow::Owned(text.chars().take(width as usize).collect())),
        Scalar::Bytes(bytes) => Scalar::Bytes(bytes.iter().copied().take(width as usize).collect()),
        other => other,
    }
}

fn hash(value: &Scalar<'_>) -> Option<u32> {
    let of = |mut bytes: &[u8]| murmur3::murmur3_32(&mut bytes, 0).ok();
    match value {
        Scalar::Bool(_) => None,
        Scalar::Int(number) | Scalar::Date(number) => of(&i64::from(*number).to_le_bytes()),
        Scalar::Long(number) | Scalar::Timestamp(number) | Scalar::LocalTimestamp(number) => of(&number.to_le_bytes()),
        Scalar::Decimal(units) => of(&shortest_bytes(i128::from_be_bytes(*units))),
        Scalar::Text(text) => of(text.as_bytes()),
        Scalar::Bytes(bytes) => of(bytes),
    }
}

/// Returns the shortest two's complement of a number, big-endian.
pub(crate) fn shortest_bytes(number: i128) -> Vec<u8> {
    let sign_bits = number.leading_zeros().max(number.leading_ones());
    number.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec()
}

/// Returns the number of bytes that hold every decimal of a precision.
pub(crate) fn decimal_bytes(precision: u8) -> usize {
    shortest_bytes(10_i128.pow(precision.into()) - 1).len()
}
