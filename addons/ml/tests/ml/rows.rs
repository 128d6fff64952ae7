//! Rows whose length is not that of the trees.

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_ml::prelude::*;
use millpond_ml::{Deploy, Deployable, Trees};
use millpond_testkit::TestPond;

use crate::trees::stump;

fn scoring(row: &[f64]) -> TestPond {
    let (deploy, queue) = (Deploy::<Trees>::new("model", stump(1)).unwrap(), Queue::new());
    queue.push(vec![row.to_vec()]);
    let pipeline = move |graph: &Graph<'_>| {
        let model = deploy.model(graph)?;
        let rows = graph.source("rows", QueueSource::one_at_a_time(&queue).replayable());
        rows.with_model(&model, |trees, row| trees.score(&row)).sink("out", FileSink::json("unused"));
        Ok(())
    };
    TestPond::new(pipeline)
}

#[test]
fn a_long_row_fails_its_batch() {
    let error = scoring(&[7.0, 0.0]).try_tick().unwrap_err().to_string();
    assert!(error.contains("row has 2"), "{error}");
}

#[test]
fn a_long_row_panics_outside_of_a_batch() {
    let trees = || Trees::parse(stump(1).as_bytes()).unwrap();
    assert_eq!(trees().score(&[7.0]), 1.0);
    assert!(std::panic::catch_unwind(|| trees().score(&[7.0, 0.0])).is_err());
    assert!(std::panic::catch_unwind(|| trees().scores(&[7.0, 0.0])).is_err());
    assert!(std::panic::catch_unwind(|| trees().sums(&[7.0, 0.0])).is_err());
    assert!(std::panic::catch_unwind(|| trees().leaves(&[7.0, 0.0])).is_err());
}

#[test]
fn a_short_row_fails_its_batch_and_nan_stands_for_a_missing_value() {
    let error = scoring(&[]).try_tick().unwrap_err().to_string();
    assert!(error.contains("row has 0") && error.contains("NaN"), "{error}");
    assert_eq!(scoring(&[f64::NAN]).tick().output("out"), [-1.0]);
}
