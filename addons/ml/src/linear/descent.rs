//! The rule of Spark's `StreamingLinearRegressionWithSGD` and `StreamingLogisticRegressionWithSGD`.

use millpond::Result;

use super::{AdaptiveWeights, LinearModel, Link, quadratic};
use crate::vectors::{add_scaled, all_finite, dot, hash, require, squared_distance};
use crate::{Features, Labeled, Learner, Next, Pass, Random};

/// Pulls the weights of [`GradientDescent`] toward zero.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum Penalty {
    /// The lasso with this strength, which sets small weights to zero.
    L1(f64),
    /// Ridge regression with this strength: Spark's `setRegParam`.
    L2(f64),
}

/// Trains a [`LinearModel`] as Spark does: with several steps of gradient descent over each batch.
///
/// Step `i` of a batch has the size `step_size / sqrt(i)`. The model has no intercept, and you must scale the features. For new
/// programs, prefer [`Regression`](crate::Regression).
///
/// ```
/// use millpond_ml::{GradientDescent, Penalty};
///
/// let prices = GradientDescent::linear(2).step_size(0.2).iterations(25).tolerance(0.0).initial_weights(vec![1.0, 0.5]);
/// let clicks = GradientDescent::logistic(10).penalty(Penalty::L2(0.01)).sample(0.5, 42);
/// ```
#[derive(Clone, Debug)]
pub struct GradientDescent {
    link: Link,
    features: usize,
    step_size: f64,
    iterations: u32,
    tolerance: f64,
    penalty: Penalty,
    fraction: f64,
    seed: u64,
    weights: Option<Vec<f64>>,
    memory_records: Option<u64>,
}

impl GradientDescent {
    /// Creates a learner that minimizes the squared error.
    pub fn linear(features: usize) -> Self {
        GradientDescent {
            link: Link::Linear,
            features,
            step_size: 0.1,
            iterations: 50,
            tolerance: 0.001,
            penalty: Penalty::L2(0.0),
            fraction: 1.0,
            seed: 0,
            weights: None,
            memory_records: None,
        }
    }

    /// Creates a classifier for the labels 0 and 1.
    pub fn logistic(features: usize) -> Self {
        GradientDescent { link: Link::Logistic, ..Self::linear(features) }
    }

    /// Size of the first step of each batch. Default: 0.1.
    pub fn step_size(self, step_size: f64) -> Self {
        GradientDescent { step_size, ..self }
    }

    /// Maximum number of steps per batch. Default: 50.
    pub fn iterations(self, iterations: u32) -> Self {
        GradientDescent { iterations, ..self }
    }

    /// Ends a batch when a step after the first is shorter than `tolerance * max(|weights|, 1)`. Default: 0.001.
    pub fn tolerance(self, tolerance: f64) -> Self {
        GradientDescent { tolerance, ..self }
    }

    /// Sets the regularization. Default: none.
    pub fn penalty(self, penalty: Penalty) -> Self {
        GradientDescent { penalty, ..self }
    }

    /// Uses a random fraction of the batch for each step, like Spark's `setMiniBatchFraction`. Default: all records.
    pub fn sample(self, fraction: f64, seed: u64) -> Self {
        GradientDescent { fraction, seed, ..self }
    }

    /// Sets the weights before the first batch. Default: zeros.
    pub fn initial_weights(self, weights: Vec<f64>) -> Self {
        GradientDescent { weights: Some(weights), ..self }
    }

    /// Fits about this many of the latest records, however they fall into batches. Default: each batch is fitted alone, as in Spark.
    ///
    /// The model keeps their loss as a quadratic function, and each step minimizes that, so `step_size` has no effect. The work grows with
    /// the square of the features, of which there may be 256.
    pub fn memory_records(self, memory_records: u64) -> Self {
        GradientDescent { memory_records: Some(memory_records), ..self }
    }

    /// Takes Spark's step against the sum of `count` gradients.
    fn descend(&self, model: &mut LinearModel, gradient: Vec<f64>, count: u64, pass: Pass) {
        let step = self.step_size / f64::from(pass.number).sqrt();
        for (weight, sum) in model.weights.iter_mut().zip(gradient) {
            let change = step * (sum / count as f64);
            *weight = match self.penalty {
                Penalty::L2(strength) => *weight * (1.0 - step * strength) - change,
                Penalty::L1(strength) => {
                    (*weight - change) - (*weight - change).clamp(-step * strength, step * strength)
                }
            };
        }
    }

    /// Minimizes the loss of the remembered records and of `count` new ones, and returns it.
    fn refit(&self, model: &mut LinearModel, mut terms: Vec<f64>, count: u64, memory: u64) -> AdaptiveWeights {
        let (means, records) = AdaptiveWeights::of(model, terms.len()).map(AdaptiveWeights::means).unwrap_or_default();
        if records == 0.0 && model.link == Link::Logistic {
            quadratic::add_prior(&mut terms, model.weights.len());
        }
        let kept = records * libm::exp(-(count as f64) / memory as f64);
        let all = kept + count as f64;
        add_scaled(&mut terms, kept, &means);
        terms.iter_mut().for_each(|term| *term /= all);
        quadratic::minimize(&terms, self.penalty, &mut model.weights);
        AdaptiveWeights::of_means(terms, all.min(memory as f64))
    }
}

impl<X: Features> Learner<Labeled<X>> for GradientDescent {
    type Model = LinearModel;
    /// The sum of the gradients (with `memory_records`, of the losses), their number, and what draws the sample.
    type Partial = (Vec<f64>, u64, Random);

    fn describe(&self) -> String {
        let GradientDescent {
            link, features, step_size, iterations, tolerance, penalty, fraction, seed, weights, ..
        } = self;
        let memory = self.memory_records.map(|records| format!(", memory {records}")).unwrap_or_default();
        format!(
            "gradient descent, {link:?}, {features} features, step {step_size}, {iterations} iterations, tolerance {tolerance}, \
             {penalty:?}, fraction {fraction}, seed {seed}, weights {}{memory}",
            weights.as_deref().map_or_else(|| "0".to_owned(), hash)
        )
    }

    fn initial(&self) -> Result<LinearModel> {
        let (Penalty::L1(strength) | Penalty::L2(strength)) = self.penalty;
        require(self.step_size > 0.0 && self.step_size.is_finite(), "step_size must be positive and finite")?;
        require(self.iterations > 0, "iterations must be at least 1")?;
        require(self.tolerance >= 0.0, "tolerance must not be negative")?;
        require(strength >= 0.0 && strength.is_finite(), "the penalty must be finite and not negative")?;
        require(self.fraction > 0.0 && self.fraction <= 1.0, "the fraction of sample must be above 0 and at most 1")?;
        if let Some(records) = self.memory_records {
            let most = quadratic::MAX_FEATURES;
            require(records >= 2, "memory_records must be at least 2")?;
            require(self.features <= most, format!("memory_records allows {most} features: use Regression for more"))?;
            require(self.fraction == 1.0, "memory_records needs all records: remove sample")?;
        }
        let mut model = LinearModel::zero(self.link, self.features)?;
        if let Some(weights) = &self.weights {
            let fits = weights.len() == self.features && all_finite(weights);
            require(fits, format!("initial_weights needs {} finite numbers", self.features))?;
            model.weights.clone_from(weights);
        }
        Ok(model)
    }

    fn accepts(&self, model: &LinearModel, record: &Labeled<X>) -> bool {
        model.accepts(record)
    }

    fn begin(&self, model: &LinearModel, random: Random) -> Self::Partial {
        let features = model.weights.len();
        (vec![0.0; self.memory_records.map_or(features, |_| quadratic::size(features))], 0, random.fork(self.seed))
    }

    fn add(&self, model: &LinearModel, (gradient, count, random): &mut Self::Partial, record: &Labeled<X>) {
        if self.memory_records.is_some() {
            quadratic::add(gradient, model, record.features(), record.label);
            *count += 1;
        } else if self.fraction == 1.0 || random.unit() < self.fraction {
            let predicted = model.link.predict(dot(&model.weights, record.features()) + model.intercept);
            add_scaled(gradient, predicted - record.label, record.features());
            *count += 1;
        }
    }

    fn merge(&self, first: &mut Self::Partial, second: Self::Partial) {
        add_scaled(&mut first.0, 1.0, &second.0);
        first.1 += second.1;
    }

    fn apply(&self, model: &mut LinearModel, (sums, count, _): Self::Partial, pass: Pass) -> Next {
        if count == 0 {
            return Next::Again;
        }
        let before = model.weights.clone();
        let remembered = if let Some(memory) = self.memory_records {
            Some(self.refit(model, sums, count, memory))
        } else {
            self.descend(model, sums, count, pass);
            None
        };
        let limit = self.tolerance * dot(&model.weights, &model.weights).sqrt().max(1.0);
        let has_settled = pass.number > 1 && squared_distance(&before, &model.weights).sqrt() < limit;
        if !has_settled && pass.number < self.iterations {
            return Next::Again;
        }
        model.adaptive = remembered.or_else(|| model.adaptive.take());
        Next::Done
    }

    fn is_finite(&self, model: &LinearModel) -> bool {
        model.is_finite()
    }

    fn max_passes(&self) -> u32 {
        self.iterations
    }
}
