//! What an upgrade must compute where this build corrects a result.

use std::path::Path;

use millpond::BatchTime;
use millpond::inspect::read_state;
use millpond_ml::{LinearModel, Regression, conformance};

use crate::operators::{labeled, weights};

/// Returns the `Regression` model in the checkpoint of a directory, and what this build learns from there in each later batch.
/// The first releases did not mix the records of a batch, so their own later models are other ones.
pub(crate) fn models(directory: &Path, input: &[&str]) -> Vec<(u64, String)> {
    let (state, mut stored) = (read_state(directory).expect("a checkpoint"), None);
    let scanned = state.scan("Regression", |entry| {
        stored = serde_json::to_value(entry.value).and_then(serde_json::from_value::<LinearModel>).ok();
        Ok(false)
    });
    scanned.expect("it is read");
    let (mut model, saved) = (stored.expect("a model"), state.batch().as_ms() / 1000);
    let learner = crate::api::unless_edition!(Regression::linear(2), keep_outliers);
    let mut lines = vec![(saved, weights(model.clone()))];
    for (batch, words) in (1..).zip(input).skip(saved as usize) {
        let numbers = words.split_whitespace().filter_map(|word| word[1..].parse().ok());
        let records = Vec::from_iter(numbers.map(|number| labeled((String::new(), number))));
        if !records.is_empty() {
            let time = BatchTime::from_ms(batch * 1000);
            model = conformance::train(&learner, model, time, &[&records]).expect("it learns");
            lines.push((batch, weights(model.clone())));
        }
    }
    lines
}
