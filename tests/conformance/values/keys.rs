//! Equal keys are one key, for operators and for live reads.

use super::Storable;
use super::types::{card, decimal};
use crate::support::{Bench, queue_of, source, until};

fn assert_one_key_for_each_number<K: Storable>(key: fn(&str) -> K) {
    for is_served in [false, true] {
        let bench = Bench::new();
        let queue = queue_of(vec![vec!["10", "10.0", "100", "0.0"], vec!["10.00", "-0", "1"]]);
        let start = || {
            bench.start(|graph| {
                let ones = graph.source("in", source(&queue)).map(move |text| (key(text), 1_u64));
                let counts = ones.reduce_by_key(|a, b| a + b).fold_state("counts", 0, |a, b| a + b);
                let counts = if is_served { counts.served() } else { counts };
                counts.map(|(_, count)| count).sink("out", bench.collection.sink());
                Ok(())
            })
        };
        for expected in [[Some(2), Some(2), Some(1), Some(1), None], [Some(3), Some(3), Some(1), Some(2), Some(1)]] {
            let running = start();
            bench.tick(&running);
            let state = running.state::<K, u64>("counts").unwrap();
            let read = || state.get_many(&["10", "10.000", "100", "0", "1.0"].map(key)).unwrap();
            until("the newest batch", || read().batch() == running.progress().committed);
            assert_eq!(read().into_inner(), expected);
            running.stop().unwrap();
        }
    }
}

#[test]
fn decimals_that_differ_in_trailing_zeros_are_one_key() {
    assert_one_key_for_each_number(decimal);
}

#[test]
fn decimals_inside_a_tagged_enum_are_one_key_too() {
    assert_one_key_for_each_number(card);
}
