//! The rule of Spark's `StreamingLinearRegressionWithSGD` and `StreamingLogisticRegressionWithSGD`.

use millpond::Result;

use super::{LinearModel, Link};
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
}

impl<X: Features> Learner<Labeled<X>> for GradientDescent {
    type Model = LinearModel;
    /// The sum of the gradients, their number, and what draws the sample.
    type Partial = (Vec<f64>, u64, Random);

    fn describe(&self) -> String {
        let GradientDescent { link, features, step_size, iterations, tolerance, penalty, fraction, seed, weights } =
            self;
        format!(
            "gradient descent, {link:?}, {features} features, step {step_size}, {iterations} iterations, tolerance {tolerance}, \
             {penalty:?}, fraction {fraction}, seed {seed}, weights {}",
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
        (vec![0.0; model.weights.len()], 0, random.fork(self.seed))
    }

    fn add(&self, model: &LinearModel, (gradient, count, random): &mut Self::Partial, record: &Labeled<X>) {
        if self.fraction == 1.0 || random.unit() < self.fraction {
            let predicted = model.link.predict(dot(&model.weights, record.features()) + model.intercept);
            add_scaled(gradient, predicted - record.label, record.features());
            *count += 1;
        }
    }

    fn merge(&self, first: &mut Self::Partial, second: Self::Partial) {
        add_scaled(&mut first.0, 1.0, &second.0);
        first.1 += second.1;
    }

    fn apply(&self, model: &mut LinearModel, (gradient, count, _): Self::Partial, pass: Pass) -> Next {
        if count == 0 {
            return Next::Again;
        }
        let (before, step) = (model.weights.clone(), self.step_size / f64::from(pass.number).sqrt());
        for (weight, sum) in model.weights.iter_mut().zip(gradient) {
            let change = step * (sum / count as f64);
            *weight = match self.penalty {
                Penalty::L2(strength) => *weight * (1.0 - step * strength) - change,
                Penalty::L1(strength) => {
                    (*weight - change) - (*weight - change).clamp(-step * strength, step * strength)
                }
            };
        }
        let limit = self.tolerance * dot(&model.weights, &model.weights).sqrt().max(1.0);
        if pass.number > 1 && squared_distance(&before, &model.weights).sqrt() < limit {
            Next::Done
        } else {
            Next::Again
        }
    }

    fn is_finite(&self, model: &LinearModel) -> bool {
        model.is_finite()
    }

    fn max_passes(&self) -> u32 {
        self.iterations
    }
}
