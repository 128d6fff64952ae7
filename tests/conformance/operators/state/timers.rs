//! Timers of `map_with_state`, compared with a model: in order, each once, over crashes and pauses.

use std::collections::{BTreeMap, BTreeSet};

use millpond::{State, StreamingContext, seconds};
use proptest::collection::vec;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use crate::support::*;

/// What a record does to its key. Times are in seconds after the batch.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Step {
    Set(i64),
    Cancel(i64),
    Remove,
}

type Record = (String, Step);

/// The key, the time of the timer and that of its batch, in ms.
type Fired = (String, u64, u64);

fn after(time_ms: u64, seconds: i64) -> u64 {
    time_ms.saturating_add_signed(seconds * 1000)
}

/// A timer at a time with this remainder sets another one.
fn next_of(at_ms: u64) -> Option<u64> {
    match at_ms / 1000 % 5 {
        0 => Some(at_ms + 3000),
        1 => Some(at_ms),
        2 => Some(at_ms + 500),
        _ => None,
    }
}

fn on_step(time_ms: u64, key: &str, step: Option<Step>, state: &mut State<'_, u64>) -> Option<Fired> {
    match step {
        Some(Step::Set(seconds)) => {
            state.update(state.get().copied().unwrap_or(0) + 1);
            state.set_timer(after(time_ms, seconds));
        }
        Some(Step::Cancel(seconds)) => state.cancel_timer(after(time_ms, seconds)),
        Some(Step::Remove) => state.remove(),
        None => {
            let at_ms = state.timer_ms()?;
            assert!(state.exists(), "timers go with their state");
            if let Some(next_ms) = next_of(at_ms) {
                state.set_timer(next_ms);
            }
            return Some((key.to_owned(), at_ms, time_ms));
        }
    }
    None
}

/// The timers that fire in each batch, in order.
#[derive(Default)]
struct Model {
    timers: BTreeSet<(u64, String)>,
    with_state: BTreeSet<String>,
    /// Set by a timer's own call for its time or earlier.
    left: BTreeSet<(u64, String)>,
}

impl Model {
    fn batch(&mut self, time_ms: u64, records: &[Record]) -> Vec<Fired> {
        let mut fired = Vec::new();
        self.timers.append(&mut self.left);
        for (key, step) in records {
            match step {
                Step::Set(seconds) => {
                    self.with_state.insert(key.clone());
                    let timer = (after(time_ms, *seconds), key.clone());
                    if !self.left.contains(&timer) {
                        self.timers.insert(timer);
                    }
                }
                Step::Cancel(seconds) => {
                    let timer = (after(time_ms, *seconds), key.clone());
                    self.timers.remove(&timer);
                    self.left.remove(&timer);
                }
                Step::Remove => {
                    self.with_state.remove(key);
                    self.timers.retain(|(_, of)| of != key);
                    self.left.retain(|(_, of)| of != key);
                }
            }
        }
        self.fire(time_ms, &mut fired);
        fired
    }

    fn fire(&mut self, time_ms: u64, fired: &mut Vec<Fired>) {
        while let Some((at_ms, key)) = self.timers.pop_first() {
            if at_ms > time_ms {
                self.timers.insert((at_ms, key));
                return;
            }
            if let Some(next_ms) = next_of(at_ms) {
                let next = (next_ms, key.clone());
                if next_ms > at_ms {
                    self.timers.insert(next)
                } else {
                    self.left.insert(next)
                };
            }
            fired.push((key, at_ms, time_ms));
        }
    }
}

/// Runs batches, dying after every `crash_every`. Returns what each batch has put out.
fn run(batches: &[Vec<Record>], crash_every: usize, has_timeout: bool) -> Vec<Vec<Fired>> {
    let bench = Bench::new();
    let queue = queue_of(batches.to_vec());
    bench.tick_with_crashes(batches.len() as u64, crash_every as u64, || {
        bench.builder().checkpoint_interval(seconds(3)).open(|graph| {
            let steps = graph.source("in", source(&queue));
            let fired = steps
                .map_with_state("timers", |time, key: &String, step, state| on_step(time.as_ms(), key, step, state));
            if has_timeout { fired.timeout(seconds(3600)) } else { fired.timers() }
                .sink("out", bench.collection.sink());
            Ok(())
        })
    });
    bench.outputs("out", batches.len() as u64)
}

fn by_key(fired: &[Fired]) -> BTreeMap<&str, Vec<(u64, u64)>> {
    let mut of_keys = BTreeMap::<_, Vec<_>>::new();
    fired.iter().for_each(|(key, at_ms, time_ms)| of_keys.entry(key.as_str()).or_default().push((*at_ms, *time_ms)));
    of_keys
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (-2..12_i64).prop_map(Step::Set),
        2 => (-1..8_i64).prop_map(Step::Cancel),
        1 => Just(Step::Remove),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..millpond_test_support::cases(14) })]

    #[test]
    fn timers_fire_like_those_of_a_model_whatever_is_set_cancelled_and_killed(
        batches in vec(vec(((0..9_u8).prop_map(|key| format!("key {key}")), step()), 0..6), 1..30),
        crash_every in prop_oneof![Just(1), Just(4), Just(usize::MAX)],
        has_timeout: bool,
    ) {
        let mut model = Model::default();
        for (number, (records, output)) in batches.iter().zip(run(&batches, crash_every, has_timeout)).enumerate() {
            let expected = model.batch((number as u64 + 1) * 1000, records);
            prop_assert_eq!(by_key(&output), by_key(&expected), "batch {}", number + 1);
        }
    }
}

#[test]
fn timers_without_state_are_errors() {
    let refused = |with_timers: bool| {
        let bench = Bench::new();
        let queue = queue_of(vec![vec![("a".to_owned(), 1_u64)]]);
        let opened = bench.builder().open(|graph| {
            let stream = graph.source("in", source(&queue)).map_with_state(
                "x",
                |_, _, _: Option<u64>, state: &mut State<'_, u64>| {
                    state.set_timer(5_u64);
                    None::<u64>
                },
            );
            let stream = if with_timers { stream.timers() } else { stream };
            stream.sink("out", bench.collection.sink());
            Ok(())
        });
        let running = opened.and_then(StreamingContext::start).expect("it starts");
        bench.clock.advance(seconds(1));
        running.await_termination().expect_err("the batch fails").to_string()
    };
    assert!(refused(true).contains("Timers belong to the state"), "{}", refused(true));
    assert!(refused(false).contains("Timers belong to the state"), "{}", refused(false));
}

#[test]
fn timers_need_no_modifier_and_outlast_a_timeout_that_comes_and_goes() {
    let (bench, sets) = (Bench::new(), [2, 4, 6, 8].map(|seconds| ("a".to_owned(), seconds)));
    let queue = queue_of(vec![sets.to_vec()]);
    for (ticks, has_timeout) in [(3, false), (2, true), (2, false), (3, false)] {
        let running = bench.start(|graph| {
            let fired =
                graph.source("in", source(&queue)).map_with_state("s", |time, _, after, state: &mut State<'_, ()>| {
                    state.update(());
                    after.into_iter().for_each(|after| state.set_timer(time + seconds(after)));
                    state.timer_ms()
                });
            if has_timeout { fired.timeout(seconds(3600)) } else { fired }.sink("out", bench.collection.sink());
            Ok(())
        });
        (0..ticks).for_each(|_| bench.tick(&running));
        running.stop().expect("it stops");
    }
    let expected = (1..=10).map(|second| Vec::from_iter([3, 5, 7, 9].contains(&second).then_some(second * 1000)));
    assert_eq!(bench.outputs::<u64>("out", 10), Vec::from_iter(expected));
}
