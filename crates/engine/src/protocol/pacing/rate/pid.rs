//! A PID rate estimator. The error is the difference between the last estimate and the measured rate, the integral is
//! the accumulated backlog, and the derivative is the rate of change of the error.

use std::time::Duration;

use super::RateEstimator;
use millpond_connector::error::{Error, Result};

/// Weights of a [`PidRateEstimator`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PidSettings {
    /// Weight of the error: the last estimate minus the measured rate. Must not be negative. Default: 1.
    pub proportional: f64,
    /// Weight of the backlog, measured by the scheduling delay. Must not be negative. Default: 0.2.
    pub integral: f64,
    /// Weight of the change of the error. Must not be negative. Default: 0. It reacts quickly, but amplifies noise.
    pub derivative: f64,
    /// Minimum estimate in records per second. Must be positive. Default: 100.
    pub min_rate: f64,
}

impl Default for PidSettings {
    fn default() -> Self {
        PidSettings { proportional: 1.0, integral: 0.2, derivative: 0.0, min_rate: 100.0 }
    }
}

/// Estimates a rate from the performance of the last batches:
///
/// ```text
/// rate       = records / processing delay
/// error      = last estimate - rate
/// historical = scheduling delay * rate / batch interval
/// change     = (error - last error) / seconds since the last batch
/// estimate   = max(last estimate - proportional * error - integral * historical - derivative * change, min rate)
/// ```
///
/// The first batch only initialises the last estimate and returns `None`. A batch is ignored if it has no records or no
/// processing delay, or if it is not newer than the last one.
///
/// ```
/// use millpond::rate::{PidRateEstimator, PidSettings, RateEstimator};
/// use millpond::seconds;
///
/// let mut estimator = PidRateEstimator::new(seconds(1), PidSettings::default())?;
/// assert_eq!(estimator.compute(1000, 1000, 500, 0), None);
/// assert_eq!(estimator.compute(2000, 1000, 1000, 100), Some(980.0));
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct PidRateEstimator {
    settings: PidSettings,
    interval_ms: f64,
    last: Option<Last>,
}

/// Values kept from the last valid batch.
#[derive(Clone, Copy, Debug)]
struct Last {
    time_ms: i64,
    rate: f64,
    error: f64,
}

impl PidRateEstimator {
    /// Creates an estimator for the given batch interval.
    ///
    /// ```
    /// # use millpond::{rate::{PidRateEstimator, PidSettings}, seconds};
    /// let settings = PidSettings { min_rate: 500.0, ..PidSettings::default() };
    /// assert!(PidRateEstimator::new(seconds(1), settings).is_ok());
    /// assert!(PidRateEstimator::new(seconds(1), PidSettings { min_rate: 0.0, ..settings }).is_err());
    /// ```
    ///
    /// # Errors
    /// [`Configuration`](millpond_connector::ErrorKind::Configuration) if the interval is 0, a weight is negative or the minimum
    /// rate is not positive.
    pub fn new(batch_interval: Duration, settings: PidSettings) -> Result<Self> {
        let PidSettings { proportional, integral, derivative, min_rate } = settings;
        if batch_interval.is_zero() {
            return Err(Error::configuration("the batch interval of a rate estimator is 0"));
        }
        for (weight, name) in [(proportional, "proportional"), (integral, "integral"), (derivative, "derivative")] {
            if !(weight.is_finite() && weight >= 0.0) {
                return Err(Error::configuration(format!("the {name} weight is {weight}, it must not be below 0")));
            }
        }
        if !(min_rate.is_finite() && min_rate > 0.0) {
            return Err(Error::configuration(format!("the minimum rate is {min_rate} records/s, it must be above 0")));
        }
        Ok(PidRateEstimator { settings, interval_ms: batch_interval.as_secs_f64() * 1000.0, last: None })
    }
}

impl RateEstimator for PidRateEstimator {
    fn compute(
        &mut self,
        time_ms: i64,
        records: i64,
        processing_delay_ms: i64,
        scheduling_delay_ms: i64,
    ) -> Option<f64> {
        let is_new = self.last.is_none_or(|last| time_ms > last.time_ms);
        if !is_new || records <= 0 || processing_delay_ms <= 0 {
            return None;
        }
        let rate = records as f64 / processing_delay_ms as f64 * 1000.0;
        let Some(last) = self.last else {
            self.last = Some(Last { time_ms, rate, error: 0.0 });
            return None;
        };
        let PidSettings { proportional, integral, derivative, min_rate } = self.settings;
        let error = last.rate - rate;
        let historical = scheduling_delay_ms as f64 * rate / self.interval_ms;
        let seconds = (time_ms - last.time_ms) as f64 / 1000.0;
        let change = (error - last.error) / seconds;
        let estimate = last.rate - proportional * error - integral * historical - derivative * change;
        let estimate = estimate.max(min_rate);
        self.last = Some(Last { time_ms, rate: estimate, error });
        Some(estimate)
    }
}
