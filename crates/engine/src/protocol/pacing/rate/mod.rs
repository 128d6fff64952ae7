//! Rate control: limits the records per second of an input, based on the previous batches.
//!
//! `pid` is the estimator. After each committed batch, the driver updates the estimate of each input and applies it to
//! the input's next plans. Enable it with [`Backpressure`] on the builder.

mod pid;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use pid::{PidRateEstimator, PidSettings};

use millpond_connector::error::{Error, Result};
use millpond_connector::guard::{Place, UserCode};

/// Estimates how many records per second the pipeline can process from one input.
pub trait RateEstimator: Send {
    /// Updates the estimate after a committed batch. Returns the new rate in records per second, or `None` to keep the
    /// current one.
    ///
    /// - `time_ms`: the end of processing.
    /// - `records`: the number of records from this input.
    /// - `processing_delay_ms`: the time for computing, committing and freezing the state before a checkpoint.
    /// - `scheduling_delay_ms`: how long the batch waited before it started.
    fn compute(
        &mut self,
        time_ms: i64,
        records: i64,
        processing_delay_ms: i64,
        scheduling_delay_ms: i64,
    ) -> Option<f64>;
}

/// Creates the estimator of an input from its name and the batch interval.
type MakeEstimator = dyn Fn(&str, Duration) -> Result<Box<dyn RateEstimator>> + Send + Sync;

/// Rate control for all inputs. Off unless passed to [`Builder::backpressure`](crate::Builder::backpressure).
///
/// ```
/// use millpond::rate::{Backpressure, PidSettings};
///
/// let control = Backpressure::pid(PidSettings { min_rate: 500.0, ..PidSettings::default() }).initial_rate(20_000.0);
/// ```
#[derive(Clone)]
pub struct Backpressure {
    make: Arc<MakeEstimator>,
    initial_rate: Option<f64>,
}

impl Backpressure {
    /// Uses a PID estimator for each input.
    pub fn pid(settings: PidSettings) -> Self {
        Backpressure::estimators(move |_, interval| Ok(Box::new(PidRateEstimator::new(interval, settings)?)))
    }

    /// Uses custom estimators, created by `make(input name, batch interval)`.
    ///
    /// ```
    /// use millpond::rate::{Backpressure, RateEstimator};
    ///
    /// /// As many records per second as the last batch processed.
    /// struct AsBefore;
    ///
    /// impl RateEstimator for AsBefore {
    ///     fn compute(&mut self, _time_ms: i64, records: i64, processing_delay_ms: i64, _: i64) -> Option<f64> {
    ///         Some(records as f64 * 1000.0 / processing_delay_ms.max(1) as f64)
    ///     }
    /// }
    ///
    /// let control = Backpressure::estimators(|_input, _batch_interval| Ok(Box::new(AsBefore)));
    /// ```
    pub fn estimators(make: impl Fn(&str, Duration) -> Result<Box<dyn RateEstimator>> + Send + Sync + 'static) -> Self {
        Backpressure { make: Arc::new(make), initial_rate: None }
    }

    /// Limit in records per second for each input until the first estimate. Default: the input's own maximum. Set it if
    /// the backlog after downtime might not fit in memory.
    pub fn initial_rate(mut self, records_per_second: f64) -> Self {
        self.initial_rate = Some(records_per_second);
        self
    }

    /// Creates the controller of one input.
    pub(crate) fn controller(&self, input: &str, interval: Duration) -> Result<RateController> {
        if let Some(rate) = self.initial_rate.filter(|rate| !(rate.is_finite() && *rate > 0.0)) {
            return Err(Error::configuration(format!("the initial rate is {rate} records/s, it must be above 0")));
        }
        let estimator =
            (self.make)(input, interval).map_err(|error| error.context(format!("rate control of `{input}`")))?;
        Ok(RateController {
            input: input.into(),
            estimator: UserCode::new(estimator),
            interval,
            rate: self.initial_rate,
        })
    }
}

impl Default for Backpressure {
    /// Uses PID estimators with default settings.
    fn default() -> Self {
        Backpressure::pid(PidSettings::default())
    }
}

impl fmt::Debug for Backpressure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backpressure").field("initial_rate", &self.initial_rate).finish_non_exhaustive()
    }
}

/// The estimator of one input and its last estimate.
pub(crate) struct RateController {
    input: Box<str>,
    estimator: UserCode<Box<dyn RateEstimator>>,
    interval: Duration,
    /// In records per second.
    rate: Option<f64>,
}

impl RateController {
    /// Updates the estimate after a committed batch.
    pub(crate) fn completed(&mut self, time_ms: u64, records: u64, processing_ms: u64, scheduling_ms: u64) {
        let [time, records, processing, scheduling] =
            [time_ms, records, processing_ms, scheduling_ms].map(|number| i64::try_from(number).unwrap_or(i64::MAX));
        let estimate =
            self.estimator.call(Place::RateEstimator, |it| it.compute(time, records, processing, scheduling));
        let estimate = estimate.unwrap_or_else(|error| {
            tracing::warn!(input = %self.input, %error, "a rate estimator failed; the last rate stays");
            None
        });
        if let Some(rate) = estimate.filter(|rate| rate.is_finite() && *rate > 0.0) {
            self.rate = Some(rate);
        }
    }

    pub(crate) fn rate(&self) -> Option<f64> {
        self.rate
    }

    /// Returns the limit for one batch. It is at least one record, because otherwise the rate could never be measured
    /// again.
    pub(crate) fn max_records(&self) -> Option<u64> {
        // The cast saturates, and a batch never has 2^53 records.
        self.rate.map(|rate| ((rate * self.interval.as_secs_f64()) as u64).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixed(Option<f64>);

    impl RateEstimator for Fixed {
        fn compute(&mut self, _: i64, _: i64, _: i64, _: i64) -> Option<f64> {
            self.0
        }
    }

    fn controller(rate: Option<f64>, control: impl FnOnce(Backpressure) -> Backpressure) -> Result<RateController> {
        let control = control(Backpressure::estimators(move |_, _| Ok(Box::new(Fixed(rate)))));
        control.controller("in", Duration::from_millis(500))
    }

    #[test]
    fn a_rate_becomes_records_a_batch_and_stays_until_the_next() {
        let mut controller = controller(Some(100.9), |control| control).expect("a controller");
        assert_eq!(controller.max_records(), None);
        controller.completed(0, 1, 1, 1);
        assert_eq!(controller.max_records(), Some(50));
        controller.estimator = UserCode::new(Box::new(Fixed(None)));
        controller.completed(1, 1, 1, 1);
        assert_eq!((controller.rate(), controller.max_records()), (Some(100.9), Some(50)));
        controller.estimator = UserCode::new(Box::new(Fixed(Some(f64::NAN))));
        controller.completed(2, 1, 1, 1);
        assert_eq!(controller.max_records(), Some(50));
    }

    #[test]
    fn the_initial_rate_counts_until_there_is_an_estimate() {
        let initial = controller(None, |control| control.initial_rate(8.0)).expect("a controller");
        assert_eq!(initial.max_records(), Some(4));
        let error = controller(None, |control| control.initial_rate(0.0)).err().map(|error| error.to_string());
        assert!(error.as_ref().is_some_and(|error| error.contains("initial rate")), "{error:?}");
    }
}
