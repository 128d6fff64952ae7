//! The row that a reader of a table keeps after it has skipped a change.

use millpond::source::ChannelSource;
use millpond::{DStream, Graph};
use millpond_upgrade::Ending;

use crate::tables::{Change, continue_changes};

/// The reader never gets the row 10, so it must not get its removal either.
fn differences<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    graph.dead_letters(10).map(|letter| letter.reason).print();
    graph.table("in", source).differences().flat_map(|(_, row)| {
        assert_ne!(row.after, Some(10), "this reader cannot take the row");
        row.before.or(row.after).map(|_| format!("{:?} {:?}", row.before, row.after))
    })
}

fn test(ending: Ending) {
    continue_changes(
        "skipped-rows",
        &["table"],
        differences,
        ["None Some(20)", "Some(20) None", "None Some(21)"],
        ending,
    );
}

#[test]
fn a_skipped_row_is_remembered_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn a_skipped_row_is_remembered_after_a_stop() {
    test(Ending::Stopped);
}
