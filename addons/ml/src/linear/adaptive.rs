//! A regression that needs no scaling: AdaGrad on features that it standardizes itself.

use millpond::Result;
use millpond::extend::incidents::{Incident, Incidents};
use serde::{Deserialize, Serialize};

use super::{LinearModel, Link};
use crate::vectors::{all_finite, hash, require};
use crate::{Features, Labeled, Learner, Next, Pass, Random};

/// Maximum size of a standardized value. Without it, a feature that is rarely set would take huge steps.
const MAX_DEVIATIONS: f64 = 8.0;
/// Number of records before any can be an outlier.
const USUAL_AFTER: f64 = 30.0;
/// Number of steps in a batch before its weights are averaged.
const SETTLED_AFTER: usize = 200;
/// The squared gradients with which a weight of a linear model begins. Without them, its first steps would mostly follow noise.
const WEIGHT_INERTIA: f64 = 400.0;
/// The same for the intercept. Between centered features and labels, it is zero unless the labels drift. If it were quick, it would
/// explain sorted labels by itself.
const INTERCEPT_INERTIA: f64 = 100_000.0;
/// An outlier is this many times further from the mean than any value before it.
const OUTLIER: f64 = 4.0;
/// A scale is spoiled if at most this many values make up its variance, and ordinary values differ `DWARFED` times less.
const FEW: f64 = 16.0;
const DWARFED: f64 = 1000.0;

/// Trains a [`LinearModel`] with one step per record. Features and labels can have any unit and offset.
///
/// The records of a batch are mixed first, so their partitions do not matter. The largest value sets the scale, so
/// [outliers](Self::keep_outliers) are skipped.
///
/// ```
/// use millpond::BatchTime;
/// use millpond_ml::{Labeled, Learner, Regression, conformance};
///
/// let areas = (0..5000).map(|n| f64::from(30 + n * 37 % 100));
/// let flats: Vec<_> = areas.map(|area| Labeled { features: [area], label: 200.0 + 12.0 * area }).collect();
/// let learner = Regression::linear(1);
/// let initial = Learner::<Labeled<[f64; 1]>>::initial(&learner)?;
/// let rents = conformance::train(&learner, initial, BatchTime::from_ms(1000), &[&flats])?;
/// assert_eq!((rents.weights()[0].round(), rents.intercept().round()), (12.0, 200.0));
/// assert_eq!(rents.predict(&[50.0]).map(f64::round), Some(800.0));
///
/// let continued = Regression::linear(1).initial_model(rents);
/// let clicks = Regression::logistic(10).step_size(0.1).memory_records(10_000);
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Regression {
    link: Link,
    features: usize,
    step_size: f64,
    memory_records: u64,
    initial: Option<LinearModel>,
    skips_outliers: bool,
}

impl Regression {
    /// Creates a learner that minimizes the squared error.
    pub fn linear(features: usize) -> Self {
        Regression {
            link: Link::Linear,
            features,
            step_size: 0.3,
            memory_records: 1_000_000,
            initial: None,
            skips_outliers: true,
        }
    }

    /// Creates a classifier for the labels 0 and 1.
    pub fn logistic(features: usize) -> Self {
        Regression { link: Link::Logistic, ..Self::linear(features) }
    }

    /// Starts from a model that a `Regression` of the same kind and size has trained. Default: zeros.
    pub fn initial_model(self, model: LinearModel) -> Self {
        Regression { initial: Some(model), ..self }
    }

    /// Learns from every record.
    ///
    /// By default, a record is skipped if a value is four times as far from the mean as any before, once 30 records are known. Each such
    /// value widens that range by a tenth, so a lasting change is learned. If an earlier value has spoiled a scale, learning begins
    /// again after a batch of at least 30 records shows it.
    ///
    /// ```
    /// use millpond_ml::{Labeled, Learner, Regression, conformance};
    ///
    /// let areas = (0..5000).map(|n| f64::from(30 + n * 37 % 100));
    /// let mut flats: Vec<_> = areas.map(|area| Labeled { features: [area], label: 200.0 + 12.0 * area }).collect();
    /// (flats[100].features, flats[200].label) = ([1e12], -1e15);
    /// let rent = |learner: Regression| {
    ///     let initial = Learner::<Labeled<[f64; 1]>>::initial(&learner).unwrap();
    ///     let rents = conformance::train(&learner, initial, millpond::BatchTime::from_ms(1000), &[&flats]).unwrap();
    ///     rents.predict(&[50.0]).map(f64::round)
    /// };
    /// assert_ne!(rent(Regression::linear(1).keep_outliers()), Some(800.0));
    /// assert_eq!(rent(Regression::linear(1)), Some(800.0));
    /// ```
    pub fn keep_outliers(self) -> Self {
        Regression { skips_outliers: false, ..self }
    }

    /// Maximum change of a standardized weight per record. Default: 0.3.
    pub fn step_size(self, step_size: f64) -> Self {
        Regression { step_size, ..self }
    }

    /// Number of records after which the steps stop shrinking. Default: 1,000,000. With fewer, the model follows
    /// changes faster, and has more noise.
    pub fn memory_records(self, memory_records: u64) -> Self {
        Regression { memory_records, ..self }
    }
}

/// The weights of [`Regression`] with the statistics that scale them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AdaptiveWeights {
    features: Vec<Column>,
    /// Its weight is the intercept.
    label: Column,
    steps: f64,
}

impl AdaptiveWeights {
    /// Stores the means of values over this many records, one in each column.
    pub(super) fn of_means(means: Vec<f64>, steps: f64) -> Self {
        let features = means.into_iter().map(|mean| Column { mean, ..Column::default() }).collect();
        AdaptiveWeights { features, label: Column::default(), steps }
    }

    /// Returns the means of the columns, and their number of records.
    pub(super) fn means(&self) -> (Vec<f64>, f64) {
        (self.features.iter().map(|column| column.mean).collect(), self.steps)
    }

    /// Returns those of a model, unless another learner has left them with another number of columns.
    pub(super) fn of(model: &LinearModel, columns: usize) -> Option<&Self> {
        model.adaptive.as_ref().filter(|own| own.features.is_empty() || own.features.len() == columns)
    }

    fn columns(&mut self) -> impl Iterator<Item = &mut Column> {
        self.features.iter_mut().chain([&mut self.label])
    }

    pub(super) fn is_finite(&self) -> bool {
        let mut columns = self.features.iter().chain([&self.label]);
        columns.all(|c| all_finite(&[c.mean, c.variance, c.max_deviation, c.weight, c.squared_gradients]))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Column {
    mean: f64,
    variance: f64,
    max_deviation: f64,
    /// Applies to the standardized value.
    weight: f64,
    squared_gradients: f64,
}

impl Column {
    #[inline]
    fn scale(&self) -> f64 {
        let scale = self.variance.sqrt().max(self.max_deviation / MAX_DEVIATIONS);
        if scale > 0.0 { scale } else { 1.0 }
    }

    /// Returns whether a value is an outlier, and lets the next one be larger.
    fn rejects(&mut self, value: f64) -> bool {
        let is_outlier = self.max_deviation > 0.0 && (value - self.mean).abs() > OUTLIER * self.max_deviation;
        self.max_deviation *= if is_outlier { 1.1 } else { 1.0 };
        is_outlier
    }

    /// Returns whether a few of `steps` values have set a scale on which those of a batch, which span `range`, look equal.
    fn is_spoiled(&self, steps: f64, range: f64) -> bool {
        let is_set_by_few = steps >= FEW * FEW && self.variance * steps < FEW * self.max_deviation * self.max_deviation;
        is_set_by_few && range > 0.0 && range * DWARFED < self.max_deviation
    }

    /// Adds a value with this share of all, and returns it standardized.
    #[inline]
    fn observe(&mut self, value: f64, share: f64) -> f64 {
        let gap = value - self.mean;
        self.mean += share * gap;
        self.variance = (1.0 - share) * (self.variance + share * gap * gap);
        self.max_deviation = self.max_deviation.max((value - self.mean).abs());
        (value - self.mean) / self.scale()
    }

    #[inline]
    fn step(&mut self, gradient: f64, step_size: f64, retained: f64) {
        // The constant keeps the sum above zero, and away from subnormal numbers, which are slow.
        self.squared_gradients = self.squared_gradients * retained + (gradient * gradient + 1e-16);
        self.weight -= step_size * gradient / self.squared_gradients.sqrt();
    }
}

/// The weights, the number of records, and a buffer: the standardized features, and then for each feature and the label the maximum
/// of the values and that of their negations.
type Learned = (AdaptiveWeights, f64, Vec<f64>);

fn continued(model: &LinearModel) -> Learned {
    let mut own = AdaptiveWeights::of(model, model.weights.len()).cloned().unwrap_or_default();
    own.features.resize(model.weights.len(), Column::default());
    (own, 0.0, vec![f64::NEG_INFINITY; 3 * model.weights.len() + 2])
}

impl Regression {
    /// Learns records that follow each other in `values`, each with its label at the end.
    fn learn_mixed(&self, model: &LinearModel, values: &[f64]) -> Learned {
        let (mut learned, features) = (continued(model), model.weights.len());
        if model.link == Link::Linear && learned.0.steps == 0.0 {
            learned.0.features.iter_mut().for_each(|column| column.squared_gradients = WEIGHT_INERTIA);
            learned.0.label.squared_gradients = INTERCEPT_INERTIA;
        }
        let mut records = Vec::from_iter(values.chunks_exact(features + 1));
        // The same records get the same order, however they have arrived.
        records.sort_by_cached_key(|record| {
            record.iter().fold(Random::new(0), |hash, value| hash.fork(value.to_bits())).next_u64()
        });
        let mut random = Random::new(learned.0.steps.to_bits()).fork(records.len() as u64);
        for last in (1..records.len()).rev() {
            records.swap(last, random.below(last as u64 + 1) as usize);
        }
        let (early, late) = records.split_at(SETTLED_AFTER.max(records.len() / 2).min(records.len()));
        early.iter().for_each(|record| self.learn(model, &mut learned, &record[..features], record[features]));
        // The last steps only add noise, which their mean does not have.
        let mut sums = vec![0.0; if late.is_empty() { 0 } else { features + 1 }];
        for record in late {
            self.learn(model, &mut learned, &record[..features], record[features]);
            sums.iter_mut().zip(learned.0.columns()).for_each(|(sum, column)| *sum += column.weight);
        }
        learned.0.columns().zip(sums).for_each(|(column, sum)| column.weight = sum / late.len() as f64);
        learned
    }

    #[inline]
    fn learn(&self, model: &LinearModel, (own, records, buffer): &mut Learned, features: &[f64], label: f64) {
        let memory = self.memory_records as f64;
        *records += 1.0;
        if self.skips_outliers && own.steps >= USUAL_AFTER.min(memory) {
            let mut values = own.features.iter_mut().zip(features).chain([(&mut own.label, &label)]);
            if values.any(|(column, value)| column.rejects(*value)) {
                return;
            }
        }
        let (standardized, maxima) = buffer.split_at_mut(own.features.len());
        // A sample is enough, and keeps large batches fast.
        if *records <= USUAL_AFTER {
            for (pair, value) in maxima.as_chunks_mut::<2>().0.iter_mut().zip(features.iter().chain([&label])) {
                (pair[0], pair[1]) = (pair[0].max(*value), pair[1].max(-value));
            }
        }
        own.steps = (own.steps + 1.0).min(memory);
        let (share, retained) = (1.0 / own.steps, 1.0 - 1.0 / memory);
        let mut sum = own.label.weight;
        for ((column, standardized), value) in own.features.iter_mut().zip(&mut *standardized).zip(features) {
            *standardized = column.observe(*value, share);
            sum += column.weight * *standardized;
        }
        let label = if model.link == Link::Linear { own.label.observe(label, share) } else { label };
        let error = model.link.predict(sum) - label;
        // The first errors are those of the weights, and a slow intercept would keep them for long.
        let is_early = own.steps < memory.min(SETTLED_AFTER as f64);
        if !(is_early && model.link == Link::Linear) {
            own.label.step(error, self.step_size, retained);
        }
        for (column, standardized) in own.features.iter_mut().zip(&*standardized) {
            column.step(error * standardized, self.step_size, retained);
        }
    }
}

impl<X: Features> Learner<Labeled<X>> for Regression {
    type Model = LinearModel;
    /// The records for mixing, each with its label at the end.
    type Partial = Vec<f64>;

    fn describe(&self) -> String {
        let Regression { link, features, step_size, memory_records, initial, .. } = self;
        let weights = initial.as_ref().map_or_else(|| "0".to_owned(), |model| hash(&model.weights));
        format!(
            "adaptive regression, {link:?}, {features} features, step {step_size}, memory {memory_records}, weights {weights}"
        )
    }

    fn initial(&self) -> Result<LinearModel> {
        require(self.step_size > 0.0 && self.step_size.is_finite(), "step_size must be positive and finite")?;
        require(self.memory_records >= 2, "memory_records must be at least 2")?;
        let Some(model) = &self.initial else { return LinearModel::zero(self.link, self.features) };
        let fits = (model.link, model.weights.len()) == (self.link, self.features)
            && AdaptiveWeights::of(model, self.features).is_some();
        require(fits && model.is_finite(), "initial_model needs the model of a Regression of the same kind and size")?;
        Ok(model.clone())
    }

    fn accepts(&self, model: &LinearModel, record: &Labeled<X>) -> bool {
        model.accepts(record)
    }

    fn begin(&self, _: &LinearModel, _: Random) -> Vec<f64> {
        Vec::new()
    }

    #[inline]
    fn add(&self, _: &LinearModel, values: &mut Vec<f64>, record: &Labeled<X>) {
        values.extend_from_slice(record.features());
        values.push(record.label);
    }

    fn merge(&self, first: &mut Vec<f64>, second: Vec<f64>) {
        first.extend(second);
    }

    fn apply(&self, model: &mut LinearModel, batch: Vec<f64>, _: Pass) -> Next {
        let (mut learned, records, buffer) = self.learn_mixed(model, &batch);
        let label = &learned.label;
        model.intercept = label.mean + label.scale() * label.weight;
        for (weight, column) in model.weights.iter_mut().zip(&learned.features) {
            *weight = label.scale() * column.weight / column.scale();
            model.intercept -= *weight * column.mean;
        }
        let ranges = buffer[learned.features.len()..].as_chunks::<2>().0.iter().map(|pair| pair[0] + pair[1]);
        let mut columns = learned.features.iter().chain(std::iter::once(label)).zip(ranges);
        let may_restart = self.skips_outliers && records >= USUAL_AFTER;
        if may_restart && columns.any(|(column, range)| column.is_spoiled(learned.steps, range)) {
            Incidents::here().note(Incident::ResetModel, 1, "an extreme value has spoiled the scale of a Regression");
            learned = AdaptiveWeights::default();
        }
        model.adaptive = Some(learned);
        Next::Done
    }

    fn is_finite(&self, model: &LinearModel) -> bool {
        model.is_finite()
    }
}
