//! Windows get past values that cannot be read, and tools see their panes.

use millpond::event::Watermarks;
use millpond::inspect::read_state;
use millpond::prelude::*;
use serde::{Deserialize, Serialize};

use crate::support::{Bench, LIMIT, queue_of, sorted, source};

/// An amount that a later program cannot read if it is `UNREADABLE`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
struct Amount<const UNREADABLE: u64>(u64);

impl<const UNREADABLE: u64> TryFrom<u64> for Amount<UNREADABLE> {
    type Error = &'static str;

    fn try_from(amount: u64) -> Result<Self, Self::Error> {
        if amount == UNREADABLE { Err("unreadable") } else { Ok(Amount(amount)) }
    }
}

impl<const UNREADABLE: u64> From<Amount<UNREADABLE>> for u64 {
    fn from(amount: Amount<UNREADABLE>) -> u64 {
        amount.0
    }
}

/// An event time, a key and an amount.
type Record = (u64, u8, u64);

fn windows<const N: u64>(records: DStream<'_, Record>, bench: &Bench, drops: bool) {
    let pair = |(_, key, amount)| (key, Amount::<N>(amount));
    let (add, subtract) =
        (|a: Amount<N>, b: Amount<N>| Amount(a.0 + b.0), |a: Amount<N>, b: Amount<N>| Amount(a.0 - b.0));
    let (pairs, length, slide) = (|| records.clone().map(pair), seconds(6), seconds(2));
    let windows = [
        ("plain-out", pairs().window("plain", length, slide)),
        ("stacks-out", pairs().reduce_by_key_and_window("stacks", add, length, slide).hidden()),
        ("inverse-out", pairs().reduce_by_key_and_window_incremental("inverse", add, subtract, length, slide)),
    ];
    for (name, window) in windows {
        let window = if drops { window.drop_unreadable() } else { window };
        window.map(|(key, sum)| (key, sum.0)).filter(|(_, sum)| *sum > 0).sink(name, bench.collection.sink());
    }
    let events = records.event_time("time", |record| record.0, Watermarks::bounded_out_of_orderness(seconds(0)));
    let sums = events.map(pair).tumbling(seconds(1)).reduce("tumbling", add);
    let sums = if drops { sums.drop_unreadable() } else { sums };
    sums.into_stream().map(|((key, _), sum)| (key, sum.0)).sink("tumbling-out", bench.collection.sink());
}

#[test]
fn windows_drop_what_is_unreadable_and_are_exact_again_when_it_has_left() {
    // Key 1 has an unreadable value in a pane, and key 2 has an unreadable sum.
    let mut batches = vec![vec![(1, 1, 13)], vec![(1, 1, 1), (1, 2, 6)], vec![(1, 2, 7), (1, 3, 5)], vec![]];
    batches.extend([vec![(1, 2, 100)], vec![(5000, 3, 20)]]);
    // Key 4 is only in a lost pane, with a readable sum.
    batches[0].push((1, 4, 2));
    let (bench, queue) = (Bench::new(), queue_of(batches));
    let run = |pipeline: fn(DStream<'_, Record>, &Bench, bool), drops, batches| {
        let context = bench.builder().partitions(1).checkpoint_interval(seconds(1)).open(|graph| {
            pipeline(graph.source("in", source(&queue)), &bench, drops);
            Ok(())
        });
        let running = context.and_then(StreamingContext::start).unwrap();
        (0..batches).for_each(|_| bench.tick(&running));
        running.await_checkpoint(running.progress().committed, LIMIT).unwrap();
        running.stop().unwrap();
    };
    run(windows::<999>, false, 4);

    let (state, mut shown) = (read_state(&bench.directory.path().join("pond")).unwrap(), String::new());
    let found = state.get("plain/panes", "3000", |entry| {
        shown += &serde_json::to_string(&entry).unwrap();
        Ok(())
    });
    assert_eq!((found.unwrap(), &*shown), (true, r#"{"key":3000,"value":[[2,7],[3,5]]}"#));
    assert!(state.scan("stacks/panes", |_| Ok(true)).unwrap_err().to_string().contains("hides"));

    // The call is taken out again before the next slide.
    run(windows::<13>, true, 1);
    run(windows::<999>, false, 7);
    let outputs = |sink| sorted(bench.outputs::<(u8, u64)>(sink, 12));
    assert_eq!(outputs("plain-out")[5], [(1, 1), (2, 6), (2, 7), (2, 100), (3, 5), (3, 20)]);
    assert_eq!(outputs("inverse-out")[5], [(1, 1), (2, 113), (3, 25)]);
    for sink in ["plain-out", "stacks-out", "inverse-out"] {
        assert_eq!(outputs(sink)[9..], [vec![(2, 100), (3, 20)], vec![], vec![]], "{sink}");
    }
    assert_eq!(outputs("tumbling-out").concat(), [(1, 14), (2, 100), (3, 5), (4, 2)]);
}
