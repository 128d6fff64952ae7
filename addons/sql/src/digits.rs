//! The size of decimal numbers, for columns whose type follows from their values.

use datafusion::arrow::datatypes::DataType;

/// A column has room for at least this many digits.
const LEAST_PRECISION: u32 = 18;

/// The number of digits before and after the point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Digits {
    whole: u32,
    fraction: u32,
}

impl Digits {
    /// Returns `None` for a text such as `NaN`.
    pub(crate) fn of(text: &str) -> Option<Self> {
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (number, exponent) = (number.trim_start_matches('-'), i64::from(exponent.parse::<i16>().ok()?));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        whole.bytes().chain(fraction.bytes()).all(|digit| digit.is_ascii_digit()).then_some(Digits {
            whole: (whole.len() as i64 + exponent).max(0).try_into().ok()?,
            fraction: (fraction.len() as i64 - exponent).max(0).try_into().ok()?,
        })
    }

    /// Like [`of`](Self::of), but an exponent marks a float.
    pub(crate) fn of_plain(text: &str) -> Option<Self> {
        Digits::of(text).filter(|_| !text.contains(['e', 'E']))
    }

    pub(crate) fn of_integer(number: i64) -> Self {
        Digits { whole: number.unsigned_abs().checked_ilog10().unwrap_or(0) + 1, fraction: 0 }
    }

    pub(crate) fn widen(self, other: Self) -> Self {
        Digits { whole: self.whole.max(other.whole), fraction: self.fraction.max(other.fraction) }
    }

    /// Returns `None` beyond 76 digits.
    pub(crate) fn data_type(self) -> Option<DataType> {
        match self.whole.saturating_add(self.fraction).max(LEAST_PRECISION) {
            precision @ ..=38 => Some(DataType::Decimal128(precision as u8, self.fraction as i8)),
            precision @ ..=76 => Some(DataType::Decimal256(precision as u8, self.fraction as i8)),
            _ => None,
        }
    }
}
