//! Arithmetic with a fixed order of operations (ML3), and checks that the learners share.

use millpond::{Error, Result};

/// Maximum number of weights or coordinates in a model. Its state then stays below 64 MiB.
pub(crate) const MAX_NUMBERS: usize = 1 << 20;

/// Returns whether all numbers are within ±10¹⁰⁰. The square of a larger one could overflow, and cost its whole batch (ML6).
#[inline]
pub(crate) fn all_in_range(numbers: &[f64]) -> bool {
    // Without an early exit, the loop is vectorized.
    numbers.iter().fold(true, |all, number| all & (number.abs() <= 1e100))
}

pub(crate) fn all_finite(numbers: &[f64]) -> bool {
    numbers.iter().all(|number| number.is_finite())
}

#[inline]
pub(crate) fn dot(a: &[f64], b: &[f64]) -> f64 {
    sum_of(a, b, |a, b| a * b)
}

#[inline]
pub(crate) fn squared_distance(a: &[f64], b: &[f64]) -> f64 {
    sum_of(a, b, |a, b| (a - b) * (a - b))
}

/// Sums in four lanes. The compiler can use SIMD for them without changing a bit.
#[inline]
fn sum_of(a: &[f64], b: &[f64], term: impl Fn(f64, f64) -> f64) -> f64 {
    let ((a, rest_a), (b, rest_b)) = (a.as_chunks::<4>(), b.as_chunks::<4>());
    let mut lanes = [0.0; 4];
    for (a, b) in a.iter().zip(b) {
        lanes[0] += term(a[0], b[0]);
        lanes[1] += term(a[1], b[1]);
        lanes[2] += term(a[2], b[2]);
        lanes[3] += term(a[3], b[3]);
    }
    rest_a.iter().zip(rest_b).fold((lanes[0] + lanes[2]) + (lanes[1] + lanes[3]), |sum, (a, b)| sum + term(*a, *b))
}

#[inline]
pub(crate) fn add_scaled(sum: &mut [f64], factor: f64, x: &[f64]) {
    sum.iter_mut().zip(x).for_each(|(sum, x)| *sum += factor * x);
}

#[inline]
pub(crate) fn sigmoid(margin: f64) -> f64 {
    1.0 / (1.0 + libm::exp(-margin))
}

/// Returns a short text for many numbers, for the description of a learner.
pub(crate) fn hash(numbers: &[f64]) -> String {
    let bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&bytes))
}

/// Refuses a parameter.
pub(crate) fn require(holds: bool, rule: impl Into<String>) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::configuration(rule)) }
}
