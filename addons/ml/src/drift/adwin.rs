//! ADWIN (Bifet and Gavaldà, 2007), with the defaults of River.
//!
//! Like River, it drops the whole window after a drift. No bucket is ever removed alone, so a bucket needs only its sum.

use millpond::Result;
use serde::{Deserialize, Serialize};

use super::Drift;
use crate::Detector;
use crate::detect::{described, is_usable};

/// Maximum number of buckets of one size.
const MAX_BUCKETS: usize = 5;
/// Minimum number of values on each side of a cut.
const MIN_SIDE: f64 = 5.0;

/// Reports a drift when the older and the newer values have significantly different means, wherever the cut is.
///
/// Its bound is made for values from 0 to 1, such as errors and scores. It finds changes late in values of a much smaller range, and
/// mistakes outliers for drift in those of a much larger one. The state grows with the logarithm of the number of values.
///
/// ```
/// use millpond_ml::Detector;
/// use millpond_ml::drift::{Adwin, Drift};
///
/// let (adwin, mut state) = (Adwin::new(), Default::default());
/// let values = [[0.2; 500], [0.8; 500]].concat();
/// let drifts: Vec<Drift> = values.iter().filter_map(|value| adwin.update(&mut state, value)?).collect();
/// assert_eq!(drifts, [Drift::Up]);
/// ```
///
/// A detector that tests after every record:
///
/// ```
/// # use millpond_ml::{Detector, drift::{Adwin, AdwinWindow}};
/// let (adwin, mut window) = (Adwin::new().delta(0.01).clock(1), AdwinWindow::default());
/// assert_eq!(adwin.update(&mut window, &0.5), Some(None));
/// assert_eq!(window.mean(), Some(0.5));
/// ```
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Adwin {
    delta: f64,
    clock: u64,
}

/// The state of [`Adwin`]: a summary of the values since the last drift.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AdwinWindow {
    records: u64,
    sum: f64,
    /// The sum of squared deviations from the mean.
    squares: f64,
    /// Level n has sums of 2^n values, oldest first. Higher levels are older.
    levels: Vec<Vec<f64>>,
}

impl AdwinWindow {
    /// Returns the mean since the last drift, or `None` if no value has followed it.
    pub fn mean(&self) -> Option<f64> {
        (self.records > 0).then(|| self.sum / self.records as f64)
    }

    fn push(&mut self, value: f64) {
        let (before, deviation) = (self.records as f64, value - self.mean().unwrap_or(value));
        self.squares += before * deviation * deviation / (before + 1.0);
        self.sum += value;
        self.records += 1;
        let mut carried = value;
        for level in &mut self.levels {
            level.push(carried);
            if level.len() <= MAX_BUCKETS {
                return;
            }
            carried = level.drain(..2).sum();
        }
        self.levels.push(vec![carried]);
    }

    /// Tests the cuts between buckets, oldest first.
    fn drift(&self, delta: f64) -> Option<Drift> {
        let records = self.records as f64;
        let (variance, confidence) = (self.squares / records, libm::log(2.0 * libm::log(records) / delta));
        let (mut old, mut old_sum) = (0.0, 0.0);
        for (level, sums) in self.levels.iter().enumerate().rev() {
            for sum in sums {
                old += (1_u64 << level) as f64;
                old_sum += sum;
                let new = records - old;
                if old < MIN_SIDE || new < MIN_SIDE {
                    continue;
                }
                let spread = confidence * (1.0 / (old - MIN_SIDE + 1.0) + 1.0 / (new - MIN_SIDE + 1.0));
                let change = (self.sum - old_sum) / new - old_sum / old;
                if change.abs() > (2.0 * variance * spread).sqrt() + 2.0 / 3.0 * spread {
                    return Some(if change > 0.0 { Drift::Up } else { Drift::Down });
                }
            }
        }
        None
    }
}

impl Default for Adwin {
    fn default() -> Self {
        Adwin { delta: 0.002, clock: 32 }
    }
}

impl Adwin {
    /// Returns a detector with the default parameters.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the probability of a false alarm in one test, above 0 and below 1. Default: 0.002.
    pub fn delta(self, delta: f64) -> Self {
        Self { delta, ..self }
    }

    /// Sets the number of records between two tests, at least 1. Default: 32.
    pub fn clock(self, records: u64) -> Self {
        Self { clock: records, ..self }
    }
}

impl Detector for Adwin {
    type Input = f64;
    type State = AdwinWindow;
    type Output = Option<Drift>;

    fn describe(&self) -> Result<String> {
        described(
            format!("ADWIN with delta {}, clock {}", self.delta, self.clock),
            self.delta > 0.0 && self.delta < 1.0 && self.clock > 0,
            "delta must be above 0 and below 1, and the clock at least 1",
        )
    }

    fn update(&self, window: &mut AdwinWindow, value: &f64) -> Option<Option<Drift>> {
        if !is_usable(value) {
            return None;
        }
        window.push(*value);
        let is_due = window.records.is_multiple_of(self.clock) && window.records as f64 > 2.0 * MIN_SIDE;
        let drift = if is_due { window.drift(self.delta) } else { None };
        if drift.is_some() {
            *window = AdwinWindow::default();
        }
        Some(drift)
    }
}
