//! More input than the pipeline can manage: the size of batches, a stop that runs out of time, and plans that are withdrawn.

use std::sync::atomic::{AtomicU64, Ordering};

use millpond::collections::List;
use millpond::event::{EventStream, Watermarks};
use millpond::source::PartitionedSource;

use super::*;
use crate::cluster::event_time::Clicks;
use crate::support::until;

/// Takes as many ms as its key says.
fn slowly(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs.map(|pair| {
        std::thread::sleep(milliseconds(pair.0));
        pair
    })
}

#[test]
fn a_backlog_of_a_slow_program_comes_in_small_batches_from_the_first_one() {
    for is_pushed in [false, true] {
        let (bench, clicks, (pusher, pushed)) = (Bench::new(), Clicks::of(["a".into()]), channel());
        (0..5000).for_each(|_| clicks.add("a", (5, 1)));
        let context = StreamingContext::builder("slow").directory(pond(&bench)).threads(1).open(|graph| {
            let log = PartitionedSource::new("clicks", move || Ok(clicks.clone())).json();
            let pairs = if is_pushed { graph.source("in", pushed) } else { graph.source("in", log) };
            slowly(pairs).count().filter(|count| *count > 0).sink("out", bench.collection.sink());
            Ok(())
        });
        let (running, sizes) = (context.unwrap().start().unwrap(), || output::<u64>(&bench.collection, "out"));
        if is_pushed {
            Vec::from_iter((0..5000).map(|_| pusher.push((5, 1)))).into_iter().for_each(|push| push.wait().unwrap());
        }
        until("two batches", || sizes().len() >= 2);
        assert!(sizes().iter().all(|size| *size <= 1000), "{:?}", sizes());
        running.stop().unwrap();
    }
}

#[test]
fn an_overloaded_stop_leaves_the_rest_to_the_next_start_without_an_incident() {
    let bench = Bench::new();
    let life = Life::with(&bench, |builder| builder.graceful_stop_timeout(seconds(12)), &|pairs| {
        sums(slowly(pairs)).sink("out", bench.collection.sink());
    });
    life.batch(&[(100, 1)]).begin(&[(100, 1); 300]);
    life.running.stop_gracefully().unwrap();
    assert!(output::<(u64, u64)>(&bench.collection, "out").last().is_some_and(|(_, sum)| *sum < 301));
    let progress = life.running.progress();
    assert_eq!(progress.planned, progress.snapshot);
    // The second start replays the new plan, which follows the withdrawn one in the log.
    for _ in 0..2 {
        let changed =
            Life::start(&bench, &|pairs| sums(pairs).map(|(_, sum)| sum).sink("new", bench.collection.sink()));
        changed.batch(&[]);
        assert_eq!(output::<u64>(&bench.collection, "new").last(), Some(&301));
    }
}

#[test]
fn an_overloaded_stop_leaves_a_batch_as_a_function_has_seen_it() {
    let (bench, seen) = (Bench::new(), Arc::new(Mutex::new(Vec::new())));
    let pipeline = |pairs: Pairs<'_>, is_slow: bool| {
        let seen = seen.clone();
        pairs.clone().for_each_rdd(move |pairs, time| {
            let count = pairs.count()?;
            seen.lock().unwrap().push((time, count));
            Ok(())
        });
        sums(if is_slow { slowly(pairs) } else { pairs }).sink("out", bench.collection.sink());
    };
    let life = Life::with(&bench, |builder| builder.graceful_stop_timeout(seconds(6)), &|pairs| pipeline(pairs, true));
    life.begin(&[(100, 1); 150]);
    until("the call", || !seen.lock().unwrap().is_empty());
    life.pusher.push_blocking((100, 1)).unwrap();
    life.running.stop_gracefully().expect_err("the batch takes too long, and must not be withdrawn");
    life.running.await_termination_for(LIMIT).unwrap_err();

    Life::start(&bench, &|pairs| pipeline(pairs, false)).batch(&[]);
    let by_time = std::collections::BTreeSet::from_iter(seen.lock().unwrap().iter().copied());
    assert_eq!(by_time.iter().map(|(_, count)| count).sum::<u64>(), 151, "{by_time:?}");
}

#[test]
fn an_order_withdraws_even_what_a_function_has_seen_but_nothing_that_is_committed() {
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>, fails: bool| {
        sums(pairs.clone()).sink("out", bench.collection.sink());
        pairs.for_each_rdd(move |pairs, _| if fails && pairs.count()? > 1 { Err("too many".into()) } else { Ok(()) });
    };
    Life::start(&bench, &|pairs| pipeline(pairs, true)).batch(&[(1, 1)]).error(&[(1, 2), (1, 4)]);
    Order::Replan.give(pond(&bench)).unwrap();
    Life::start(&bench, &|pairs| pipeline(pairs, false)).running.stop_gracefully().unwrap();
    assert_has(&outcomes(&bench), &["Withdrew 1 plans after batch 1000"]);
    assert_eq!(output::<Pair>(&bench.collection, "out"), [(1, 1), (1, 7)]);
}

#[test]
fn the_results_of_one_record_are_passed_on_in_pieces() {
    static MADE: AtomicU64 = AtomicU64::new(0);
    let bench = Bench::new();
    let life = Life::start(&bench, &|pairs| {
        let numbers = pairs.flat_map(|(_, count)| (0..count).inspect(|number| MADE.store(*number, Ordering::Relaxed)));
        numbers
            .map(|number| MADE.load(Ordering::Relaxed) - number)
            .reduce(u64::max)
            .sink("held", bench.collection.sink());
    });
    life.batch(&[(1, 1_000_000)]);
    assert!(output::<u64>(&bench.collection, "held")[0] < 20_000);
}

/// A batch learns of a stop when it gives a sign of life, so the probes get theirs at the same places.
#[test]
fn each_call_of_a_slow_function_is_a_sign_of_life() {
    const RECORDS: u64 = 300;
    static CALLS: AtomicU64 = AtomicU64::new(0);
    fn slow(one: u64, other: u64) -> u64 {
        CALLS.fetch_add(1, Ordering::SeqCst);
        std::thread::sleep(milliseconds(100));
        one + other
    }
    fn timed(pairs: Pairs<'_>) -> EventStream<'_, Pair> {
        pairs.event_time("time", |pair| pair.1, Watermarks::bounded_out_of_orderness(Duration::ZERO))
    }
    let programs: [fn(Pairs<'_>); 9] = [
        |pairs| pairs.fold_state("s", 0, slow).discard(),
        |pairs| pairs.map(|(a, b)| (b, a)).update_active_by_key("s", |_, _| Some(slow(0, 0))).discard(),
        |pairs| pairs.reduce_by_key_and_window("s", slow, seconds(2), seconds(1)).discard(),
        |pairs| pairs.map(|pair| pair.1).reduce(slow).discard(),
        |pairs| pairs.map(|pair| pair.1).for_each_rdd(|all, _| Ok(all.fold(0, slow).map(drop)?)),
        |pairs| pairs.map_with_collection("s", |_, _, _, _: &mut List<u64>| 0..slow(0, 0)).discard(),
        |pairs| timed(pairs).tumbling(minutes(1)).reduce("s", slow).into_stream().discard(),
        |pairs| timed(pairs).session(minutes(1)).reduce("s", slow).into_stream().discard(),
        |pairs| {
            timed(pairs).map_with_state("s", |_, _, _, _: &mut State<'_, u64>| Some(slow(0, 0))).into_stream().discard()
        },
    ];
    for (number, program) in programs.into_iter().enumerate() {
        let bench = Bench::new();
        let life = Life::start(&bench, &program);
        let pushes = Vec::from_iter((0..RECORDS).map(|number| life.pusher.push((1, number))));
        pushes.into_iter().for_each(|push| push.wait().unwrap());
        life.begin(&[]);
        until("a call", || CALLS.load(Ordering::SeqCst) > 0);
        life.running.stop().unwrap();
        assert!(CALLS.swap(0, Ordering::SeqCst) < RECORDS / 3, "program {number}");
    }
}

#[test]
fn a_stop_poisons_no_lock_that_a_function_holds_while_it_takes_its_values() {
    static LOCK: Mutex<()> = Mutex::new(());
    let bench = Bench::new();
    let life = Life::start(&bench, &|pairs| {
        let counts = pairs.flat_map_values(|count| 0..count).update_active_by_key("counts", |values, _| {
            let _held = LOCK.lock().unwrap();
            Some(values.inspect(|_| std::thread::sleep(milliseconds(10))).count())
        });
        counts.discard();
    });
    let batch = life.begin(&[(1, 200)]);
    until("the call", || LOCK.try_lock().is_err() || life.running.progress().committed >= batch);
    life.running.stop().unwrap();
    assert!(LOCK.lock().is_ok());
}
