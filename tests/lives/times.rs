//! Downtime does not change what a record is joined with.

use millpond::VersionedTable;
use millpond::collections::Map;
use millpond::event::{EventStream, Watermarks};
use millpond::prelude::*;
use millpond_testkit::{TestPond, compare_schedules, json};

use crate::{small, source};

/// A key, a time and a value.
type Timed = (u64, (u64, u64));

fn sales<'g>(graph: &Graph<'g>, name: &str) -> EventStream<'g, (u64, u64)> {
    let events =
        source::<Timed>(graph, name).event_time(&format!("{name}-at"), |(_, (ms, _))| *ms, Watermarks::ascending());
    events.map_values(|(_, value)| value)
}

fn prices<'g>(graph: &Graph<'g>) -> VersionedTable<'g, u64, (u64, u64)> {
    source::<Timed>(graph, "prices").into_table("rows").versioned(seconds(2)).valid_from(|(ms, _)| *ms)
}

fn priced(graph: &Graph<'_>) -> millpond::Result<()> {
    let (joined, late) = sales(graph, "sales").left_join_table(&prices(graph)).split_late::<(u64, u64)>();
    joined.map(|(_, (pieces, price))| (pieces, price.map(|(_, cents)| cents))).sink("out", FileSink::json("out"));
    late.map(|late| late.record).sink("late", FileSink::json("late"));
    Ok(())
}

/// More versions than fit into the row of a key.
fn rising() -> impl Iterator<Item = (&'static str, millpond::source::FedRecord)> {
    (0..80).flat_map(|n| [("sales", json((7, (10 * n, n)))), ("prices", json((7, (10 * n + 10, n))))])
}

#[test]
fn a_record_gets_the_row_of_its_time_under_every_schedule() {
    let results = compare_schedules(priced, small, rising()).unwrap();
    assert_eq!(results["out"], Vec::from_iter((0..80_u64).map(|n| (n, n.checked_sub(1)))));
}

#[test]
fn the_first_difference_between_schedules_is_shown() {
    let newest = |graph: &Graph<'_>| {
        source::<Timed>(graph, "sales").left_join_table(&prices(graph)).sink("out", FileSink::json("out"));
        Ok(())
    };
    let error = compare_schedules(newest, small, rising().take(2)).unwrap_err().to_string();
    assert_eq!(error, "sink `out` has [7,[[0,0],null]] record by record, but [7,[[0,0],[10,0]]] as one backlog");
}

#[test]
fn a_record_waits_for_the_delay_of_its_table_and_for_no_newer_record() {
    let mut pond = TestPond::with(priced, small);
    assert!(pond.feed("sales", [json((7, (900, 1)))]).tick().tick().output("out").values.is_empty());
    assert_eq!(pond.feed("prices", [json((7, (900, 5)))]).tick().output("out"), [(1, 5)]);
    assert_eq!(pond.feed("sales", [json((7, (800, 2)))]).tick().output("late"), [(7, 2)]);
}

#[test]
fn a_source_that_is_away_from_the_start_is_not_idle_and_entries_expire_by_event_time() {
    let pipeline = |graph: &Graph<'_>| {
        let both = sales(graph, "north")
            .union(sales(graph, "south"))
            .map_recorded("ids", |_| (), |()| 0)
            .map(|(sale, _)| sale);
        let counts = both.clone().map_with_collection("seen", |ms, _, value, seen: &mut Map<u64>| {
            seen.insert_until(value, (), ms + 20);
            [(ms, seen.len())]
        });
        counts.sink("out", FileSink::json("out"));
        let users = both.tumbling(seconds(1)).early_results().count_distinct("users").into_table("so-far");
        users.updates().map(|((key, _), users)| (key, users)).sink("users-out", FileSink::json("users"));
        Ok(())
    };
    let input =
        ["north", "south"].into_iter().cycle().zip([1, 2, 3, 22, 50, 50]).map(|(name, ms)| (name, json((7, (ms, ms)))));
    let results = compare_schedules(pipeline, small, input).unwrap();
    assert_eq!(results["out"], [(1, 1), (2, 2), (3, 3), (22, 2)]);
    assert_eq!(results["users-out"], [(7, 5)]);
}
