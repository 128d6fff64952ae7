//! Sums from which a value can be taken out again without a trace.

use std::collections::BTreeMap;

use crate::compute::rdd::Value;

/// A number that [`Grouped::sum`](super::Grouped::sum) adds up exactly: an integer of up to 64 bits, an `f64`, or an `Option` of these.
///
/// ```
/// use millpond::Summand;
///
/// let total = [(1e20, 1), (0.5, 1), (1e20, -1)].into_iter().fold(Default::default(), |total, (x, weight)| f64::add_to(total, x, weight));
/// assert_eq!(f64::of_total(&total), Some(0.5));
/// ```
pub trait Summand: Sized {
    /// What is stored.
    type Total: Value + Default;

    /// Adds a value with the weight 1, and takes it out with -1.
    fn add_to(total: Self::Total, value: Self, weight: i64) -> Self::Total;

    /// Returns the sum, if it fits.
    fn of_total(total: &Self::Total) -> Option<Self>;
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Summand for $integer {
            type Total = i128;

            fn add_to(total: i128, value: Self, weight: i64) -> i128 {
                total + value as i128 * i128::from(weight)
            }

            fn of_total(total: &i128) -> Option<Self> {
                (*total).try_into().ok()
            }
        }
    )*};
}

integers!(i8, i16, i32, i64, isize, u8, u16, u32, u64, usize);

impl<S: Summand> Summand for Option<S> {
    /// With the number of values.
    type Total = (i64, S::Total);

    fn add_to((count, total): Self::Total, value: Self, weight: i64) -> Self::Total {
        match value {
            Some(value) => (count + weight, S::add_to(total, value, weight)),
            None => (count, total),
        }
    }

    fn of_total((count, total): &Self::Total) -> Option<Self> {
        if *count == 0 { Some(None) } else { S::of_total(total).map(Some) }
    }
}

/// Every finite float is a multiple of 2^-1074, with fewer than this many digits of 32 bits. So is a sum of them.
const DIGITS: u8 = 70;
const NOT_FINITE: [f64; 3] = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY];

impl Summand for f64 {
    /// The digits without their carries, and after them how many values are NaN, infinite, and negative infinite.
    type Total = BTreeMap<u8, i128>;

    fn add_to(mut total: Self::Total, value: f64, weight: i64) -> Self::Total {
        let (exponent, fraction) = (value.to_bits() >> 52 & 0x7FF, value.to_bits() & ((1 << 52) - 1));
        let (place, amount) = if value.is_finite() {
            let (shift, units) = if exponent == 0 { (0, fraction) } else { (exponent - 1, fraction | 1 << 52) };
            ((shift / 32) as u8, (i128::from(units) << (shift % 32)) * value.signum() as i128)
        } else {
            (DIGITS + NOT_FINITE.iter().position(|other| *other == value).unwrap_or(0) as u8, 1)
        };
        *total.entry(place).or_default() += amount * i128::from(weight);
        total.retain(|_, amount| *amount != 0);
        total
    }

    fn of_total(total: &Self::Total) -> Option<f64> {
        let not_finite =
            (DIGITS..).zip(NOT_FINITE).filter(|(place, _)| total.contains_key(place)).map(|(_, value)| value);
        not_finite.reduce(|a, b| a + b).or_else(|| magnitude(total, 1)).or_else(|| Some(-magnitude(total, -1)?))
    }
}

/// Returns the nearest float to the sum times `sign`, unless that is negative.
fn magnitude(total: &BTreeMap<u8, i128>, sign: i128) -> Option<f64> {
    let (mut digits, mut carry) = (Vec::new(), 0);
    for place in 0..DIGITS {
        carry += sign * total.get(&place).unwrap_or(&0);
        digits.push(carry as u32);
        carry >>= 32;
    }
    let lowest = digits.iter().rposition(|digit| *digit != 0).unwrap_or(0).saturating_sub(2);
    let leading = digits[lowest..lowest + 3].iter().rfold(0, |leading, digit| leading << 32 | u128::from(*digit));
    // One bit for all lower digits is enough to break a tie.
    let rounded = (leading | u128::from(digits[..lowest].iter().any(|digit| *digit != 0))) as f64;
    let half_scale = f64::from_bits((1023 - 537 + 16 * lowest as u64) << 52);
    (carry == 0).then_some(rounded * half_scale * half_scale)
}
