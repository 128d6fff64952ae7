//! What an upgrade must compute where this build corrects a result.

use millpond::BatchTime;
use millpond_ml::{Labeled, Learner, Regression, conformance};

use crate::operators::{labeled, weights};

/// Returns the models of the `Regression` in one life without stored state, whose first `unmixed` batches are learned in order.
pub(crate) fn models(input: &[&str], unmixed: u64) -> Vec<(u64, String)> {
    let learner = crate::api::unless_edition!(Regression::linear(2), keep_outliers);
    let mut model = Learner::<Labeled<[f64; 2]>>::initial(&learner).expect("valid settings");
    let mut lines = Vec::new();
    for (batch, words) in (1..).zip(input) {
        let numbers = words.split_whitespace().filter_map(|word| word[1..].parse().ok());
        let records = Vec::from_iter(numbers.map(|number| labeled((String::new(), number))));
        let time = BatchTime::from_ms(batch * 1000);
        for part in records.chunks(if batch <= unmixed { 1 } else { usize::MAX }) {
            model = conformance::train(&learner, model, time, &[part]).expect("it learns");
        }
        lines.push((batch, weights(model.clone())));
    }
    lines
}

/// Returns whether a release has learned the records of each batch in order. An upgrade mixes them from its first batch on.
pub(crate) fn has_not_mixed(released: &[(u64, String)], input: &[&str]) -> bool {
    released == models(input, u64::MAX)
}
