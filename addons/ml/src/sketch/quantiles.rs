//! Quantiles, with a t-digest. The library's KLL sketch draws random numbers, so the same input
//! would give other results.

use datasketches::error::Error as SketchError;
use datasketches::tdigest::TDigestMut;
use millpond::Result;
use serde::{Deserialize, Serialize};

use super::Sketch;
use super::stored::{Kind, Stored};

/// Estimates quantiles of numbers. It is most accurate near the minimum and the maximum, which are exact.
///
/// ```
/// let mut times = millpond_ml::sketch::Quantiles::new();
/// [30.0, 10.0, f64::NAN, 20.0].into_iter().for_each(|ms| times.add(ms));
/// assert_eq!((times.count(), times.quantile(0.5), times.quantile(1.0)), (3, Some(20.0), Some(30.0)));
/// ```
///
/// The share of requests that took less than 90 ms:
///
/// ```
/// let mut times = millpond_ml::sketch::Quantiles::with_compression(100)?;
/// (0..100).for_each(|ms| times.add(f64::from(ms)));
/// assert!(times.rank(90.0).is_some_and(|rank| (rank - 0.9).abs() < 0.02));
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Quantiles(Stored<f64>);

impl Quantiles {
    /// Creates an empty sketch of compression 200: about 4 KiB, with ranks that are usually within 0.01.
    pub fn new() -> Self {
        Self::with_compression(200).expect("the default is valid")
    }

    /// Creates an empty sketch. Its size and its accuracy grow with `compression`.
    ///
    /// # Errors
    /// If `compression` is below 10.
    pub fn with_compression(compression: u16) -> Result<Self> {
        Stored::new(TDigestMut::new(compression)).map(Self)
    }

    /// Adds a number. NaN and infinities are ignored.
    pub fn add(&mut self, value: f64) {
        if value.is_finite() {
            self.0.add(value);
        }
    }

    /// Returns how many numbers were added.
    pub fn count(&self) -> u64 {
        self.0.sketch().total_weight()
    }

    /// Returns the value that has the fraction `rank` of all numbers below it. Returns `None` if the sketch is empty, or if `rank` is
    /// not from 0 to 1.
    pub fn quantile(&self, rank: f64) -> Option<f64> {
        self.0.sketch().quantile(rank).ok()?
    }

    /// Returns the fraction of all numbers below `value`. Returns `None` if the sketch is empty, or for NaN.
    pub fn rank(&self, value: f64) -> Option<f64> {
        self.0.sketch().rank(value).ok()?
    }

    /// Returns the sketch in the format of DataSketches, which Python's `tdigest_double` reads.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.to_bytes()
    }

    /// Reads the format of [`to_bytes`](Self::to_bytes). Use this instead of serde for bytes from other programs.
    ///
    /// # Errors
    /// If the bytes are not such a sketch.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self> {
        Stored::from_bytes(bytes).map(Self)
    }
}

impl Default for Quantiles {
    fn default() -> Self {
        Self::new()
    }
}

impl Sketch for Quantiles {
    fn merge(self, other: Self) -> Self {
        Self(self.0.merge(other.0))
    }
}

impl Kind for f64 {
    type Sketch = TDigestMut;
    const NAME: &'static str = "quantiles";

    fn decode(bytes: &[u8]) -> Result<TDigestMut, SketchError> {
        TDigestMut::deserialize(bytes)
    }

    fn encode(mut sketch: TDigestMut) -> Vec<u8> {
        TDigestMut::serialize(&mut sketch)
    }

    fn count(sketch: &TDigestMut) -> u64 {
        sketch.total_weight()
    }

    fn size_bytes(&self) -> usize {
        8
    }

    fn add_to(&self, sketch: &mut TDigestMut) {
        sketch.update(*self);
    }

    fn merge(mut one: TDigestMut, other: TDigestMut) -> TDigestMut {
        one.merge(&other);
        one
    }
}
