//! A learner's quality does not depend on partitions or batches. `reference/orders.py` has the data and River's side.

use std::sync::LazyLock;

use millpond::prelude::*;
use millpond_ml::prelude::*;
use millpond_ml::{GradientDescent, KMeans, Learner, LinearModel, Random, Regression, SignificanceTest, conformance};
use millpond_testkit::batches;
use serde::Deserialize;

use crate::data;
use crate::learners::Example;
use crate::river_reference::auc;

/// Features, and then the label.
type Row = Vec<f64>;
/// Trains on batches with a number of partitions, and returns the error on the held-out rows.
type ErrorAfter = fn(&Case, &[&[Row]], usize) -> f64;

#[derive(Deserialize)]
struct Case {
    name: String,
    task: String,
    order: String,
    rows: Vec<Row>,
    held: Vec<Row>,
    river: f64,
}

static CASES: LazyLock<Vec<Case>> =
    LazyLock::new(|| data::python("import orders").lines().map(|line| serde_json::from_str(line).unwrap()).collect());

fn shuffled(name: &str) -> &'static Case {
    CASES.iter().find(|case| case.name == name && case.order == "shuffled").unwrap()
}

fn label(row: &[f64]) -> f64 {
    row[row.len() - 1]
}

fn example(row: &[f64]) -> Example {
    Labeled { features: row[..row.len() - 1].to_vec(), label: label(row) }
}

fn mean(values: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = values.len() as f64;
    values.sum::<f64>() / count
}

impl Case {
    fn width(&self) -> usize {
        self.rows[0].len() - 1
    }

    fn error(&self, predict: impl Fn(&[f64]) -> f64) -> f64 {
        if self.task == "linear" {
            return mean(self.held.iter().map(|row| (predict(row) - label(row)).abs()));
        }
        let (scores, labels): (Vec<f64>, Vec<bool>) =
            self.held.iter().map(|row| (predict(row), label(row) == 1.0)).unzip();
        1.0 - auc(&scores, &labels)
    }

    fn is_near(&self, error: f64, reference: f64) -> bool {
        error <= if self.task == "logistic" { reference + 0.02 } else { reference * 1.05 }
    }

    fn batchings(&self) -> [(&'static str, Vec<&[Row]>); 4] {
        let small = self.rows.len() / 100;
        let (early, backlog) = self.rows.split_at(20 * small);
        [
            ("one batch", vec![&self.rows[..]]),
            ("8 batches", self.rows.chunks(self.rows.len().div_ceil(8)).collect()),
            ("a backlog after small batches", early.chunks(small).chain([backlog]).collect()),
            ("small batches", self.rows.chunks(small).collect()),
        ]
    }
}

fn train<T, L: Learner<T>>(learner: &L, input: &[&[Row]], partitions: usize, record: impl Fn(&[f64]) -> T) -> L::Model {
    (1..).zip(input).fold(learner.initial().unwrap(), |model, (second, batch)| {
        let records: Vec<T> = batch.iter().map(|row| record(row)).collect();
        let parts: Vec<&[T]> = records.chunks(records.len().div_ceil(partitions)).collect();
        conformance::train(learner, model, BatchTime::from_ms(1000 * second), &parts).unwrap()
    })
}

fn regression(case: &Case, input: &[&[Row]], partitions: usize) -> f64 {
    let new = if case.task == "linear" { Regression::linear } else { Regression::logistic };
    let model = train(&new(case.width()), input, partitions, example);
    case.error(|row| model.predict(&example(row).features).unwrap())
}

/// This learner leaves the scaling and the intercept to its user.
fn descent<const REMEMBERS: bool>(case: &Case, input: &[&[Row]], partitions: usize) -> f64 {
    let scales = Vec::from_iter((0..case.width()).map(|at| {
        let center = mean(case.rows.iter().map(|row| row[at]));
        (center, mean(case.rows.iter().map(|row| (row[at] - center).powi(2))).sqrt())
    }));
    let scaled = |row: &[f64]| -> Example {
        let features = row.iter().zip(&scales).map(|(x, (center, spread))| (x - center) / spread);
        Labeled { features: features.chain([1.0]).collect(), label: label(row) }
    };
    let new = if case.task == "linear" { GradientDescent::linear } else { GradientDescent::logistic };
    let learner = new(case.width() + 1);
    let learner = if REMEMBERS { learner.memory_records(1_000_000) } else { learner };
    let model = train(&learner, input, partitions, scaled);
    case.error(|row| model.predict(&scaled(row).features).unwrap())
}

/// Some seeds end in a local optimum on any order, so this is the mean of many.
fn kmeans(case: &Case, input: &[&[Row]], partitions: usize) -> f64 {
    mean((0..50_u32).map(|seed| {
        let clusters = train(&KMeans::new(3, case.width()).seed(seed.into()), input, partitions, example);
        mean(case.held.iter().map(|row| {
            let center = &clusters.centers()[clusters.nearest(&example(row).features).unwrap()];
            center.iter().zip(row).map(|(a, b)| (a - b).powi(2)).sum::<f64>().sqrt()
        }))
    }))
}

fn cases<'a>(tasks: &'a [&'a str]) -> impl Iterator<Item = &'a Case> {
    assert!(tasks.iter().all(|task| CASES.iter().any(|case| case.task == *task)));
    CASES.iter().filter(move |case| tasks.contains(&case.task.as_str()))
}

#[track_caller]
fn assert_near_river(tasks: &[&str], error_after: ErrorAfter, partitionings: &[usize]) {
    let mut worse = Vec::new();
    for case in cases(tasks) {
        let Case { name, order, river, .. } = case;
        for (batching, input) in case.batchings() {
            for partitions in partitionings {
                let error = error_after(case, &input, *partitions);
                if !case.is_near(error, *river) {
                    worse.push(format!(
                        "{name}, {order}, {batching}, {partitions} partitions: {error:.3}, River {river:.3}"
                    ));
                }
            }
        }
    }
    assert!(worse.is_empty(), "River is better in {} cases: {worse:#?}", worse.len());
}

#[track_caller]
fn assert_near_shuffled(tasks: &[&str], error_after: ErrorAfter, partitionings: &[usize]) {
    let mut worse = Vec::new();
    for case in cases(tasks) {
        let Case { name, order, rows, .. } = case;
        let mixed = error_after(case, &[&shuffled(name).rows[..]], 1);
        for partitions in partitionings {
            let error = error_after(case, &[&rows[..]], *partitions);
            if !case.is_near(error, mixed) {
                worse.push(format!("{name}, {order}, {partitions} partitions: {error:.3}, shuffled {mixed:.3}"));
            }
        }
    }
    assert!(worse.is_empty(), "{worse:#?}");
}

#[test]
fn a_regression_is_near_river_in_every_order() {
    assert_near_river(&["linear", "logistic"], regression, &[1, 16]);
}

#[test]
fn gradient_descent_is_near_river_in_every_order() {
    assert_near_river(&["linear", "logistic"], descent::<true>, &[4]);
}

#[test]
fn kmeans_is_near_river_in_every_order() {
    assert_near_river(&["kmeans"], kmeans, &[1, 16]);
}

#[test]
fn the_partitions_of_a_batch_do_not_matter_to_a_regression() {
    assert_near_shuffled(&["linear", "logistic"], regression, &[1, 2, 16, 64]);
}

#[test]
fn the_partitions_of_a_batch_do_not_matter_to_gradient_descent() {
    assert_near_shuffled(&["linear", "logistic"], descent::<false>, &[16]);
    assert_near_shuffled(&["linear", "logistic"], descent::<true>, &[16]);
}

#[test]
fn the_partitions_of_a_batch_do_not_matter_to_kmeans() {
    assert_near_shuffled(&["kmeans"], kmeans, &[1, 3, 16]);
}

#[test]
fn a_t_test_is_the_same_in_every_order() {
    let statistic = |input: &[&[Row]], partitions: usize| {
        let groups = train(&SignificanceTest::new(), input, partitions, |row| (label(row) == 1.0, row[0]));
        groups.welch().unwrap().statistic
    };
    for case in cases(&["logistic"]) {
        let expected = statistic(&[&shuffled(&case.name).rows[..]], 1);
        for (batching, input) in case.batchings() {
            assert!((statistic(&input, 16) / expected - 1.0).abs() < 1e-9, "{}, {}, {batching}", case.name, case.order);
        }
    }
}

#[test]
fn a_union_of_the_two_labels_trains_a_classifier() {
    for case in ["Phishing", "Shuttle"].map(shuffled) {
        for (batching, input) in &case.batchings()[..3] {
            let models = batches(input.iter().map(|batch| batch.to_vec())).run(move |rows| {
                let both = rows.clone().filter(|row| label(row) == 1.0).union(rows.filter(|row| label(row) == 0.0));
                both.map(|row| example(&row)).train("model", Regression::logistic(case.width())).unwrap().changes()
            });
            let model: LinearModel = models.into_vec().concat().pop().unwrap();
            let predict = |row: &[f64]| model.predict(&example(row).features).unwrap();
            let positives = Vec::from_iter(case.held.iter().filter(|row| label(row) == 1.0));
            let (error, recall) =
                (case.error(predict), mean(positives.iter().map(|row| f64::from(predict(row) > 0.5))));
            assert!(case.is_near(error, case.river) && recall > 0.8, "{}, {batching}: {error}, {recall}", case.name);
        }
    }
}

#[test]
fn a_regression_learns_what_differs_only_between_keys() {
    let sales = (0..8000).map(|number| {
        let mut random = Random::new(1).fork(number);
        let (size, price) = (100.0 * (1 + number % 4) as f64, 10.0 + 3.0 * random.normal());
        (number % 4, vec![size, price, 2.0 * size - 5.0 * price + 5.0 * random.normal()])
    });
    let models = batches([sales]).run(|sales| {
        let by_shop = sales.map_with_state("seen", |_, _, row: Option<Row>, _: &mut State<u64>| row);
        by_shop.map(|row| example(&row)).train("model", Regression::linear(2)).unwrap().changes()
    });
    let model: LinearModel = models.into_vec().concat().pop().unwrap();
    let is_close = |(found, expected): (&f64, f64)| (found / expected - 1.0).abs() < 0.05;
    assert!(model.weights().iter().zip([2.0, -5.0]).all(is_close), "{:?}", model.weights());
}
