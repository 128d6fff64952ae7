//! Entities with their look-ups and timers, and `drop_duplicates`.

use millpond::collections::{List, Map, SortedMap};
use millpond::entity::Call;
use millpond::source::ChannelSource;
use millpond::{BoxError, DStream, Graph, seconds};
use millpond_upgrade::Ending;

use crate::tables::{Change, continue_changes};

millpond::entity! {
    struct Seen {
        total: u64,
        values: List<u64>,
        keys: Map<u8>,
        recent: SortedMap<u64, ()>,
    }
}

fn show(call: &mut Call<'_, (), (String,)>, seen: &mut Seen) -> Result<(), BoxError> {
    let (cause, values) = (call.timer_ms().map_or("change", |_| "timer"), Vec::from_iter(seen.values.iter()));
    call.emit(format!("{cause} {} {values:?} {} {}", seen.total, seen.keys.len(), seen.recent.len()));
    Ok(())
}

fn entities<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    let changes = graph.source("in", source);
    let rows = changes.clone().to_table("rows").lookup();
    let seen =
        graph.entities("seen").on(changes.map(|change| ((), change)), move |call, (key, value), seen: &mut Seen| {
            seen.total += call.row(rows, &1).unwrap_or(0);
            seen.keys.insert(key, ());
            if let Some(value) = value {
                seen.values.push(value);
                seen.recent.insert_until(value, (), call.time() + seconds(6));
                call.set_timer(call.time() + seconds(4));
            }
            show(call, seen)
        });
    seen.on_timer(show).on_timeout(seconds(60), show).schema_of("values", 2, |old: u32| u64::from(old)).results()
}

fn firsts<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    graph.source("in", source).drop_duplicates("keys", |(key, _)| *key, seconds(60)).map(|change| format!("{change:?}"))
}

fn test(ending: Ending) {
    let output = [
        "change 10 [10] 1 1",
        "change 20 [10, 20] 2 2",
        "change 30 [10, 20] 2 2",
        "timer 30 [10, 20] 2 2",
        "change 30 [10, 20] 2 2",
        "timer 30 [10, 20] 2 2",
        "change 30 [10, 20, 21] 2 2",
        "change 30 [10, 20, 21] 3 1",
    ];
    let covers = ["entities", "interpreted", "lookup", "on", "on_timeout", "on_timer", "results", "schema_of"];
    continue_changes("entities", &covers, entities, output, ending);
}

fn test_duplicates(ending: Ending) {
    continue_changes(
        "duplicates",
        &["drop_duplicates"],
        firsts,
        ["(1, Some(10))", "(2, Some(20))", "(3, None)"],
        ending,
    );
}

#[test]
fn entities_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn entities_continue_after_a_stop() {
    test(Ending::Stopped);
}

#[test]
fn the_ids_of_duplicates_continue_after_a_kill() {
    test_duplicates(Ending::Killed);
}

#[test]
fn the_ids_of_duplicates_continue_after_a_stop() {
    test_duplicates(Ending::Stopped);
}
