//! Keyed state whose removals are output.

use millpond::source::ChannelSource;
use millpond::{DStream, Graph};
use millpond_upgrade::Ending;

use crate::tables::{Change, continue_changes};

fn sums<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    let sums = graph
        .source("in", source)
        .update_active_by_key_with_removals("sums", |new, sum| Some(sum.unwrap_or(0) + new.last()??));
    sums.map(|(key, sum)| format!("{key} {sum:?}"))
}

fn test(ending: Ending) {
    let covers = ["update_active_by_key_with_removals", "update_chunks_with_removals"];
    continue_changes("removals", &covers, sums, ["1 Some(10)", "2 Some(20)", "2 None", "1 None", "2 Some(21)"], ending);
}

#[test]
fn removals_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn removals_continue_after_a_stop() {
    test(Ending::Stopped);
}
