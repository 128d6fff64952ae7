//! Models as state, with a learner of the test's own. Its flaws are the negative controls of the suite and of the kill test.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_ml::prelude::*;
use millpond_ml::{Learner, Next, Pass, Random, conformance};
use millpond_testkit::{KillTest, TestPond};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Total {
    pub(crate) sum: f64,
    #[serde(skip)]
    batches: f64,
}

/// Adds up all values. All variants after the second are flawed.
pub(crate) enum Sum {
    Plain,
    Noisy { seed: u64 },
    FailsAtCall(AtomicU64),
    UnsavedField,
    SharedAccumulator(Mutex<f64>),
    OwnGenerator(Mutex<Random>),
    HashOrder,
    AcceptsAll,
}

impl Learner<f64> for Sum {
    type Model = Total;
    type Partial = (f64, Random);

    fn describe(&self) -> String {
        if let Sum::Noisy { seed } = self { format!("sum, seed {seed}") } else { "sum".into() }
    }

    fn initial(&self) -> millpond::Result<Total> {
        Ok(Total::default())
    }

    fn accepts(&self, _: &Total, value: &f64) -> bool {
        value.is_finite() || matches!(self, Sum::AcceptsAll)
    }

    fn begin(&self, _: &Total, random: Random) -> Self::Partial {
        (0.0, if let Sum::Noisy { seed } = self { random.fork(*seed) } else { random })
    }

    fn add(&self, _: &Total, (sum, random): &mut Self::Partial, value: &f64) {
        *sum += value;
        match self {
            Sum::Noisy { .. } => *sum += random.normal(),
            Sum::FailsAtCall(calls) => assert_ne!(calls.fetch_sub(1, Ordering::Relaxed), 1, "on purpose"),
            Sum::SharedAccumulator(shared) => *shared.lock().unwrap() += value,
            _ => {}
        }
    }

    fn merge(&self, first: &mut Self::Partial, second: Self::Partial) {
        first.0 += second.0;
    }

    fn apply(&self, total: &mut Total, (sum, _): Self::Partial, _: Pass) -> Next {
        total.batches += 1.0;
        total.sum += match self {
            Sum::UnsavedField => sum / total.batches,
            Sum::SharedAccumulator(shared) => std::mem::take(&mut *shared.lock().unwrap()),
            Sum::OwnGenerator(random) => sum + random.lock().unwrap().unit(),
            Sum::HashOrder => HashMap::from([(1, 1e20), (2, sum), (3, -1e20), (4, 1.0)]).values().sum(),
            _ => sum,
        };
        Next::Done
    }

    fn is_finite(&self, total: &Total) -> bool {
        total.sum.is_finite()
    }
}

/// Trains `total` on four partitions. The sink `seen` gets the sum that each record sees.
fn pond(threads: usize, learner: impl Fn() -> Sum + 'static) -> (Queue<f64>, TestPond) {
    let queue = Queue::new();
    let (input, learner): (_, Box<dyn Fn() -> Sum>) = (queue.clone(), Box::new(learner));
    (queue, TestPond::with(move |graph| pipeline(graph, &input, learner()), move |builder| builder.threads(threads)))
}

fn pipeline(graph: &Graph<'_>, input: &Queue<f64>, learner: Sum) -> millpond::Result<()> {
    let values = graph.source("values", QueueSource::one_at_a_time(input).partitions(4).replayable());
    let total = values.clone().train("total", learner)?;
    seen(values, &total).sink("seen", FileSink::json("unused"));
    Ok(())
}

pub(crate) fn seen<'g>(values: DStream<'g, f64>, total: &millpond_ml::Model<'g, Total>) -> DStream<'g, f64> {
    values.with_model(total, |total, _| total.sum)
}

pub(crate) fn live(pond: &TestPond) -> f64 {
    pond.running().unwrap().state::<(), Total>("total").unwrap().get(&()).unwrap().unwrap().sum
}

fn violation(new: fn() -> Sum) -> String {
    let values: Vec<f64> = (0..100).map(|n| f64::from(n) / 7.0).collect();
    conformance::learner(new, &values, &[f64::NAN]).err().map(|error| error.to_string()).unwrap_or_default()
}

#[test]
fn records_see_the_model_of_the_previous_batch_and_a_crash_trains_nothing_twice() {
    let (queue, mut pond) = pond(2, || Sum::Plain);
    for batch in [vec![1.0, 2.0], vec![10.0, 20.0], vec![], vec![100.0]] {
        queue.push(batch);
        pond.crash().tick();
    }
    assert_eq!(pond.output("seen"), [0.0, 0.0, 3.0, 3.0, 33.0]);
    assert_eq!(live(&pond), 133.0);
}

#[test]
fn a_model_that_learns_from_a_window_is_read_between_its_slides() {
    let queue = Queue::new();
    [1.0, 2.0, 4.0, 8.0, 16.0].into_iter().for_each(|value| queue.push(vec![value]));
    let mut pond = TestPond::new(move |graph| {
        let values = graph.source("values", QueueSource::one_at_a_time(&queue).replayable());
        let total = values.clone().window("pairs", seconds(2), seconds(2)).train("total", Sum::Plain)?;
        seen(values, &total).sink("seen", FileSink::json("unused"));
        Ok(())
    });
    assert_eq!(pond.tick().tick().tick().tick().tick().output("seen"), [0.0, 0.0, 3.0, 3.0, 15.0]);
}

#[test]
fn ml1_the_suite_finds_a_model_that_changes_when_it_is_written() {
    assert!(violation(|| Sum::UnsavedField).starts_with("ML1"));
}

#[test]
fn ml2_threads_chunks_and_retries_do_not_regroup_a_sum() {
    let mut random = Random::new(2);
    let values: Vec<f64> = (0..20_000).map(|_| random.unit() - 0.5).collect();
    let in_groups = |size| values.chunks(size).map(|group| group.iter().sum::<f64>()).sum::<f64>();
    assert!(in_groups(5000) != in_groups(2500) && in_groups(5000) != in_groups(20_000), "the grouping matters");
    for (threads, failing_call) in [(1, u64::MAX), (4, u64::MAX), (3, 8000)] {
        let (queue, mut pond) = pond(threads, move || Sum::FailsAtCall(failing_call.into()));
        queue.push(values.clone());
        assert_eq!(live(pond.tick()), in_groups(5000));
    }
}

#[test]
fn ml2_the_suite_finds_an_accumulator_that_tasks_share() {
    assert!(violation(|| Sum::SharedAccumulator(Mutex::default())).starts_with("ML2"));
}

#[test]
fn ml4_the_suite_accepts_counted_random_numbers_and_finds_a_generator_in_memory() {
    assert_eq!(violation(|| Sum::Noisy { seed: 1 }), "");
    assert!(violation(|| Sum::OwnGenerator(Random::new(1).into())).starts_with("ML4: a new learner"));
}

#[test]
fn ml4_random_numbers_are_the_published_ones_of_splitmix64() {
    let mut random = Random::new(1_234_567);
    assert_eq!([random.next_u64(), random.next_u64()], [6_457_827_717_110_365_317, 3_203_168_211_198_807_973]);
    assert_ne!(random.fork(1).fork(2).next_u64(), random.fork(2).fork(1).next_u64());
}

#[test]
fn ml4_another_seed_continues_from_the_committed_model_after_a_crash() {
    let starts = AtomicU64::new(1);
    let (queue, mut pond) = pond(1, move || Sum::Noisy { seed: starts.fetch_add(1, Ordering::Relaxed) });
    queue.push(vec![1.0]);
    let committed = live(pond.tick());
    pond.crash().start().unwrap();
    assert_eq!(live(&pond), committed);
}

#[test]
fn ml5_the_suite_finds_a_sum_in_the_order_of_a_hash_map() {
    assert!(violation(|| Sum::HashOrder).starts_with("ML4, ML5"));
}

#[test]
fn ml6_a_bad_record_fails_and_an_overflow_stops() {
    for (batch, kind, what) in [
        (vec![1.0, f64::NAN], millpond::ErrorKind::Program, "Filter such records"),
        (vec![f64::MAX, f64::MAX], millpond::ErrorKind::Configuration, "infinite or NaN"),
    ] {
        let (queue, mut pond) = pond(2, || Sum::Plain);
        queue.push(batch);
        let error = pond.try_tick().unwrap_err();
        assert!(error.kind() == kind && error.to_string().contains(what), "{error}");
    }
    assert!(violation(|| Sum::AcceptsAll).starts_with("ML6"));
}

/// With `is_read`, the output depends on the model.
fn kill_test(test: &str, learner: fn() -> Sum, is_read: bool) -> KillTest {
    KillTest::new(test, move |numbers, out| {
        let values = numbers.map(|n| n as f64 / 7.0);
        let total = values.clone().train("total", learner()).unwrap();
        if is_read { seen(values, &total) } else { values }.sink("seen", FileSink::json(out.join("seen")));
    })
}

#[test]
fn a_killed_model_equals_a_rerun_of_its_plans() {
    let test = kill_test("models::a_killed_model_equals_a_rerun_of_its_plans", || Sum::Noisy { seed: 1 }, true);
    let seen = &test.run().unwrap()["seen"];
    assert_ne!(seen.first(), seen.last());
}

#[test]
fn ml4_the_kill_test_finds_a_generator_in_memory() {
    let flawed = || Sum::OwnGenerator(Random::new(std::process::id().into()).into());
    let error = kill_test("models::ml4_the_kill_test_finds_a_generator_in_memory", flawed, false).run().unwrap_err();
    assert!(error.to_string().starts_with("the state of `total` differs"), "{error}");
}
