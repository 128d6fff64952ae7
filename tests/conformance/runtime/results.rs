//! What is committed is not computed again: the hard cases of results in tests/CASES.md.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use millpond::files::MemoryFiles;
use millpond::orders::Order;
use millpond::source::{PartitionedSource, Queue};
use millpond::stream::Values;
use millpond::{BatchTime, Builder, Running, StateBackend, minutes, seconds};
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_test_support::in_own_process;

use super::decisions::{
    Target, nc6_no_sink_has_an_attempt_of_which_the_second_has_refused_a_row,
    nc11_answers_that_were_given_while_the_only_sink_was_away_hold_after_a_kill,
};
use crate::cluster::event_time::Clicks;
use crate::support::*;
use millpond::extend::OneTask;

/// Draws a key and an amount for each number, and adds the amounts up. The sink `draws` commits first.
struct Lottery {
    bench: Bench,
    queue: Queue<u64>,
    /// Number of calls of the function that draws.
    calls: Arc<AtomicU64>,
}

impl Lottery {
    /// Each batch has 200 numbers.
    fn new(batches: u64) -> Self {
        let queue = queue_of((0..batches).map(|batch| (200 * batch..200 * (batch + 1)).collect()).collect());
        Lottery { bench: Bench::new(), queue, calls: Arc::default() }
    }

    fn builder(&self) -> Builder {
        self.bench.builder().checkpoint_interval(minutes(60))
    }

    /// With `is_migrated`, the state is in the next version, as a negative number.
    fn start(&self, builder: Builder, is_migrated: bool) -> Running {
        let calls = self.calls.clone();
        let random = |below: u64| RandomState::new().hash_one(()) % below;
        let sign = if is_migrated { -1 } else { 1 };
        let add = move |total: i64, amount: u64| total + sign * amount as i64;
        let context = builder.open(|graph| {
            let count = graph.accumulator("count");
            let draws = graph.source("in", source(&self.queue)).map(move |number| {
                calls.fetch_add(1, SeqCst);
                count.add(1);
                (number, random(50), random(1000))
            });
            draws.clone().sink("draws", self.bench.collection.sink());
            let totals = draws.map(|(_, key, amount)| (key, amount)).fold_state("totals", 0, add);
            let totals = if is_migrated { totals.schema(2, |total: i64| -total) } else { totals };
            totals.map_values(i64::abs).sink("totals-out", self.bench.collection.sink());
            Ok(())
        });
        context.expect("it opens").start().expect("it starts")
    }

    /// Lets the commit of a sink fail in the next batch, in a context that does not recover.
    fn die_at(&self, running: Running, sink: &str) {
        self.bench.collection.fail_next_commit(sink);
        self.bench.clock.advance(seconds(1));
        running.await_termination_for(LIMIT).expect_err("it stops");
    }

    /// Checks that both sinks and the accumulator agree with one attempt of each batch.
    fn finish(&self, running: Running, batches: u64) {
        running.await_committed(BatchTime::from_ms(batches * 1000), LIMIT).expect("all batches commit");
        assert_eq!(running.accumulators()["count"], 200 * batches as i64);
        running.stop().expect("it stops");
        let mut draws = self.bench.outputs::<(u64, u64, u64)>("draws", batches).concat();
        draws.sort_unstable();
        assert!(draws.iter().map(|draw| draw.0).eq(0..200 * batches));
        let mut expected = BTreeMap::new();
        draws.iter().for_each(|(_, key, amount)| *expected.entry(*key).or_insert(0) += amount);
        assert_eq!(BTreeMap::from_iter(self.bench.outputs::<(u64, u64)>("totals-out", batches).concat()), expected);
    }
}

#[test]
fn nc2_a_sink_that_lags_gets_the_logged_output_on_another_disk_and_no_function_runs() {
    let (lottery, store) = (Lottery::new(3), MemoryFiles::new());
    let on = |disk: &str| {
        let builder = lottery.builder().directory(lottery.bench.directory.path().join(disk));
        lottery.start(builder.store(store.clone()).recovery_attempts(0), false)
    };
    let running = on("first");
    lottery.bench.tick(&running);
    lottery.die_at(running, "totals-out");
    let running = on("second");
    lottery.bench.tick(&running);
    lottery.finish(running, 3);
    assert_eq!(lottery.calls.load(SeqCst), 600);
}

#[test]
fn nc2_a_cluster_that_loses_its_machine_between_two_sinks_runs_no_function_again() {
    let (bench, input, calls) = (Bench::new(), Clicks::of(["in".to_owned()]), Arc::new(AtomicU64::new(0)));
    let storage = ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new());
    let on = |disk: &str| {
        let (input, calls) = (input.clone(), calls.clone());
        let builder = bench.builder().directory(bench.directory.path().join(disk)).recovery_attempts(0);
        let context = builder.one_task(storage.of_task("conformance", 0)).open(|graph| {
            let pairs = graph.source("in", PartitionedSource::new("in", move || Ok(input.clone())).json());
            let draws = pairs.map(move |(key, _): (u64, u64)| {
                calls.fetch_add(1, SeqCst);
                (key, RandomState::new().hash_one(()) % 1000)
            });
            draws.clone().sink("draws", bench.collection.sink());
            draws
                .fold_state("totals", 0, |sum, amount| sum + amount)
                .sink("totals-out", Arc::<Target>::default().sink(&bench));
            Ok(())
        });
        context.unwrap().start().unwrap()
    };
    let values = |sink| {
        let records = bench.collection.committed(sink).into_iter().flat_map(|batch| batch.records);
        Vec::from_iter(records.map(|record| serde_json::from_slice::<(u64, u64)>(&record.value.unwrap()).unwrap().1))
    };
    let first = on("first");
    input.add("in", (1, 0));
    bench.collection.fail_next_commit("totals-out");
    until("the failure", || {
        bench.clock.advance(seconds(1));
        first.await_committed(first.progress().planned, LIMIT).is_err()
            || first.await_termination_for(Duration::ZERO).is_err()
    });
    first.await_termination_for(LIMIT).unwrap_err();
    assert_eq!((values("draws").len(), values("totals-out").len()), (1, 0));
    let second = on("second");
    input.add("in", (1, 0));
    until("both totals", || {
        bench.tick(&second);
        values("totals-out").len() == 2
    });
    let draws = values("draws");
    assert_eq!((values("totals-out"), calls.load(SeqCst)), (vec![draws[0], draws[0] + draws[1]], 2));
}

#[test]
fn nc3_a_sealed_result_that_no_sink_has_committed_is_void() {
    let lottery = Lottery::new(3);
    let running = lottery.start(lottery.builder().recovery_attempts(0), false);
    lottery.bench.tick(&running);
    lottery.die_at(running, "draws");
    // The log then has two results of the second batch.
    let running = lottery.start(lottery.builder(), false);
    running.await_committed(BatchTime::from_ms(2000), LIMIT).unwrap();
    running.stop().unwrap();
    let running = lottery.start(lottery.builder(), false);
    lottery.bench.tick(&running);
    lottery.finish(running, 3);
    assert_eq!(lottery.calls.load(SeqCst), 800);
}

#[test]
fn nc4_a_recovery_inside_the_process_keeps_what_the_first_sink_has_committed() {
    for (failing, calls) in [("draws", 800), ("totals-out", 600)] {
        let lottery = Lottery::new(3);
        let running = lottery.start(lottery.builder(), false);
        lottery.bench.tick(&running);
        lottery.bench.collection.fail_next_commit(failing);
        (0..2).for_each(|_| lottery.bench.tick(&running));
        lottery.finish(running, 3);
        assert_eq!(lottery.calls.load(SeqCst), calls, "{failing}");
    }
}

#[test]
fn nc5_each_record_counts_once_if_a_task_fails_behind_random_keys() {
    let (bench, fails) = (Bench::new(), AtomicBool::new(true));
    let running = bench.start(|graph| {
        let numbers = graph.source("in", source(&queue_of(vec![(0..200).collect::<Vec<u64>>()])));
        let keyed = numbers.map(|number| (RandomState::new().hash_one(()) % 50, number));
        let lists = keyed.fold_state("lists", Vec::new(), move |mut list, number| {
            assert!(!fails.swap(false, SeqCst), "the test makes this call fail");
            list.push(number);
            list
        });
        lists.flat_map(|(_, list)| list).sink("out", bench.collection.sink());
        Ok(())
    });
    bench.tick(&running);
    assert_eq!(sorted(bench.outputs::<u64>("out", 1)), [Vec::from_iter(0..200)]);
}

#[test]
fn nc7_each_value_is_migrated_once_after_a_kill_one_commit_and_a_lost_disk() {
    let (lottery, store) = (Lottery::new(4), MemoryFiles::new());
    let on = |disk: &str, is_migrated| {
        let builder = lottery.builder().directory(lottery.bench.directory.path().join(disk));
        let running = lottery.start(builder.store(store.clone()), is_migrated);
        lottery.bench.tick(&running);
        running
    };
    for (disk, is_migrated) in [("first", false), ("first", true), ("second", true)] {
        on(disk, is_migrated).stop().unwrap();
    }
    lottery.finish(on("third", true), 4);
    assert_eq!(lottery.calls.load(SeqCst), 800);
}

#[test]
fn nc8_an_older_checkpoint_needs_more_results_but_no_function() {
    let lottery = Lottery::new(6);
    let running = lottery.start(lottery.builder().checkpoint_interval(seconds(2)), false);
    for batch in 1..=5 {
        lottery.bench.tick(&running);
        running.await_checkpoint(BatchTime::from_ms(batch / 2 * 2000), LIMIT).unwrap();
    }
    running.stop().unwrap();
    let listed = std::fs::read_dir(lottery.bench.directory.path().join("pond/checkpoints/manifests")).unwrap();
    std::fs::write(listed.map(|entry| entry.unwrap().path()).max().unwrap(), "damaged").unwrap();
    let running = lottery.start(lottery.builder(), false);
    lottery.bench.tick(&running);
    lottery.finish(running, 6);
    assert_eq!(lottery.calls.load(SeqCst), 1200);
}

#[test]
fn nc9_rows_that_a_task_changes_or_removes_outside_of_memory_are_in_the_result() {
    const KEYS: u64 = 20_000;
    const BYTES: usize = 800;
    let (bench, queue) = (Bench::new(), queue_of(vec![Vec::from_iter(0..KEYS), vec![], vec![], vec![]]));
    let start = || {
        let builder = bench.builder().state_backend(StateBackend::RocksDb).memory(8 << 20).partitions(2);
        let context = builder.checkpoint_interval(minutes(60)).recovery_attempts(0).open(|graph| {
            // Each batch visits all keys, adds a random byte to each, and removes some.
            let grow = |_: Values<'_, ()>, bytes: Option<Vec<u8>>| {
                let mut bytes = bytes.unwrap_or_else(|| vec![0; BYTES]);
                bytes.push(RandomState::new().hash_one(()) as u8);
                Some(bytes).filter(|bytes| bytes[bytes.len() - 1] > 20)
            };
            let states = graph.source("in", source(&queue)).map(|key| (key, ())).update_state_by_key("bytes", grow);
            let added = states.map_values(|bytes| bytes[BYTES..].to_vec());
            added.clone().sink("out", bench.collection.sink());
            added.map(|(key, _)| key).sink("second", bench.collection.sink());
            Ok(())
        });
        context.unwrap().start().unwrap()
    };
    // A batch this large gets a checkpoint as soon as all sinks have it, which would make its result needless.
    for _ in 0..4 {
        let running = start();
        bench.collection.fail_next_commit("second");
        bench.clock.advance(seconds(1));
        running.await_termination_for(LIMIT).expect_err("it stops");
    }
    let states = Vec::from_iter(bench.outputs::<(u64, Vec<u8>)>("out", 4).into_iter().map(BTreeMap::from_iter));
    for pair in states.windows(2) {
        assert!(pair[1].len() > pair[0].len() * 8 / 10);
        assert!(
            pair[1].iter().all(|(key, bytes)| pair[0].get(key).is_some_and(|old| bytes[..bytes.len() - 1] == *old))
        );
    }
}

#[test]
fn a_changed_function_and_a_new_sink_continue_after_a_kill_from_what_was_committed() {
    let (bench, queue) = (Bench::new(), queue_of(vec![vec![80_i64], vec![5]]));
    let run = |fee: i64, sinks: &[&str]| {
        let running = bench.start(|graph| {
            let payments = graph.source("in", source(&queue)).map(|cents| ((), cents));
            let balances = payments.fold_state("balance", 100, move |left, cents| left - cents - fee).map(|row| row.1);
            sinks.iter().for_each(|name| balances.clone().sink(name, bench.collection.sink()));
            Ok(())
        });
        bench.tick(&running);
        running.stop().unwrap();
    };
    run(0, &["out"]);
    run(10, &["out", "audit"]);
    assert_eq!(bench.outputs::<i64>("out", 2), [vec![20], vec![5]]);
    assert_eq!(bench.outputs::<i64>("audit", 2), [vec![], vec![5]]);
}

#[test]
fn a_key_is_forgotten_once_if_the_process_dies_between_two_sinks() {
    let (bench, queue) = (Bench::new(), queue_of(vec![vec![5_u64], vec![7], vec![1]]));
    let start = || {
        let context = bench.builder().recovery_attempts(0).open(|graph| {
            let pairs = graph.source("in", source(&queue)).map(|amount| (1_u64, amount));
            let sums = pairs.fold_state("sums", 0, |sum, amount| sum + amount).map(|(_, sum)| sum);
            sums.clone().sink("first", bench.collection.sink());
            sums.sink("second", bench.collection.sink());
            Ok(())
        });
        context.unwrap().start().unwrap()
    };
    let running = start();
    bench.tick(&running);
    running.stop().unwrap();
    Order::Forget { operator: "sums".into(), key: "1".into() }.give(bench.directory.path().join("pond")).unwrap();
    let running = start();
    bench.collection.fail_next_commit("second");
    bench.clock.advance(seconds(1));
    running.await_termination_for(LIMIT).unwrap_err();
    bench.tick(&start());
    assert_eq!(bench.outputs::<u64>("second", 3), [[5], [7], [8]]);
}

#[test]
fn h13_sums_of_floating_point_numbers_are_the_same_whatever_the_number_of_threads() {
    let sums = [1, 8, 3].map(|threads| {
        let (bench, queue) = (Bench::new(), queue_of(vec![Vec::from_iter(0..2000_u32)]));
        let context = bench.builder().threads(threads).open(|graph| {
            let numbers = graph.source("in", source(&queue)).repartition(16);
            let sums = numbers.map(|number| (number % 21, f64::from(number).sqrt())).reduce_by_key(|a, b| a + b);
            sums.map_values(f64::to_bits).sink("out", bench.collection.sink());
            Ok(())
        });
        bench.tick(&context.unwrap().start().unwrap());
        sorted(bench.outputs::<(u32, u64)>("out", 1)).concat()
    });
    assert!(sums.iter().all(|other| other.len() == 21 && *other == sums[0]));
}

/// The control of NC1 is in the simulation, that of NC8 in the chaos suite, and that of NC10 beside its fixtures.
#[test]
fn each_control_makes_its_case_fail() {
    let cases: [(&str, fn()); 10] = [
        ("break-map-order", h13_sums_of_floating_point_numbers_are_the_same_whatever_the_number_of_threads),
        ("break-result-computed-again", nc2_a_cluster_that_loses_its_machine_between_two_sinks_runs_no_function_again),
        ("break-result-not-logged", nc2_a_sink_that_lags_gets_the_logged_output_on_another_disk_and_no_function_runs),
        ("break-void-result-applied", nc3_a_sealed_result_that_no_sink_has_committed_is_void),
        ("break-void-result-applied", nc4_a_recovery_inside_the_process_keeps_what_the_first_sink_has_committed),
        ("break-bucket-refilled", nc5_each_record_counts_once_if_a_task_fails_behind_random_keys),
        ("break-void-result-applied", nc6_no_sink_has_an_attempt_of_which_the_second_has_refused_a_row),
        ("break-commit-before-upload", nc7_each_value_is_migrated_once_after_a_kill_one_commit_and_a_lost_disk),
        ("break-spilled-rows-left-out", nc9_rows_that_a_task_changes_or_removes_outside_of_memory_are_in_the_result),
        ("break-results-end-at-cursor", nc11_answers_that_were_given_while_the_only_sink_was_away_hold_after_a_kill),
    ];
    in_own_process(|| {
        let is_missed = |(control, case): &(&str, fn())| {
            fail::cfg(*control, "return").unwrap();
            let passes = std::panic::catch_unwind(case).is_ok();
            fail::remove(control);
            passes
        };
        assert_eq!(Vec::from_iter(cases.into_iter().filter(is_missed).map(|(control, _)| control)), [""; 0]);
    });
}

#[test]
fn a_start_plans_an_uncommitted_batch_again_if_it_is_large() {
    for (records, counts) in [(120_000, [120_000, 7, 120_000]), (100, [100, 100, 7])] {
        let (bench, queue) = (Bench::new(), Queue::new());
        let start = || {
            let context = bench.builder().recovery_attempts(0).open(|graph| {
                let input = graph.source("in", source(&queue).default(vec![(); records]));
                input.count().sink("out", bench.collection.sink());
                Ok(())
            });
            context.unwrap().start().unwrap()
        };
        let running = start();
        bench.tick(&running);
        bench.collection.fail_next_commit("out");
        bench.clock.advance(seconds(1));
        running.await_termination_for(LIMIT).unwrap_err();

        // Only a new plan takes this in place of the default records.
        queue.push(vec![(); 7]);
        let running = start();
        running.await_committed(BatchTime::from_ms(2000), LIMIT).unwrap();
        bench.tick(&running);
        running.stop().unwrap();
        assert_eq!(bench.outputs::<u64>("out", 3).concat(), counts);
    }
}
