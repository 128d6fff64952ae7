//! Operators over event time whose keys have pages, and windows with several results.

use std::collections::{BTreeMap, BTreeSet};

use millpond::event::{EventStream, Revision, Timing, Watermarks, Window, Windowed};
use millpond::prelude::*;
use serde_json::{Value, json};

use super::{PLENTY, random};
use crate::support::*;

/// Each value is its own time.
type Events<'g> = EventStream<'g, (u8, u64)>;
const END_MS: u64 = 1_000_000;

fn events<'g>(graph: &Graph<'g>, name: &str, queue: &millpond::source::Queue<u64>, bound: u64) -> Events<'g> {
    let marks = Watermarks::bounded_out_of_orderness(seconds(bound)).stand_still().at_most_ahead(Duration::MAX);
    graph
        .source(name, source(queue))
        .event_time(&format!("{name}-time"), |time| *time, marks)
        .filter(|time| *time < END_MS)
        .key_by(|_| 0)
}

/// Returns 1,500 times within 20 s, up to 5 s out of order.
fn times() -> Vec<u64> {
    let seed = millpond_test_support::seed();
    (0..1500).map(|n| 10_000 + n * 10 + random((seed, n)) % 5000).collect()
}

fn results(
    times: &[u64],
    bound: u64,
    operator: &dyn for<'g> Fn(Events<'g>, Events<'g>) -> EventStream<'g, Value>,
) -> Vec<Value> {
    let batches = || queue_of(times.chunks(times.len().div_ceil(5)).map(Vec::from).chain([vec![END_MS]]).collect());
    let (bench, queues) = (Bench::new(), [batches(), batches()]);
    bench.tick_with_crashes(7, 4, || {
        bench.builder().partitions(1).state_backend(millpond::StateBackend::Memory).memory(4 << 20).open(|graph| {
            operator(events(graph, "left", &queues[0], bound), events(graph, "right", &queues[1], bound))
                .sink("out", bench.collection.sink());
            Ok(())
        })
    });
    bench.outputs("out", 7).concat()
}

#[test]
fn a_distinct_count_of_windows_is_renamed_with_one_call() {
    let (bench, queue) = (Bench::new(), queue_of(Vec::new()));
    let run = |builder: millpond::Builder, name: &str, times: Vec<u64>| {
        queue.push(times);
        let context = builder.open(|graph| {
            let counts = events(graph, "times", &queue, 5).tumbling(seconds(10)).count_distinct(name);
            counts.map(|(_, count)| count).sink("out", bench.collection.sink());
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        bench.tick(&running);
        bench.tick(&running);
        running.stop_gracefully().unwrap();
        running.progress().committed.as_ms() / 1000
    };
    run(bench.builder(), "old", vec![10_001, 10_002]);
    let batches = run(bench.builder().renamed("old", "new"), "new", vec![10_002, 10_003, END_MS]);
    let counts: Vec<u64> = bench.outputs("out", batches).concat();
    assert_eq!(counts, [3]);
}

fn ascending(times: &[u64]) -> Vec<u64> {
    sorted(vec![times.to_vec()]).remove(0)
}

#[test]
fn the_records_of_one_key_are_ordered_joined_and_deduplicated() {
    let times = times();
    let ordered = ascending(&times);
    assert_eq!(results(&times, 5, &|left, _| left.in_time_order("s").map(|(_, time)| json!(time))), ordered);
    let echo = |_, _: &u8, time: Option<u64>, state: &mut State<'_, ()>| {
        state.update(());
        time.into_iter().for_each(|time| state.set_timer(time + 3000));
        state.timer_ms().map(|at_ms| json!(at_ms - 3000))
    };
    assert_eq!(
        results(&times, 5, &|left, _| left.map_with_state("s", echo)),
        Vec::from_iter(BTreeSet::from_iter(times.clone()))
    );

    let mut kept = BTreeSet::new();
    let once = Vec::from_iter(
        times.iter().copied().filter(|time| kept.range(time - 4..=time + 4).next().is_none() && kept.insert(*time)),
    );
    assert_eq!(
        results(&times, 5, &|left, _| left
            .drop_duplicates_within("s", |_| 0_u8, milliseconds(4))
            .map(|(_, time)| json!(time))),
        once
    );

    let pairs = results(&times, 5, &|left, right| {
        left.left_join_between("s", right.filter(|(_, time)| time % 3 == 0), milliseconds(5), milliseconds(20))
            .map(|(_, (left, right))| json!(left * END_MS + right.unwrap_or(0)))
    });
    let expected = ordered.iter().flat_map(|left| {
        let near = ordered[ordered.partition_point(|right| right + 5 < *left)..]
            .iter()
            .take_while(|right| **right <= left + 20);
        let partners = Vec::from_iter(near.filter(|right| *right % 3 == 0).map(|right| left * END_MS + right));
        if partners.is_empty() { vec![left * END_MS] } else { partners }
    });
    assert_eq!(
        ascending(&Vec::from_iter(pairs.iter().filter_map(Value::as_u64))),
        ascending(&Vec::from_iter(expected))
    );
}

#[test]
fn all_kinds_of_results_agree_with_the_groups_of_sliding_windows_and_sessions() {
    let times = times();
    let (ordered, mut sliding) = (ascending(&times), BTreeMap::<_, Vec<u64>>::new());
    for (time, start_ms) in ordered
        .iter()
        .flat_map(|time| (0..3).map(move |back| (*time, (time / 20 - back) * 20)))
        .filter(|(time, start_ms)| *time < start_ms + 50)
    {
        sliding.entry(Window { start_ms, end_ms: start_ms + 50 }).or_default().push(time);
    }
    let sessions = ordered
        .chunk_by(|a, b| b - a < 12)
        .map(|all| (Window { start_ms: all[0], end_ms: all[all.len() - 1] + 12 }, all.to_vec()));
    let kinds: [fn(Events<'_>) -> Windowed<'_, u8, u64>; 2] =
        [|all| all.sliding(milliseconds(50), milliseconds(20)), |all| all.session(milliseconds(12))];
    for (windows, groups) in kinds.into_iter().zip([sliding, sessions.collect()]) {
        let check = |mut found: Vec<Value>, of: fn(&[u64]) -> Value| {
            found.sort_by_key(|result| result[0][1]["start_ms"].as_u64());
            assert_eq!(found, Vec::from_iter(groups.iter().map(|(window, all)| json!(((0, window), of(all))))));
        };
        let sum = |all: &[u64]| json!(all.iter().sum::<u64>());
        check(results(&times, 5, &|all, _| windows(all).group("s").map(|one| json!(one))), |all| json!(all));
        check(results(&times, 5, &|all, _| windows(all).reduce("s", |a, b| a + b).map(|one| json!(one))), sum);
        check(results(&times, 5, &|all, _| windows(all).top("s", 2, |n| *n).map(|one| json!(one))), |all| {
            json!(Vec::from_iter(all.iter().rev().take(2)))
        });
        check(results(&times, 5, &|all, _| windows(all).count_distinct("s").map(|one| json!(one))), |all| {
            json!(BTreeSet::from_iter(all).len())
        });
        for is_early in [false, true] {
            let (mut table, mut timings) = (BTreeMap::new(), BTreeSet::new());
            for (window, revision) in revisions(&times, windows, is_early) {
                assert!(revision.replaces.iter().all(|old| table.remove(old).is_some()));
                timings.insert(revision.timing);
                table.insert(window, revision);
            }
            assert!(
                timings.len() == 2 + usize::from(is_early) && table.values().all(|last| last.timing != Timing::Early)
            );
            check(table.iter().map(|(window, last)| json!(((0, window), last.value))).collect(), sum);
        }
    }
}

fn revisions(
    times: &[u64],
    windows: fn(Events<'_>) -> Windowed<'_, u8, u64>,
    is_early: bool,
) -> Vec<(Window, Revision<u64>)> {
    let found = results(times, 1, &|all, _| {
        let revised = windows(all).allowed_lateness(seconds(5));
        let revised = if is_early { revised.early_results() } else { revised };
        revised.reduce("s", |a, b| a + b).map(|((_, window), sum)| json!((window, sum)))
    });
    serde_json::from_value(found.into()).unwrap()
}

#[test]
fn a_window_is_corrected_until_its_lateness_is_over() {
    let found = revisions(&[100, 5000, 200, 9000, 300], |all| all.tumbling(seconds(1)), true);
    let first =
        Vec::from_iter(found.iter().filter(|(window, _)| window.start_ms == 0).map(|(_, sum)| (sum.timing, sum.value)));
    assert_eq!(first, [(Timing::Early, 100), (Timing::OnTime, 100), (Timing::Late, 300)]);
}

#[test]
fn a_migration_of_one_side_of_a_join_reaches_its_pages() {
    let (bench, all) = (Bench::new(), Vec::from_iter(0..300));
    let queues = [queue_of(vec![all.clone()]), queue_of(vec![Vec::from_iter(1000..1300)])];
    for is_new in [false, true] {
        let context = bench.builder().memory(PLENTY).open(|graph| {
            let (left, right) = (events(graph, "left", &queues[0], 5), events(graph, "right", &queues[1], 5));
            let pairs = match is_new {
                false => left
                    .map_values(|n| n as i16)
                    .join_between("s", right, seconds(0), seconds(0))
                    .map(|(_, pair)| json!(pair)),
                true => left
                    .map_values(|n| format!("#{n}"))
                    .join_between("s", right, seconds(0), seconds(0))
                    .schema(2, |n: i16| format!("#{n}"))
                    .map(|(_, pair)| json!(pair)),
            };
            pairs.sink("out", bench.collection.sink());
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        if is_new {
            queues[0].push(vec![1299]);
            queues[1].push(vec![299]);
        }
        running.stop_gracefully().unwrap();
    }
    assert_eq!(bench.outputs::<Value>("out", 9).concat(), [json!(["#1299", 1299]), json!(["#299", 299])]);
}
