//! The doubts of learners.

use millpond::prelude::*;
use millpond_ml::prelude::*;
use millpond_ml::{KMeans, Regression};

use crate::harness::{Way, three_ways};
use crate::support::{App, Outcome, batches};

/// Learns rents from two batches of areas, of which one is replaced. The output is the rent of the area 50 after each batch.
fn rents(way: Way, learner: &Regression, (place, odd): (u64, f64)) -> Outcome {
    // A batch is mixed, so only a small one has its first record among the first 30.
    let size = move |first| if first == place { 20 } else { 1000 };
    App::new().run(way, 2, |graph, out| {
        let flats = graph
            .source("in", batches(&[&[0_u64], &[1000]]))
            .flat_map(move |first| first..first + size(first))
            .map(move |number| {
                let area = (20 + number * 37 % 100) as f64;
                Labeled { features: [if number == place { odd } else { area }], label: 200.0 + 12.0 * area }
            });
        let model = flats.train("rents", learner.clone()).unwrap();
        model.changes().map(|model| format!("{:.0}", model.predict(&[50.0]).unwrap())).sink("out", out);
    })
}

#[test]
fn kept_outlier() {
    let (kept, skipped) =
        three_ways(Doubt::KEPT_OUTLIER, "rents", 1, |way| rents(way, &Regression::linear(1), (1500, 1e12)));
    assert_eq!([kept, skipped.unwrap()].map(|rents| rents.ends_with("\n800\n")), [false, true]);
}

#[test]
fn reset_model() {
    three_ways(Doubt::RESET_MODEL, "rents", 1, |way| rents(way, &Regression::linear(1).skip_outliers(), (0, 1e12)));
}

#[test]
fn unlearned_records() {
    three_ways(Doubt::UNLEARNED_RECORDS, "rents", 1, |way| rents(way, &Regression::linear(1), (7, f64::NAN)));
}

#[test]
fn unlearned_batch() {
    three_ways(Doubt::UNLEARNED_BATCH, "rents", 2, |way| {
        rents(way, &Regression::linear(1).step_size(1e308), (0, 20.0))
    });
}

#[test]
fn missed_cluster() {
    let (missed, found) = three_ways(Doubt::MISSED_CLUSTER, "places", 1, |way| {
        App::new().run(way, 2, |graph, out| {
            let places = graph.source("in", batches(&[&[0_u32], &[100, 200]]));
            let points = places.flat_map(|place| (0..100).map(move |n| [f64::from(place + n % 10)]));
            let model = points.train("places", KMeans::new(3, 1)).unwrap();
            model
                .changes()
                .map(|model| (model.nearest(&[100.0]) != model.nearest(&[200.0])).to_string())
                .sink("out", out);
        })
    });
    assert_eq!([missed, found.unwrap()], ["false\nfalse\n", "false\ntrue\n"]);
}
