//! Learners that remember earlier batches: `KMeans` and `GradientDescent::memory_records`.

use millpond::BatchTime;
use millpond_ml::{
    Clusters, Decay, GradientDescent, KMeans, Labeled, Learner, Penalty, Random, Regression, conformance,
};

type Row = Labeled<[f64; 3]>;

fn continued<T, L: Learner<T>>(learner: &L, model: L::Model, records: &[T], batch: usize) -> L::Model {
    (1..).zip(records.chunks(batch)).fold(model, |model, (second, records)| {
        conformance::train(learner, model, BatchTime::from_ms(1000 * second), &[records]).unwrap()
    })
}

fn trained<T, L: Learner<T>>(learner: &L, records: &[T], batch: usize) -> L::Model {
    continued(learner, learner.initial().unwrap(), records, batch)
}

/// Returns 300 points around each place, one place after the other.
fn around(places: &[i32]) -> Vec<[f64; 1]> {
    let mut random = Random::new(1);
    places.iter().flat_map(|place| [*place; 300]).map(|place| [f64::from(place) + random.normal()]).collect()
}

fn places(clusters: &Clusters) -> Vec<i32> {
    let mut places = Vec::from_iter(clusters.centers().iter().map(|center| (center[0] / 10.0).round() as i32 * 10));
    places.sort_unstable();
    places
}

/// Returns rows whose label is made of the sum with the weights 2, -1 and 0, and of a random number from 0 to 1.
fn rows(count: usize, label: fn(f64, f64) -> f64) -> Vec<Row> {
    let mut random = Random::new(2);
    let row = |_| {
        let features = [random.normal(), 1.0, random.normal()];
        Labeled { features, label: label(2.0 * features[0] - 1.0, random.unit()) }
    };
    (0..count).map(row).collect()
}

fn click(sum: f64, drawn: f64) -> f64 {
    f64::from(drawn < 1.0 / (1.0 + libm::exp(-sum)))
}

#[track_caller]
fn assert_near(found: &[f64], expected: &[f64], limit: f64) {
    assert!(found.iter().zip(expected).all(|(a, b)| (a - b).abs() <= limit), "{found:?} is not {expected:?}");
}

#[test]
fn clusters_that_arrive_one_after_the_other_are_found_in_batches_of_any_size() {
    let all = [0, 100, 200, 300, 400];
    for batch in [1, 7, 300, 1000, 1500] {
        let clusters = trained(&KMeans::new(5, 1), &around(&all), batch);
        assert_eq!(places(&clusters), all, "batches of {batch}");
        assert_near(&[clusters.weights().iter().sum()], &[1500.0], 1e-6);
    }
}

#[test]
fn a_stored_model_can_begin_to_reseed_and_keeps_the_numbers_of_its_clusters() {
    let kmeans = KMeans::new(4, 1).centers(vec![vec![100.0], vec![-1.0], vec![-100.0], vec![1.0]], vec![1.0; 4]);
    let before = trained(&kmeans, &around(&[-100, 0, 100]), 50);
    let after = continued(&KMeans::new(4, 1), before, &around(&[-100, 0, 100, 200]), 50);
    assert_eq!(places(&after), [-100, 0, 100, 200]);
    assert_eq!([-100.0, 100.0].map(|place| after.nearest(&[place])), [Some(2), Some(0)]);
}

#[test]
fn a_cluster_that_is_too_rare_for_the_sample_keeps_its_center() {
    let kmeans = KMeans::new(2, 1).centers(vec![vec![0.0], vec![1000.0]], vec![1.0; 2]);
    let before = trained(&kmeans, &around(&[0]), 100);
    assert_eq!(places(&continued(&KMeans::new(2, 1), before, &around(&[0; 10]), 100)), [0, 1000]);
}

#[test]
fn the_sample_decays_with_the_weights() {
    let kmeans = KMeans::new(2, 1).decay(Decay::HalfLifePoints(600.0));
    let points = around(&[vec![0, 100], [200, 300].repeat(15)].concat());
    assert_eq!(places(&trained(&kmeans, &points, 600)), [200, 300]);
}

#[test]
fn a_descent_with_memory_finds_the_minimum_of_all_batches_with_each_penalty() {
    let mut rows = rows(400, |sum, drawn| sum + drawn - 0.5);
    rows.sort_by(|a, b| a.label.total_cmp(&b.label));
    for penalty in [Penalty::L2(0.0), Penalty::L2(0.3), Penalty::L1(0.3)] {
        let descent = GradientDescent::linear(3).penalty(penalty);
        let minimum = trained(&descent.clone().step_size(0.7).iterations(200).tolerance(0.0), &rows, 400);
        for batch in [1, 30, 400] {
            assert_near(
                trained(&descent.clone().memory_records(u64::MAX), &rows, batch).weights(),
                minimum.weights(),
                1e-5,
            );
        }
    }
}

#[test]
fn a_classifier_with_memory_finds_the_true_odds_in_batches_of_any_size() {
    for batch in [1, 30, 5000] {
        let model = trained(&GradientDescent::logistic(3).memory_records(100_000), &rows(5000, click), batch);
        assert_near(model.weights(), &[2.0, -1.0, 0.0], 0.2);
    }
}

#[test]
fn a_descent_forgets_what_is_older_than_its_memory() {
    let rows = [rows(1000, |sum, _| -sum), rows(1000, |sum, _| sum)].concat();
    for batch in [1, 1000] {
        assert_near(
            trained(&GradientDescent::linear(3).memory_records(100), &rows, batch).weights(),
            &[2.0, -1.0, 0.0],
            0.001,
        );
    }
}

#[test]
fn the_two_regressions_can_take_over_each_other_s_state() {
    let (descent, regression) = (GradientDescent::linear(3).memory_records(1000), Regression::linear(3));
    let rows = rows(2000, |sum, _| sum);
    let first = continued(&regression, trained(&descent, &rows, 500), &rows, 500);
    let second = continued(&descent, first.clone(), &rows, 500);
    assert_near(&[first, second].map(|model| model.predict(&[3.0, 1.0, 1.0]).unwrap()), &[5.0; 2], 0.1);
}

/// If a hash changes, batches that an earlier version has committed can no longer be replayed.
#[test]
fn both_have_the_same_bits_on_every_machine() {
    let hashes = [
        conformance::learner(|| KMeans::new(3, 1), &around(&[0, 100, 200]), &[[f64::NAN]]),
        conformance::learner(|| GradientDescent::logistic(3).memory_records(100), &rows(160, click), &[]),
    ];
    assert_eq!(hashes.map(Result::unwrap), [1769267385195037472, 16007612401560124195]);
}
