//! Linear and logistic regression: the model here, an adaptive rule in `adaptive`, and Spark's rule in `descent`.

mod adaptive;
mod descent;
mod quadratic;

use millpond::Result;
use serde::{Deserialize, Serialize};

use crate::vectors::{MAX_NUMBERS, all_finite, all_in_range, dot, require, sigmoid};
use crate::{Features, Labeled};

pub use adaptive::{AdaptiveWeights, Regression};
pub use descent::{GradientDescent, Penalty};

/// What a model predicts from its weighted sum.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Link {
    Linear,
    Logistic,
}

impl Link {
    #[inline]
    fn predict(self, sum: f64) -> f64 {
        if self == Link::Logistic { sigmoid(sum) } else { sum }
    }
}

/// The model of [`Regression`] and [`GradientDescent`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LinearModel {
    link: Link,
    weights: Vec<f64>,
    intercept: f64,
    /// What [`Regression`] continues from, or what [`GradientDescent`] remembers.
    adaptive: Option<AdaptiveWeights>,
}

impl LinearModel {
    fn zero(link: Link, features: usize) -> Result<Self> {
        require(
            (1..=MAX_NUMBERS).contains(&features),
            format!("it has {features} features, and must have 1 to {MAX_NUMBERS}"),
        )?;
        Ok(LinearModel { link, weights: vec![0.0; features], intercept: 0.0, adaptive: None })
    }

    /// Returns the predicted value, or for a logistic model the probability of the label 1. Returns `None` if the features have
    /// another length, or if their weighted sum is not finite.
    #[inline]
    pub fn predict(&self, features: &[f64]) -> Option<f64> {
        let sum = dot(&self.weights, features) + self.intercept;
        (features.len() == self.weights.len() && sum.is_finite()).then(|| self.link.predict(sum))
    }

    /// Returns the weight of each feature, in the units of the records.
    pub fn weights(&self) -> &[f64] {
        &self.weights
    }

    /// Returns the constant that is added to the weighted sum.
    pub fn intercept(&self) -> f64 {
        self.intercept
    }

    #[inline]
    fn accepts(&self, record: &Labeled<impl Features>) -> bool {
        let has_label = match self.link {
            Link::Linear => all_in_range(&[record.label]),
            Link::Logistic => record.label == 0.0 || record.label == 1.0,
        };
        has_label && record.features().len() == self.weights.len() && all_in_range(record.features())
    }

    fn is_finite(&self) -> bool {
        all_finite(&self.weights) && self.intercept.is_finite() && self.adaptive.iter().all(AdaptiveWeights::is_finite)
    }
}
