//! K-means, the regressions and the t-test on generated data.

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_ml::prelude::*;
use millpond_ml::{
    Clusters, Decay, GradientDescent, KMeans, Learner, Random, Regression, SignificanceTest, conformance, join_labels,
};
use millpond_testkit::{KillTest, TestPond};

use crate::models::{Sum, live};

pub(crate) type Example = Labeled<Vec<f64>>;

/// Trains on one batch in three partitions.
pub(crate) fn next<T, L: Learner<T>>(learner: &L, model: L::Model, second: u64, batch: &[T]) -> L::Model {
    let partitions: Vec<&[T]> = batch.chunks(batch.len().div_ceil(3).max(1)).collect();
    conformance::train(learner, model, BatchTime::from_ms(1000 * second), &partitions).unwrap()
}

pub(crate) fn trained<'a, T: 'a, L: Learner<T>>(learner: &L, batches: impl Iterator<Item = &'a [T]>) -> L::Model {
    (1..).zip(batches).fold(learner.initial().unwrap(), |model, (second, batch)| next(learner, model, second, batch))
}

/// Returns a point of one of two overlapping classes.
fn example(number: u64) -> Example {
    let mut random = Random::new(1).fork(number);
    let label = random.below(2) as f64;
    Labeled { features: (0..5).map(|_| label - 0.5 + random.normal()).collect(), label }
}

fn point(features: &[f64]) -> Example {
    Labeled { features: features.to_vec(), label: 0.0 }
}

/// If a hash changes, batches that an earlier version has committed can no longer be replayed.
#[test]
fn ml3_all_learners_conform_and_have_the_same_bits_on_every_machine() {
    let examples: Vec<Example> = (0..160).map(example).collect();
    let label = |label| Labeled { label, ..example(0) };
    let invalid =
        [point(&[f64::NAN; 5]), point(&[f64::MAX; 5]), point(&[1.0; 4]), point(&[1.0; 6]), label(f64::NAN), label(2.0)];
    let values: Vec<_> = examples.iter().map(|example| (example.label == 1.0, example.features[0])).collect();
    let hashes = [
        conformance::learner(
            || KMeans::new(3, 5).decay(Decay::HalfLife(seconds(3))).keep_centers(),
            &examples,
            &invalid[..4],
        ),
        conformance::learner(
            || KMeans::new(3, 5).decay(Decay::HalfLifePoints(70.0)).random_centers(1.0),
            &examples,
            &[],
        ),
        conformance::learner(|| Regression::linear(5), &examples, &invalid[..5]),
        conformance::learner(|| Regression::logistic(5), &examples, &invalid),
        conformance::learner(|| GradientDescent::logistic(5).iterations(4).sample(0.5, 1), &examples, &invalid),
        conformance::learner(
            || SignificanceTest::new().window_batches(3),
            &values,
            &[(true, f64::NAN), (true, f64::MAX)],
        ),
    ];
    assert_eq!(
        hashes.map(Result::unwrap),
        [
            13164543837950277001,
            3440680980987878868,
            18168349961265402095,
            4772756943833613746,
            9648561756347958470,
            6280804386247863194
        ]
    );
}

#[test]
fn ml3_no_source_of_the_crate_calls_the_math_of_the_c_library() {
    let mut paths = vec![std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        let source = std::fs::read_to_string(&path).unwrap();
        for line in source.lines().filter(|line| !line.trim_start().starts_with("//")) {
            for method in "exp exp2 exp_m1 ln ln_1p log log2 log10 powf powi sin cos tanh cbrt hypot mul_add".split(' ')
            {
                assert!(!line.contains(&format!(".{method}(")), "use libm in {}: {line}", path.display());
            }
        }
    }
}

#[test]
fn ml7_a_tie_goes_to_the_lower_center() {
    let kmeans = KMeans::new(3, 1).centers(vec![vec![9.0], vec![2.0], vec![0.0]], vec![1.0; 3]);
    assert_eq!(trained(&kmeans, [point(&[1.0])].chunks(1)).centers(), [[9.0], [1.5], [0.0]]);
    // The first of the lightest clusters takes half of the first of the heaviest.
    let kmeans = KMeans::new(4, 1).centers(vec![vec![0.0], vec![1.0], vec![2.0], vec![3.0]], vec![0.0, 4.0, 0.0, 3.0]);
    let clusters = trained(&kmeans, [point(&[3.0])].chunks(1));
    assert_eq!(clusters.weights(), [2.0, 2.0, 0.0, 4.0]);
    assert_eq!(clusters.centers()[..2], [[1.0 - 1e-14], [1.0 + 1e-14]]);
    assert_eq!([clusters.nearest(&[f64::NAN]), clusters.nearest(&[1.0, 1.0])], [None; 2]);
}

#[test]
fn the_first_centers_wait_for_enough_points_and_sample_a_sorted_batch() {
    let points: Vec<Example> = (0..3000).map(|n| point(&[f64::from(n / 1000)])).collect();
    let kmeans = KMeans::new(3, 1);
    assert_eq!(trained(&kmeans, points[..59].chunks(7)).nearest(&[0.0]), None);
    assert_eq!(trained(&kmeans, points[..60].chunks(7)).centers(), [[0.0]; 3]);
    let clusters = trained(&kmeans, points.chunks(3000));
    assert!([0.0, 1.0, 2.0].iter().all(|x| clusters.centers().contains(&vec![*x])), "{clusters:?}");
    assert_eq!(clusters.weights().iter().sum::<f64>(), 3000.0);
}

#[test]
fn clusters_survive_a_long_pause() {
    let kmeans =
        KMeans::new(2, 1).decay(Decay::HalfLife(seconds(1))).centers(vec![vec![0.0], vec![9.0]], vec![50.0; 2]);
    let before = trained(&kmeans, [point(&[0.0])].chunks(1));
    assert_eq!(next(&kmeans, before, 10_000, &[point(&[0.0])]).centers(), [[0.0], [9.0]]);
}

#[test]
fn a_saved_regression_continues_where_it_was() {
    let (learner, examples) = (Regression::logistic(5), (0..60).map(example).collect::<Vec<_>>());
    let continued = learner.clone().initial_model(trained(&learner, examples[..30].chunks(10)));
    assert_eq!(trained(&continued, examples[30..].chunks(10)), trained(&learner, examples.chunks(10)));
}

#[test]
fn ml13_only_a_half_life_in_time_is_independent_of_the_batch_interval() {
    // 16 points, downtime, and one more point four seconds later.
    let weight = |decay, interval_ms| {
        let queue = Queue::new();
        let input = queue.clone();
        let pipeline = move |graph: &Graph<'_>| {
            let points = graph.source("points", QueueSource::one_at_a_time(&input).replayable());
            points.train("clusters", KMeans::new(1, 5).decay(decay).random_centers(0.0)).map(drop)
        };
        let mut pond = TestPond::with(pipeline, move |builder| {
            builder.graceful_stop_timeout(minutes(2)).batch_interval(milliseconds(interval_ms))
        });
        for (time_ms, points) in [(1000, 16), (5000, 1)] {
            pond.stop_gracefully().unwrap();
            pond.clock().set_ms(time_ms - interval_ms);
            pond.start().unwrap();
            pond.running().unwrap().await_committed(BatchTime::from_ms(time_ms - interval_ms), minutes(2)).unwrap();
            queue.push((0..points).map(example).collect());
            pond.clock().set_ms(time_ms);
            pond.running().unwrap().await_committed(BatchTime::from_ms(time_ms), minutes(2)).unwrap();
        }
        pond.running().unwrap().state::<(), Clusters>("clusters").unwrap().get(&()).unwrap().unwrap().weights()[0]
    };
    assert_eq!([1000, 500].map(|interval_ms| weight(Decay::HalfLife(seconds(1)), interval_ms)), [2.0, 2.0]);
    assert_eq!([1000, 500].map(|interval_ms| weight(Decay::HalfLifeBatches(1.0), interval_ms)), [2.0, 1.0625]);
}

#[test]
fn ml15_features_wait_for_their_label_across_crashes_and_then_time_out() {
    let (features, labels) = (Queue::<(u64, f64)>::new(), Queue::<(u64, f64)>::new());
    [vec![(1, 1.0), (2, 10.0)], vec![(3, 100.0)]].into_iter().for_each(|batch| features.push(batch));
    // The label of 3 is early, and that of 1 comes twice.
    [vec![(3, 2.0)], vec![], vec![(1, 3.0), (1, 3.0)]].into_iter().for_each(|batch| labels.push(batch));
    let late = labels.clone();
    let mut pond = TestPond::new(move |graph| {
        let source = |name, queue| graph.source(name, QueueSource::one_at_a_time(queue).replayable());
        let joined = join_labels("waiting", source("features", &features), source("labels", &labels), seconds(3));
        joined.map(|(x, label)| x * label.unwrap_or(5.0)).train("total", Sum::Plain).map(drop)
    });
    assert_eq!([(); 3].map(|()| live(pond.crash().tick())), [0.0, 200.0, 203.0]);
    assert_eq!(live(pond.tick().tick()), 253.0);
    late.push(vec![(2, 7.0)]);
    assert_eq!(live(pond.tick()), 253.0);
}

#[test]
fn the_adaptive_regression_needs_no_scaling_and_follows_a_change() {
    let flat = |number: u64| {
        let x = example(number).features;
        let features = vec![1e9 + 1e3 * x[0], 1e-6 * x[1], 7.0, f64::from(number % 200 == 199)];
        let slope = if number < 6000 { 3e4 } else { -3e4 };
        Labeled { label: 5e6 + slope * x[0] + 2e4 * x[1] + 1e4 * features[3], features }
    };
    let flats: Vec<Example> = (0..18_000).map(flat).collect();
    for (count, slope) in [(6000, 30.0), (18_000, -30.0)] {
        let model = trained(&Regression::linear(4), flats[..count].chunks(300));
        let is_close = |(found, expected): (&f64, f64)| (found - expected).abs() <= 0.05 * expected.abs();
        assert!(model.weights().iter().zip([slope, 2e10, 0.0, 1e4]).all(is_close), "{:?}", model.weights());
        assert_eq!([model.predict(&[f64::NAN; 4]), model.predict(&[1.0])], [None; 2]);
    }
}

#[test]
fn a_t_test_needs_two_values_of_each_group_and_its_sign_does_not_depend_on_their_order() {
    let welch = |values: &[(bool, f64)]| trained(&SignificanceTest::new(), values.chunks(9)).welch();
    let mut values = [(true, 1.0), (true, 3.0), (false, 5.0), (false, 7.0)];
    assert_eq!([welch(&[]), welch(&values[..3]), welch(&values.map(|(group, _)| (group, 1.0)))], [None; 3]);
    assert_eq!(welch(&values.map(|(group, value)| (group, value % 4.0))).unwrap().p_value, 1.0);
    let first = welch(&values);
    values.reverse();
    assert_eq!((first.unwrap().difference, first), (-4.0, welch(&values)));
}

#[test]
fn invalid_parameters_are_named() {
    fn refusal(learner: impl Learner<Example>) -> String {
        learner.initial().err().unwrap().to_string()
    }
    assert!(refusal(GradientDescent::linear(257).memory_records(9)).contains("256 features"));
    assert!(refusal(GradientDescent::linear(2).memory_records(9).sample(0.5, 1)).contains("remove sample"));
    assert!(refusal(KMeans::new(0, 2)).contains("0 clusters"));
    assert!(refusal(KMeans::new(4096, 64)).contains("too slow"));
    assert!(refusal(KMeans::new(usize::MAX, 2)).contains("their product"));
    assert!(refusal(KMeans::new(1, 2).decay(Decay::Factor(f64::NAN))).contains("decay"));
    assert!(refusal(KMeans::new(1, 2).centers(vec![vec![1.0]], vec![1.0])).contains("centers()"));
    assert!(refusal(Regression::linear(1).step_size(0.0)).contains("step_size"));
    assert!(refusal(GradientDescent::linear(2).initial_weights(vec![1.0])).contains("initial_weights"));
}

#[test]
fn killed_learners_equal_a_rerun_of_their_plans() {
    let test = KillTest::new("learners::killed_learners_equal_a_rerun_of_their_plans", |numbers, out| {
        let examples = numbers.map(example);
        let sink = |name, values: DStream<'_, f64>| values.sink(name, FileSink::json(out.join(name)));
        let kmeans = KMeans::new(4, 5).decay(Decay::HalfLifeBatches(3.0)).seed(1);
        let clusters = examples.clone().train("clusters", kmeans).unwrap();
        sink(
            "centers",
            examples.clone().with_model(&clusters, |m, x| m.nearest(&x.features).map_or(0.0, |c| m.centers()[c][0])),
        );
        let adaptive = examples.clone().train("adaptive", Regression::logistic(5)).unwrap();
        let descent =
            examples.clone().train("descent", GradientDescent::logistic(5).iterations(4).sample(0.5, 1)).unwrap();
        for (name, model) in [("adaptive-errors", adaptive), ("descent-errors", descent)] {
            sink(name, examples.clone().with_model(&model, |m, x| (m.predict(&x.features).unwrap() - x.label).abs()));
        }
        let values = examples.map(|x| (x.label == 1.0, x.features[0]));
        let groups = values.train("groups", SignificanceTest::new().window_batches(3)).unwrap();
        sink("p-values", groups.changes().map(|groups| groups.welch().map_or(1.0, |result| result.p_value)));
    });
    let output = test.run().unwrap();
    for name in ["adaptive-errors", "descent-errors"] {
        let mean =
            output[name].iter().map(|line| line.parse::<f64>().unwrap()).sum::<f64>() / output[name].len() as f64;
        assert!(mean < 0.48, "{name}: nothing was learned");
    }
}

fn flats() -> Vec<Labeled<[f64; 1]>> {
    let areas = (0..12_000).map(|n| f64::from(30 + n * 37 % 100));
    areas.map(|area| Labeled { features: [area], label: 200.0 + 12.0 * area }).collect()
}

#[test]
fn a_regression_skips_an_outlier_unless_it_is_told_to_keep_it() {
    let mut flats = flats();
    flats[1500].features = [1e12];
    let rent = |learner: Regression| trained(&learner, flats.chunks(300)).predict(&[50.0]).map(f64::round);
    assert_eq!(rent(Regression::linear(1)), Some(800.0));
    assert_ne!(rent(Regression::linear(1).keep_outliers()), Some(800.0));
}

#[test]
fn a_regression_recovers_from_outliers_that_came_too_early_to_be_skipped() {
    for (places, area, label) in [(&[0][..], 1e12, 800.0), (&[0], 50.0, -1e15), (&[3, 7, 105], 1e9, 1e9)] {
        let mut flats = flats();
        places.iter().for_each(|place| flats[*place] = Labeled { features: [area], label });
        let rents = trained(&Regression::linear(1), flats.chunks(300));
        assert_eq!(rents.predict(&[50.0]).map(f64::round), Some(800.0), "{places:?}");
    }
}

#[test]
fn a_batch_of_similar_records_does_not_make_a_regression_begin_again() {
    let mut flats = flats();
    let areas = (0..300).map(|n| 100.0 + f64::from(n) * 1e-6);
    flats.extend(areas.cycle().take(600).map(|area| Labeled { features: [area], label: 200.0 + 12.0 * area }));
    let [plain, skipping] = [Regression::linear(1).keep_outliers(), Regression::linear(1)];
    assert_eq!(trained(&skipping, flats.chunks(300)).weights(), trained(&plain, flats.chunks(300)).weights());
}
