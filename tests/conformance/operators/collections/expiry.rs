//! Many keys that are due together, many timers of one key, and batches in which nothing is due.

use std::sync::atomic::{AtomicBool, Ordering};

use millpond::prelude::*;

use super::{PLENTY, TINY, random};
use crate::support::*;

type Pairs<'g> = DStream<'g, (u64, u64)>;

/// Sums the values of a key. Puts out the sum at a timeout, and its time at a timer, which each value sets.
fn due(pairs: Pairs<'_>, has_timers: bool) -> Pairs<'_> {
    let results = pairs.map_with_state(
        if has_timers { "timers" } else { "timeouts" },
        move |_, key, value, state: &mut State<'_, u64>| {
            match (value, state.timer_ms()) {
                (None, None) => return Some((*key, *state.get()?)),
                (None, Some(at_ms)) => {
                    *state.get_mut()? -= at_ms;
                    if state.get() == Some(&0) {
                        state.remove();
                    }
                    return Some((*key, at_ms));
                }
                (Some(value), _) => match state.get_mut() {
                    Some(sum) => *sum += value,
                    None => state.update(value),
                },
            }
            value.filter(|_| has_timers).into_iter().for_each(|at_ms| state.set_timer(at_ms));
            None
        },
    );
    if has_timers { results.timers() } else { results.timeout(seconds(3)) }
}

#[test]
fn keys_that_do_not_fit_into_memory_are_due_together_once_although_their_task_fails() {
    let keys = Vec::from_iter((0..5000).map(|key| (key, 5000)));
    for has_timers in [false, true] {
        let (bench, queue) =
            (Bench::new(), queue_of(vec![keys.clone(), vec![], vec![], vec![], vec![], vec![(7, 9000)]]));
        bench.tick_with_crashes(10, 6, || {
            bench.builder().partitions(1).memory(TINY).open(|graph| {
                let has_failed = AtomicBool::new(false);
                let once = move |pair| if has_failed.swap(true, Ordering::Relaxed) { Ok(pair) } else { Err("once") };
                due(graph.source("in", source(&queue)), has_timers).try_map(once).sink("out", bench.collection.sink());
                Ok(())
            })
        });
        assert!(sorted(bench.outputs::<(u64, u64)>("out", 10)).concat() == [&keys[..], &[(7, 9000)]].concat());
        let state = millpond::inspect::read_state(&bench.directory.path().join("pond")).unwrap();
        assert!(state.operators()[0].keys <= 1, "{:?}", state.operators());
    }
}

#[test]
fn thousands_of_timers_of_a_key_fire_in_order() {
    let timers = Vec::from_iter((0..3000).map(|n| (1, 2001 + n * 7 % 3000)));
    let fired = run_ordered(timers.chunks(1500).map(Vec::from).collect(), 5, |pairs| due(pairs, true));
    assert!(fired.concat() == Vec::from_iter((2001..=5000).map(|at_ms| (1, at_ms))) && fired[3].len() == 1000);
}

#[test]
fn missed_batches_have_the_output_of_punctual_ones() {
    let seed = millpond_test_support::seed();
    let pair = |n: u64| (random((seed, n)) % 9, 4000 + random((n, seed)) % 40_000);
    let output = |step: u64| {
        let (bench, queue) =
            (Bench::new(), queue_of((0..3).map(|batch| (batch * 4..batch * 4 + 4).map(pair).collect()).collect()));
        let context = bench.builder().partitions(5).memory(PLENTY).open(|graph| {
            let (pairs, length) = (graph.source("in", source(&queue)), seconds(20));
            let results = [
                due(pairs.clone(), true),
                due(pairs.clone(), false).window("all", length, seconds(2)),
                // This function shows the order of its calls, which depends on the times of turns.
                pairs.clone().reduce_by_key_and_window("mixed", |a, b| random((a, b)), length, seconds(1)),
                pairs.reduce_by_key_and_window_incremental("sums", |a, b| a + b, |a, b| a - b, length, seconds(4)),
            ];
            (0..)
                .zip(results)
                .for_each(|(number, results)| results.sink(&format!("out-{number}"), bench.collection.sink()));
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        for second in (step..=48).step_by(step as usize) {
            bench.clock.advance(seconds(step));
            running.await_committed(BatchTime::from_ms(second * 1000), LIMIT).unwrap();
        }
        running.stop().unwrap();
        [0, 1, 2, 3].map(|number| bench.outputs::<(u64, u64)>(&format!("out-{number}"), 48).concat())
    };
    let punctual = output(1);
    assert!(punctual.iter().all(|results| !results.is_empty()));
    assert_eq!(output(24), punctual);
}
