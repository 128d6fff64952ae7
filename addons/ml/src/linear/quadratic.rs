//! The loss of many records as a quadratic function of the weights, which is how `GradientDescent` remembers them.
//!
//! For the weights `w`, it is `wᵀAw / 2 - bᵀw`. Its terms are the rows of `A` up to the diagonal, and then `b`. The squared error has
//! exactly this form. The logistic loss is approximated at the current weights.

use super::{LinearModel, Link, Penalty};
use crate::vectors::{add_scaled, dot, sigmoid};

/// Maximum number of features. The state then takes 1.3 MB.
pub(super) const MAX_FEATURES: usize = 256;
/// Maximum number of times that one pass visits each weight.
const SWEEPS: usize = 100;

/// Returns the position of a row's first term.
fn start(row: usize) -> usize {
    row * (row + 1) / 2
}

/// Returns the number of terms.
pub(super) fn size(features: usize) -> usize {
    start(features) + features
}

/// Adds the loss of a record.
pub(super) fn add(terms: &mut [f64], model: &LinearModel, features: &[f64], label: f64) {
    let (curvature, target) = match model.link {
        Link::Linear => (1.0, label),
        Link::Logistic => {
            let sum = dot(&model.weights, features) + model.intercept;
            let (chance, size) = (sigmoid(sum), sum.abs().max(1e-9));
            // The true curvature vanishes for a record that is far on the wrong side. That gets the bound of Jaakkola and Jordan.
            let bound = libm::tanh(size / 2.0) / (2.0 * size);
            let curvature = (chance * (1.0 - chance)).max(bound.min((chance - label).abs()));
            (curvature, curvature * sum - (chance - label))
        }
    };
    for (row, value) in features.iter().enumerate() {
        add_scaled(&mut terms[start(row)..][..=row], curvature * value, features);
    }
    add_scaled(&mut terms[start(features.len())..], target - curvature * model.intercept, features);
}

/// Adds a standard normal prior. Without it, the first records would give a classifier infinite weights.
pub(super) fn add_prior(terms: &mut [f64], features: usize) {
    (0..features).for_each(|row| terms[start(row) + row] += 1.0);
}

/// Moves one weight after the other to where the loss and the penalty are least, until none moves any more.
pub(super) fn minimize(terms: &[f64], penalty: Penalty, weights: &mut [f64]) {
    let (lasso, ridge) = match penalty {
        Penalty::L1(strength) => (strength, 0.0),
        Penalty::L2(strength) => (0.0, strength),
    };
    let count = weights.len();
    let matrix = Vec::from_iter((0..count).flat_map(|a| (0..count).map(move |b| terms[start(a.max(b)) + a.min(b)])));
    for _ in 0..SWEEPS {
        let mut has_moved = false;
        for (at, row) in matrix.chunks(count).enumerate().filter(|(at, row)| row[*at] + ridge > 0.0) {
            let pull = terms[start(count) + at] - dot(row, weights) + row[at] * weights[at];
            let weight = (pull - pull.clamp(-lasso, lasso)) / (row[at] + ridge);
            has_moved |= (weight - weights[at]).abs() > 1e-9 * weight.abs();
            weights[at] = weight;
        }
        if !has_moved {
            break;
        }
    }
}
