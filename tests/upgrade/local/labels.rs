//! Features that wait for their timeout, with or without a label.

use millpond::source::ChannelSource;
use millpond::{DStream, Graph, seconds};
use millpond_ml::join_labels_at_timeout;
use millpond_upgrade::Ending;

use crate::tables::{Change, continue_changes};

fn labeled<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    let changes = graph.source("in", source);
    let features = changes.clone().flat_map(|(key, value)| Some((key, value?)));
    let labels = changes.flat_map(|(key, value)| value.is_none().then_some((key, key)));
    join_labels_at_timeout("open", features, labels, seconds(6)).map(|pair| format!("{pair:?}"))
}

fn test(ending: Ending) {
    let covers = ["ml::join_labels_at_timeout", "map_with_state_ahead"];
    continue_changes("labels", &covers, labeled, ["(10, Some(1))", "(21, Some(2))"], ending);
}

#[test]
fn labels_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn labels_continue_after_a_stop() {
    test(Ending::Stopped);
}
