//! Runs a detector of anomalies or drift on a stream, per key or on all records.

use std::borrow::Borrow;
use std::time::Duration;

use millpond::rdd::{Key, Value};
use millpond::{DStream, Result, State};

/// Judges each input by the earlier ones, and then learns it. [`anomaly`](crate::anomaly) and [`drift`](crate::drift) have the built-in
/// detectors.
///
/// A detector has only parameters, and all keys share it. [`Detect`] and [`DetectByKey`] keep its state for you. You can also keep the
/// state in an operator of your own, for example in event time.
pub trait Detector: Send + Sync + 'static {
    /// What it reads from a record.
    type Input: ?Sized;
    /// What it has learned. The default has learned nothing.
    type State: Value + Default;
    /// Its judgement of one input.
    type Output: Send + 'static;

    /// Returns the parameters as text for the program's fingerprint.
    ///
    /// # Errors
    /// If a parameter is out of range. `open` then fails.
    fn describe(&self) -> Result<String>;

    /// Judges an input and learns it, deterministically. Returns `None` and leaves the state unchanged if it refuses the input.
    ///
    /// The built-in detectors refuse NaN, magnitudes above 1e100, and a wrong number of features.
    fn update(&self, state: &mut Self::State, input: &Self::Input) -> Option<Self::Output>;
}

/// Returns whether sums and squares of such values stay finite (ML6).
#[inline]
pub(crate) fn is_usable(value: &f64) -> bool {
    value.abs() <= 1e100
}

/// Returns the description of a detector, or an error that states the rule for its parameters.
pub(crate) fn described(description: String, is_valid: bool, rule: &str) -> Result<String> {
    if is_valid { Ok(description) } else { Err(millpond::Error::configuration(format!("{description}: {rule}"))) }
}

/// Adds a detector per key to a stream of pairs.
pub trait DetectByKey<'g, K, V> {
    /// Passes `input` of each value to the detector, in record order, with a state for each key.
    ///
    /// Refused records are dropped, and counted in the accumulator `NAME.refused`. The state has the name `name`. In a cluster, a
    /// [`shuffle`](DStream::shuffle) must come first.
    ///
    /// ```
    /// use millpond::prelude::*;
    /// use millpond_ml::{DetectByKey, anomaly::HalfSpaceTrees};
    ///
    /// fn alarms(readings: DStream<'_, (String, [f64; 2])>) -> DStream<'_, (String, [f64; 2], f64)> {
    ///     let trees = HalfSpaceTrees::new([-30.0..=10.0, 0.0..=500.0]).seed(7);
    ///     let detection = readings.detect_by_key("odd", trees, |reading| *reading).timeout(minutes(24 * 60));
    ///     detection.results().filter(|(_sensor, _reading, score)| *score > 0.9)
    /// }
    /// ```
    fn detect_by_key<D: Detector, X: Borrow<D::Input>>(
        self,
        name: &str,
        detector: D,
        input: impl Fn(&V) -> X + Send + Sync + 'static,
    ) -> Detection<'g, (K, V, D::Output)>;
}

/// Adds one detector for all records to a stream.
pub trait Detect<'g, T> {
    /// Like [`detect_by_key`](DetectByKey::detect_by_key), with one state under the key `()`. It runs on one thread, and takes the
    /// records of a batch in partition order. In a cluster, a [`gather`](DStream::gather) must come first.
    ///
    /// Sort records that come from several Kafka partitions or tasks by their time. Otherwise the detector sees a batch's period once
    /// per partition, and reports one change several times, in both directions.
    ///
    /// ```
    /// use millpond::prelude::*;
    /// use millpond_ml::{Detect, drift::{Adwin, Drift}};
    ///
    /// fn changes(scores: DStream<'_, (u32, f64)>) -> DStream<'_, Drift> {
    ///     let sorted = scores.transform(|scores, _| scores.sort_by(|(at_ms, _)| *at_ms));
    ///     sorted.detect("drift", Adwin::new(), |(_, score)| *score).results().filter_map(|(_, drift)| drift)
    /// }
    ///
    /// let partition = || (0..1000).map(|at_ms| (at_ms, if at_ms < 500 { 0.2 } else { 0.8 }));
    /// assert_eq!(millpond_testkit::batches([partition().chain(partition())]).run(changes), [[Drift::Up]]);
    /// ```
    fn detect<D: Detector, X: Borrow<D::Input>>(
        self,
        name: &str,
        detector: D,
        input: impl Fn(&T) -> X + Send + Sync + 'static,
    ) -> Detection<'g, (T, D::Output)>;
}

/// A detector in a graph. [`results`](Self::results) returns its stream.
#[derive(Debug)]
#[must_use = "call `results`"]
pub struct Detection<'g, R>(DStream<'g, Vec<R>>);

impl<'g, R: Send + 'static> Detection<'g, R> {
    /// Forgets the state of a key without records for this long, as [`DStream::timeout`] does. By default, it is kept for ever.
    pub fn timeout(self, after: Duration) -> Self {
        Detection(self.0.timeout(after))
    }

    /// Lets readers of the state proceed during a batch, as [`DStream::served`] does.
    pub fn served(self) -> Self {
        Detection(self.0.served())
    }

    /// Returns each record with the detector's output.
    pub fn results(self) -> DStream<'g, R> {
        self.0.flat_map(|results| results)
    }
}

impl<'g, K: Key + Clone, V: Send + 'static> DetectByKey<'g, K, V> for DStream<'g, (K, V)> {
    fn detect_by_key<D: Detector, X: Borrow<D::Input>>(
        self,
        name: &str,
        detector: D,
        input: impl Fn(&V) -> X + Send + Sync + 'static,
    ) -> Detection<'g, (K, V, D::Output)> {
        detection(self.group_by_key(), name, detector, input, |key, value, output| (key.clone(), value, output))
    }
}

impl<'g, T: Send + 'static> Detect<'g, T> for DStream<'g, T> {
    fn detect<D: Detector, X: Borrow<D::Input>>(
        self,
        name: &str,
        detector: D,
        input: impl Fn(&T) -> X + Send + Sync + 'static,
    ) -> Detection<'g, (T, D::Output)> {
        let partitions = self.needs_all_records(name).glom();
        let groups = partitions.filter_map(|records| (!records.is_empty()).then_some(((), records)));
        detection(groups, name, detector, input, |(), record, output| (record, output))
    }
}

/// Takes groups of values, because each call of `map_with_state` copies a state of many kilobytes.
fn detection<'g, K: Key, V: Send + 'static, D: Detector, X: Borrow<D::Input>, R: Send + 'static>(
    groups: DStream<'g, (K, Vec<V>)>,
    name: &str,
    detector: D,
    input: impl Fn(&V) -> X + Send + Sync + 'static,
    result: impl Fn(&K, V, D::Output) -> R + Send + Sync + 'static,
) -> Detection<'g, R> {
    let graph = groups.graph();
    let description = detector.describe().inspect_err(|error| graph.fail(format!("`{name}`: {}", error.message())));
    let refused = graph.accumulator(&format!("{name}.refused"));
    let groups = groups.named(&format!("{name}.detector"), &description.unwrap_or_default());
    Detection(groups.map_with_state(name, move |_, key, values, stored: &mut State<'_, D::State>| {
        let values = values?;
        let (mut state, mut results) = (stored.get().cloned().unwrap_or_default(), Vec::with_capacity(values.len()));
        for value in values {
            match detector.update(&mut state, input(&value).borrow()) {
                Some(output) => results.push(result(key, value, output)),
                None => refused.add(1),
            }
        }
        if !results.is_empty() {
            stored.update(state);
        }
        Some(results)
    }))
}
