//! More input than the pipeline can manage: the size of batches, a stop that runs out of time, and plans that are withdrawn.

use std::sync::atomic::{AtomicU64, Ordering};

use millpond::source::PartitionedSource;

use super::*;
use crate::support::until;
use crate::task_times::Clicks;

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
fn doubt_unfinished_stop() {
    let bench = Bench::new();
    let life = Life::with(&bench, |builder| builder.graceful_stop_timeout(seconds(12)), &|pairs| {
        sums(slowly(pairs)).sink("out", bench.collection.sink());
    });
    life.batch(&[(100, 1)]).begin(&[(100, 1); 300]);
    life.running.stop_gracefully().unwrap();
    assert_eq!(life.running.doubts()[0].doubt, Doubt::UNFINISHED_STOP);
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
