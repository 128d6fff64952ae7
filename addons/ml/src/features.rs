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

/// The value of a named feature, as the data frame had it in training.
///
/// ```
/// use millpond_ml::Input;
///
/// let payment = [("country", Input::from("NO")), ("euros", 12.5.into()), ("items", 3.into())];
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum Input<'a> {
    /// A number, or a category that is one. NaN is a missing value.
    Number(f64),
    /// A text, or a category that is one.
    Text(&'a str),
}

impl From<f64> for Input<'_> {
    fn from(number: f64) -> Self {
        Input::Number(number)
    }
}

impl From<i32> for Input<'_> {
    fn from(number: i32) -> Self {
        Input::Number(number.into())
    }
}

impl<'a> From<&'a str> for Input<'a> {
    fn from(text: &'a str) -> Self {
        Input::Text(text)
    }
}
