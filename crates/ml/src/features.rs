//! The records that the built-in models read.

use serde::{Deserialize, Serialize};

/// A record with a vector of numbers. Arrays are faster than a `Vec`, because they need no allocation.
///
/// ```
/// use millpond_ml::Features;
///
/// struct Ride {
///     id: u64,
///     position: [f64; 2],
/// }
///
/// impl Features for Ride {
///     fn features(&self) -> &[f64] {
///         &self.position
///     }
/// }
/// ```
pub trait Features {
    /// Returns the numbers. All records of a stream must have equally many.
    fn features(&self) -> &[f64];
}

impl<const N: usize> Features for [f64; N] {
    fn features(&self) -> &[f64] {
        self
    }
}

impl Features for Vec<f64> {
    #[inline]
    fn features(&self) -> &[f64] {
        self
    }
}

/// Features with the value that a model should predict for them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Labeled<X> {
    /// The input.
    pub features: X,
    /// The true value; 0 or 1 for a classifier.
    pub label: f64,
}

impl<X: Features> Features for Labeled<X> {
    fn features(&self) -> &[f64] {
        self.features.features()
    }
}
