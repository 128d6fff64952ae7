//! Plans in the layout of earlier releases, and the parser of a directory.

use millpond_connector::log::{BatchLog, BatchPlan, Block, LogEntry};
use millpond_wal::{LocalBatchLog, LogOptions};

use super::*;
use crate::support::until;
use millpond::extend::GraphInputRules;

/// Opens the log of a stopped application, and returns its plans.
fn log_of(bench: &Bench) -> (LocalBatchLog, Vec<BatchPlan>) {
    let (log, mut plans) = (LocalBatchLog::new(&pond(bench).join("log"), LogOptions::default()), Vec::new());
    log.recover(&mut |_, entry| {
        if let LogEntry::Plan(plan) = entry {
            plans.push(plan);
        }
        Ok(())
    })
    .unwrap();
    (log, plans)
}

/// Commits a batch with 1, and leaves one with 0 and 2 planned as the first release would have.
fn with_an_earlier_plan(pipeline: &dyn Fn(Pairs<'_>)) -> (Bench, BatchTime) {
    let bench = Bench::new();
    let fails_at_0 = |pairs: Pairs<'_>| pipeline(pairs.map(|(key, value)| (key, value * value / value)));
    Life::start(&bench, &fails_at_0).batch(&[(1, 1)]).error(&[(1, 0), (1, 2)]);
    let (log, plans) = log_of(&bench);
    let [committed, failed] = &plans[..] else { panic!("{plans:?}") };
    let payload = [&[1], &committed.last.as_ms().to_le_bytes()[..]].concat();
    log.append(&LogEntry::Block(Block { source: "/withdrawn".into(), records: 0, position: Vec::new(), payload }))
        .unwrap();
    // Kind 2 has the chain in place of four empty lists and the chain.
    let bytes = LogEntry::Plan(failed.clone()).encode();
    let Ok(LogEntry::Plan(plan)) = LogEntry::decode(2, &bytes[..bytes.len() - 16]) else { panic!("no plan") };
    log.append(&LogEntry::Plan(BatchPlan { chain: plan.chain_from(committed.chain), ..plan })).unwrap();
    log.close().unwrap();
    (bench, failed.last)
}

#[test]
fn an_uncommitted_plan_of_an_earlier_release_is_planned_again() {
    let collection = Collection::new();
    let pipeline = |pairs: Pairs<'_>| sums(pairs).sink("out", collection.sink());
    let (bench, _) = with_an_earlier_plan(&pipeline);
    let life = Life::start(&bench, &pipeline);
    bench.clock.advance(seconds(1));
    until("the sum", || output::<Pair>(&collection, "out").last() == Some(&(1, 3)));
    drop(life);
    let (_, plans) = log_of(&bench);
    let records = |plans: &[BatchPlan]| plans.iter().map(BatchPlan::records).sum::<u64>();
    assert_eq!((records(&plans[3..]), plans[3..].iter().any(|plan| plan.earlier.is_some())), (2, false));
}

#[test]
fn a_plan_of_an_earlier_release_is_computed_once() {
    let collection = Collection::new();
    let pipeline = |pairs: Pairs<'_>, refused: u64| {
        // A function with effects keeps the plan from being withdrawn.
        pairs.clone().for_each_rdd(|_, _| Ok(()));
        sums(pairs).sink_records("out", collection.sink(), move |(_, sum), _, out| {
            out.record().value(sum.to_string()).end();
            if *sum == refused { Err("a new check") } else { Ok(()) }
        });
    };
    let (bench, _) = with_an_earlier_plan(&|pairs| pipeline(pairs, 0));
    for (refused, value) in [(0, 4), (3, 8), (3, 16)] {
        Life::start(&bench, &|pairs| pipeline(pairs, refused)).batch(&[(1, value)]);
    }
    assert_eq!(output::<u64>(&collection, "out"), [1, 3, 7, 15, 31]);
}

#[test]
fn an_order_changes_the_parser_for_good_but_only_after_a_graceful_stop() {
    let (bench, parsers) = (Bench::new(), Arc::new(Mutex::new(Vec::new())));
    let pipeline = |pairs: Pairs<'_>| {
        let parsers = parsers.clone();
        pairs.graph().on_input_rules(Box::new(move |parser, _| {
            parsers.lock().unwrap().push(parser);
            Ok(())
        }));
        sums(pairs).sink("out", bench.collection.sink());
    };
    let give = |release: &str| Order::ParseLike { release: release.into() }.give(pond(&bench));
    Life::start(&bench, &pipeline).batch(&[(1, 1)]);
    assert_has(&give("1.0").unwrap_err().to_string(), &["no release", "fdf0251"]);
    give("fdf0251").unwrap();
    assert_has(&error_at_start(&bench, &pipeline), &["Refused", "gracefully"]);
    Life::start(&bench, &pipeline).running.stop_gracefully().unwrap();
    give("72b0c910").unwrap();
    (0..2).for_each(|_| drop(Life::start(&bench, &pipeline)));
    assert_eq!(*parsers.lock().unwrap(), [4, 4, 4, 2, 2]);
    assert_has(&outcomes(&bench), &["Done"]);
}
