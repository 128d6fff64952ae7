//! The Page-Hinkley test (Page, 1954), with the defaults of River.

use millpond::Result;
use serde::{Deserialize, Serialize};

use super::Drift;
use crate::Detector;
use crate::detect::{described, is_usable};

/// Reports a drift when the deviations from the mean add up to more than a threshold.
///
/// ```
/// use millpond_ml::Detector;
/// use millpond_ml::drift::{Drift, PageHinkley};
///
/// let (test, mut state) = (PageHinkley::new().threshold(10.0), Default::default());
/// let values = [[20.0; 50], [19.0; 50]].concat();
/// let drifts: Vec<Drift> = values.iter().filter_map(|value| test.update(&mut state, value)?).collect();
/// assert_eq!(drifts, [Drift::Down]);
/// ```
///
/// A test for response times, which may fall without an alarm:
///
/// ```
/// # use millpond_ml::drift::{Drift, PageHinkley};
/// let slower = PageHinkley::new().only(Drift::Up).min_records(100).delta(2.0).alpha(0.999);
/// ```
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct PageHinkley {
    min_records: u64,
    delta: f64,
    threshold: f64,
    alpha: f64,
    only: Option<Drift>,
}

/// The state of [`PageHinkley`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CumulativeSums {
    records: u64,
    mean: f64,
    /// The sum of deviations and its minimum so far: upwards, then downwards.
    sums: [(f64, f64); 2],
}

impl Default for PageHinkley {
    fn default() -> Self {
        PageHinkley { min_records: 30, delta: 0.005, threshold: 50.0, alpha: 1.0 - 0.0001, only: None }
    }
}

impl PageHinkley {
    /// Returns a test with the default parameters.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the number of records that a report needs. Default: 30.
    pub fn min_records(self, min_records: u64) -> Self {
        Self { min_records, ..self }
    }

    /// Sets the part of each deviation that is tolerated, at least 0. Default: 0.005.
    pub fn delta(self, delta: f64) -> Self {
        Self { delta, ..self }
    }

    /// Sets the sum of deviations that is a drift, above 0. Default: 50.
    pub fn threshold(self, threshold: f64) -> Self {
        Self { threshold, ..self }
    }

    /// Sets the factor by which each record discounts earlier deviations, from 0 to 1. Default: 0.9999.
    pub fn alpha(self, alpha: f64) -> Self {
        Self { alpha, ..self }
    }

    /// Reports only one direction. Default: both.
    pub fn only(self, direction: Drift) -> Self {
        Self { only: Some(direction), ..self }
    }
}

impl Detector for PageHinkley {
    type Input = f64;
    type State = CumulativeSums;
    type Output = Option<Drift>;

    fn describe(&self) -> Result<String> {
        let Self { min_records, delta, threshold, alpha, only } = *self;
        let only = only.map(|direction| format!(", only {direction:?}")).unwrap_or_default();
        described(
            format!(
                "Page-Hinkley with delta {delta}, threshold {threshold}, alpha {alpha}, {min_records} records{only}"
            ),
            delta >= 0.0 && is_usable(&delta) && threshold > 0.0 && (0.0..=1.0).contains(&alpha),
            "delta must be finite and at least 0, the threshold above 0, and alpha from 0 to 1",
        )
    }

    #[inline]
    fn update(&self, state: &mut CumulativeSums, value: &f64) -> Option<Option<Drift>> {
        if !is_usable(value) {
            return None;
        }
        state.records += 1;
        state.mean += (value - state.mean) / state.records as f64;
        let deviations = [(Drift::Up, value - state.mean), (Drift::Down, state.mean - value)];
        for ((direction, deviation), (sum, lowest)) in deviations.into_iter().zip(&mut state.sums) {
            *sum = self.alpha * *sum + deviation - self.delta;
            if *sum < *lowest {
                *lowest = *sum;
            }
            let is_watched = state.records >= self.min_records && self.only.is_none_or(|only| only == direction);
            if is_watched && *sum - *lowest > self.threshold {
                *state = CumulativeSums::default();
                return Some(Some(direction));
            }
        }
        Some(None)
    }
}
