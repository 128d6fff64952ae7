//! A topic that mirrors state must learn of removed keys.

use millpond::prelude::*;
use millpond_testkit::{TestPond, json};

fn input<'g>(graph: &Graph<'g>) -> DStream<'g, (u8, i64)> {
    graph.source("in", FileSource::directory("in").json())
}

#[test]
fn a_removed_state_stops_a_topic_that_would_get_no_tombstone() {
    for has_removals in [false, true] {
        let mut pond = TestPond::new(move |graph| {
            let newest = |values: Values<'_, i64>, _| values.last().filter(|amount| *amount > 0);
            // The pond replaces this sink.
            let topic = KafkaSink::to("127.0.0.1:1", "debts").keyed_json();
            match has_removals {
                false => input(graph).update_active_by_key("debts", newest).sink("out", topic),
                true => input(graph).update_active_by_key_with_removals("debts", newest).sink("out", topic),
            }
            Ok(())
        });
        let error = pond.input("in", [[json((7, 1))], [json((7, 0))]]).tick().try_tick().err();
        let names_remedy = error.map(|error| error.to_string().contains("update_active_by_key_with_removals"));
        assert_eq!(names_remedy, (!has_removals).then_some(true));
    }
}
