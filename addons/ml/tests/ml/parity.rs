//! Compares the learners with Spark, scikit-learn, River and SciPy. `reference/learners.py` has their side.

use millpond_ml::{Decay, GradientDescent, KMeans, Labeled, Learner, Penalty, Regression, SignificanceTest};

use crate::data;
use crate::learners::{Example, next, trained};

fn numbers(path: &str, header_lines: usize) -> Vec<Vec<f64>> {
    data::rows(path)[header_lines..].iter().map(|row| row.iter().map(|cell| cell.parse().unwrap()).collect()).collect()
}

fn examples(path: &str, header_lines: usize, label: usize) -> Vec<Example> {
    numbers(path, header_lines).into_iter().map(|mut row| Labeled { label: row.remove(label), features: row }).collect()
}

fn phishing() -> Vec<Example> {
    examples("river/datasets/phishing.csv.gz", 1, 9)
}

fn expected(name: &str) -> Vec<f64> {
    data::expected("learners")[name].as_array().unwrap().iter().map(|number| number.as_f64().unwrap()).collect()
}

/// `tolerance` gets the expected number.
#[track_caller]
fn assert_close(name: &str, found: &[f64], tolerance: fn(f64) -> f64) {
    let expected = expected(name);
    assert_eq!(found.len(), expected.len());
    for (found, expected) in found.iter().zip(&expected) {
        assert!((found - expected).abs() <= tolerance(*expected), "{name}: {found}, expected {expected}");
    }
    println!("{name}: differs by {:e}", found.iter().zip(&expected).map(|(a, b)| (a - b).abs()).fold(0.0, f64::max));
}

#[test]
fn kmeans_has_the_centers_of_the_reference_spark() {
    let iris = examples("sklearn/datasets/data/iris.csv", 1, 4);
    let batch = |first| iris.iter().skip(first).step_by(4).cloned().collect::<Vec<_>>();
    let batches = [batch(0), batch(1), Vec::new(), batch(2), batch(3)];
    let near = |row: usize, by: f64| iris[row].features.iter().map(|x| x + by).collect::<Vec<_>>();
    for (name, decay, third, count) in [
        ("kmeans, factor", Decay::Factor(0.7), near(100, 0.0), 5),
        ("kmeans, batches", Decay::HalfLifeBatches(3.0), near(100, 0.0), 5),
        ("kmeans, points", Decay::HalfLifePoints(50.0), near(100, 0.0), 5),
        ("kmeans, dying", Decay::Factor(1e-5), vec![99.0; 4], 2),
    ] {
        let kmeans =
            KMeans::new(3, 4).decay(decay).centers(vec![near(0, 0.0123), near(50, 0.0456), third], vec![1.0, 2.0, 3.0]);
        let clusters = trained(&kmeans, batches[..count].iter().map(Vec::as_slice));
        assert_close(name, &[&clusters.centers().concat(), clusters.weights()].concat(), |_| 1e-12);
    }
}

#[test]
fn kmeans_on_digits_is_within_5_percent_of_the_reference_scikit_learn() {
    let digits = examples("sklearn/datasets/data/digits.csv.gz", 0, 64);
    for seed in 0..2 {
        let clusters = trained(&KMeans::new(10, 64).seed(seed), digits.chunks(200));
        let pairs = digits
            .iter()
            .flat_map(|x| x.features.iter().zip(&clusters.centers()[clusters.nearest(&x.features).unwrap()]));
        let ratio = pairs.map(|(a, b)| (a - b) * (a - b)).sum::<f64>() / expected("inertia")[0];
        println!("seed {seed}: {ratio:.4} of the inertia");
        assert!(ratio < 1.05);
    }
}

#[test]
fn gradient_descent_has_the_weights_of_the_reference_spark() {
    let (phishing, linear, logistic) = (phishing(), GradientDescent::linear(9), GradientDescent::logistic(9));
    let exact = |learner: &GradientDescent| learner.clone().iterations(5).step_size(0.2).tolerance(0.0);
    for (name, learner) in [
        ("linear", exact(&linear)),
        ("linear, l1", exact(&linear).penalty(Penalty::L1(0.05))),
        ("linear, early end", linear.tolerance(0.02)),
        ("logistic, l2", exact(&logistic).penalty(Penalty::L2(0.1))),
        ("logistic, defaults", logistic),
    ] {
        assert_close(name, trained(&learner, phishing[..300].chunks(100)).weights(), |_| 1e-10);
    }
}

/// Returns each prediction with its label. The model has not seen the batch yet.
fn progressive(learner: &Regression, examples: &[Example], batch_records: usize) -> Vec<(f64, f64)> {
    let (mut model, mut results) = (Learner::<Example>::initial(learner).unwrap(), Vec::new());
    for (second, batch) in (1..).zip(examples.chunks(batch_records)) {
        results.extend(batch.iter().map(|example| (model.predict(&example.features).unwrap(), example.label)));
        model = next(learner, model, second, batch);
    }
    results
}

#[test]
fn the_adaptive_classifier_is_no_worse_than_the_references_river_and_scikit_learn() {
    let phishing = phishing();
    for batch_records in [1, 10] {
        let results = progressive(&Regression::logistic(9), &phishing, batch_records);
        let (ones, zeros): (Vec<_>, Vec<_>) = results.into_iter().partition(|(_, label)| *label == 1.0);
        let wins: usize = ones.iter().map(|one| zeros.iter().filter(|zero| zero.0 < one.0).count()).sum();
        let (auc, others) = (wins as f64 / (ones.len() * zeros.len()) as f64, expected("auc"));
        println!("batches of {batch_records}: AUC {auc}, the others {others:?}");
        assert!(others.iter().all(|other| auc >= *other));
    }
}

#[test]
fn the_adaptive_regression_is_no_worse_than_the_reference_river() {
    let results = progressive(&Regression::linear(6), &examples("river/datasets/trump_approval.csv.gz", 1, 1), 1);
    let error = results.iter().map(|(predicted, label)| (predicted - label).abs()).sum::<f64>() / results.len() as f64;
    println!("mean absolute error {error}");
    assert!(error <= expected("mean absolute error")[0]);
}

#[test]
fn t_tests_have_the_results_of_the_reference_scipy() {
    let (phishing, new) = (phishing(), SignificanceTest::new);
    for (name, test) in [("t-tests, all but 50", new().skip_batches(1)), ("t-tests, last 100", new().window_batches(2))]
    {
        let results = (0..9).flat_map(|feature| {
            let values: Vec<_> = phishing.iter().map(|site| (site.label == 1.0, site.features[feature])).collect();
            let groups = trained(&test, values.chunks(50));
            [groups.welch().unwrap(), groups.student().unwrap()]
        });
        let found: Vec<f64> = results.flat_map(|t| [t.statistic, t.degrees_of_freedom, t.p_value]).collect();
        assert_close(name, &found, |expected| 1e-10 * expected.abs());
    }
}
