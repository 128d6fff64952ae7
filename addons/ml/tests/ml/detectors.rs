//! Detectors of anomalies and drift in pipelines: order, refusals, timeouts, kills, clusters and speed.

use std::sync::Arc;
use std::time::Instant;

use millpond::cluster_storage::{ClusterStorage, MemoryTasks};
use millpond::files::MemoryFiles;
use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_ml::anomaly::{HalfSpaceTrees, Histograms, Loda, Masses};
use millpond_ml::drift::{Adwin, AdwinWindow, CumulativeSums, Drift, PageHinkley};
use millpond_ml::{Detect, DetectByKey, Detector, Random};
use millpond_testkit::{Collection, KillTest, TestPond, batches};

/// All built-in detectors as one, because each type of state compiles a whole operator.
struct All(HalfSpaceTrees, Loda, Adwin, PageHinkley);

type States = (Masses, Histograms, AdwinWindow, CumulativeSums);

fn all() -> All {
    let trees = HalfSpaceTrees::new([0.0..=2.0]).height(4).window(20);
    All(trees, Loda::new(1).projections(5), Adwin::new().clock(4), PageHinkley::new().threshold(5.0))
}

impl Detector for All {
    type Input = f64;
    type State = States;
    type Output = (f64, f64, Option<Drift>, Option<Drift>);

    fn describe(&self) -> millpond::Result<String> {
        Ok([self.0.describe()?, self.1.describe()?, self.2.describe()?, self.3.describe()?].join("; "))
    }

    fn update(&self, state: &mut States, x: &f64) -> Option<Self::Output> {
        let scores = (self.0.update(&mut state.0, &[*x]), self.1.update(&mut state.1, &[*x]));
        let drifts = (self.2.update(&mut state.2, x), self.3.update(&mut state.3, x));
        Some((scores.0?, scores.1?, drifts.0?, drifts.1?))
    }
}

/// The mean changes after every 300 numbers, and every hundredth value is NaN.
fn value(number: &u64) -> f64 {
    if number % 100 == 99 { f64::NAN } else { (number / 300 % 2) as f64 + Random::new(*number).unit() }
}

fn by_key(numbers: DStream<'_, u64>) -> DStream<'_, String> {
    let detection = numbers.map(|n| (n % 2, n)).detect_by_key("by-key", all(), value).timeout(seconds(3)).served();
    detection.results().map(|(_, number, output)| format!("{number:06} {output:?}"))
}

fn global(numbers: DStream<'_, u64>, detector: All) -> DStream<'_, String> {
    numbers.detect("global", detector, value).results().map(|(number, output)| format!("{number:06} {output:?}"))
}

/// Returns the lines of a plain loop with a state for each remainder.
fn looped(numbers: impl Iterator<Item = u64>, keys: u64) -> Vec<String> {
    let (all, mut states) = (all(), vec![States::default(); keys as usize]);
    let line = |n| Some(format!("{n:06} {:?}", all.update(&mut states[(n % keys) as usize], &value(&n))?));
    numbers.filter_map(line).collect()
}

fn pond(queue: &Queue<u64>, pipeline: impl Fn(DStream<'_, u64>) -> DStream<'_, String> + 'static) -> TestPond {
    let queue = queue.clone();
    let pipeline = move |graph: &Graph<'_>| {
        let numbers = graph.source("numbers", QueueSource::one_at_a_time(&queue).replayable());
        pipeline(numbers).sink("out", Collection::new().sink());
        Ok(())
    };
    TestPond::with(pipeline, |builder| builder.threads(1))
}

#[test]
fn each_key_has_a_detector_of_its_own_until_it_times_out() {
    let input = [0..250, 250..700, 0..0, 0..0, 0..0, 0..0, 0..0, 700..800];
    let mut lines = batches(input).crash_after_each_batch().run(by_key).into_vec().concat();
    lines.sort();
    assert_eq!(lines, [looped(0..700, 2), looped(700..800, 2)].concat());
}

#[test]
fn kills_change_no_bit_of_anomalies_and_drift() {
    let test = KillTest::new("detectors::kills_change_no_bit_of_anomalies_and_drift", |numbers, out| {
        by_key(numbers.clone()).sink("by-key-out", FileSink::text(out.join("by-key")));
        global(numbers, all()).sink("global-out", FileSink::text(out.join("global")));
    });
    let output = test.batch_records(400).run().unwrap();
    let lines = &output["global"];
    assert_eq!(*lines, looped(0..2 * lines.len() as u64, 1)[..lines.len()]);
    assert_eq!(output["by-key"].len(), lines.len());
    for alarm in ["Some(Up),", "Some(Up))", "Some(Down),", "Some(Down))"] {
        assert!(lines.iter().any(|line| line.contains(alarm)), "{alarm}");
    }
}

#[test]
fn refused_records_are_counted_and_leave_the_detectors_unchanged() {
    let queue = Queue::new();
    queue.push(vec![1, 99, 3, 199]);
    let mut pond = pond(&queue, by_key);
    // Served state follows a commit with a delay, but not a start.
    pond.tick().stop_gracefully().unwrap();
    pond.start().unwrap();
    let running = pond.running().unwrap();
    let before = running.state::<u64, States>("by-key").unwrap().get(&1).unwrap().unwrap();
    assert_eq!(before.2.mean(), Some((value(&1) + value(&3)) / 2.0));
    assert_eq!(running.accumulators()["by-key.refused"], 2);
    let (all, mut state) = (all(), before.clone());
    assert!([f64::NAN, f64::NEG_INFINITY, f64::MAX].iter().all(|x| all.update(&mut state, x).is_none()));
    assert_eq!([all.0.update(&mut state.0, &[]), all.1.update(&mut state.1, &[1.0, 2.0])], [None; 2]);
    assert_eq!(state, before);
}

#[test]
fn another_seed_changes_the_fingerprint_and_resets_the_state() {
    let (old, mut state, mut fresh) = (all(), States::default(), States::default());
    assert!((0..50).all(|number| old.update(&mut state, &value(&number)).is_some()));
    let new = All(old.0.clone().seed(1), old.1.clone().seed(1), old.2, old.3);
    assert_ne!(old.0.describe().unwrap(), new.0.describe().unwrap());
    assert_ne!(old.1.describe().unwrap(), new.1.describe().unwrap());
    new.update(&mut state, &0.5);
    new.update(&mut fresh, &0.5);
    assert_eq!((state.0, state.1), (fresh.0, fresh.1));
}

#[test]
fn parameters_of_detectors_are_checked() {
    let trees = || all().0;
    let ranges = [vec![], vec![1.0..=1.0], vec![0.0..=f64::INFINITY]].map(HalfSpaceTrees::new);
    let sizes = [trees().height(99), trees().trees(usize::MAX), trees().window(0), trees().splits(vec![(1, 0.5); 150])];
    for wrong in ranges.iter().chain(&sizes) {
        assert!(wrong.describe().is_err() && wrong.update(&mut Masses::default(), &[0.5]).is_none(), "{wrong:?}");
    }
    for wrong in [Loda::new(0), Loda::new(1).bins(0), Loda::new(1).weights(vec![vec![(1, 1.0)]])] {
        assert!(wrong.describe().is_err(), "{wrong:?}");
    }
    assert!(Adwin::new().clock(0).describe().is_err() && PageHinkley::new().alpha(f64::NAN).describe().is_err());
    let (largest, mut state) = (trees().trees(1).height(15).window(65_536), Masses::default());
    assert!((0..65_537).all(|_| largest.update(&mut state, &[0.5]) == Some(0.0)));
}

#[test]
fn open_shows_what_a_detector_lacks() {
    let error = |pipeline: fn(DStream<'_, u64>) -> DStream<'_, String>| {
        let place = tempfile::tempdir().unwrap();
        let storage = ClusterStorage { count: 3, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) };
        let builder = StreamingContext::builder("test").directory(place.path()).batch_interval(seconds(1));
        let opened = builder.cluster(storage).open(move |graph| {
            let numbers = graph.source("numbers", QueueSource::one_at_a_time(&Queue::new()).replayable());
            pipeline(numbers).sink("out", Collection::new().sink());
            Ok(())
        });
        opened.err().map(|error| error.to_string()).unwrap_or_default()
    };
    assert!(error(by_key).contains(".shuffle(\"by-key\")"));
    assert!(error(|numbers| global(numbers, all())).contains(".gather(\"all\")"));
    let wrong = error(|numbers| global(numbers.gather("all"), All { 2: Adwin::new().delta(2.0), ..all() }));
    assert!(wrong.contains("`global`: ADWIN with delta 2") && !wrong.contains("Add "), "{wrong}");
}

/// Runs the trees on all features, or else ADWIN on the first.
struct Measured(Option<HalfSpaceTrees>);

impl Detector for Measured {
    type Input = [f64; 9];
    type State = States;
    type Output = bool;

    fn describe(&self) -> millpond::Result<String> {
        Ok(String::new())
    }

    fn update(&self, state: &mut States, record: &[f64; 9]) -> Option<bool> {
        match &self.0 {
            Some(trees) => Some(trees.update(&mut state.0, record)? > 0.9),
            None => Some(Adwin::new().update(&mut state.2, &record[0])?.is_some()),
        }
    }
}

/// `reference/speed_detectors.py` alternates this with River.
#[test]
#[ignore = "a measurement: make bench-ml"]
fn speed_detectors() {
    let records = Arc::new(crate::river_reference::shuttle().0);
    for (name, trees) in [("half_space_trees", Some(crate::river_reference::trees())), ("adwin", None)] {
        for keys in [1, 100] {
            let (queue, records, trees) = (Queue::new(), records.clone(), trees.clone());
            (0..10).for_each(|_| queue.push((0..records.len() as u64).cycle().take(200_000).collect()));
            let mut pond = pond(&queue, move |numbers| {
                let (records, detector) = (records.clone(), Measured(trees.clone()));
                let results = numbers
                    .map(move |n| (n % keys, records[n as usize]))
                    .detect_by_key(name, detector, |x| *x)
                    .results();
                results.filter(|result| result.2).count().map(|alarms| alarms.to_string())
            });
            let began = Instant::now();
            for _ in 0..10 {
                pond.tick();
            }
            println!("{name}, {keys} keys: {:.0} records/s", 2e6 / began.elapsed().as_secs_f64());
        }
    }
}
