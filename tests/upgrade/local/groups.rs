//! Tables that are made of another one, and joins by time.

use std::future::ready;
use std::task::{Context, Waker};

use millpond::calls::Calls;
use millpond::collections::Map;
use millpond::event::Watermarks;
use millpond::source::ChannelSource;
use millpond::{DStream, Graph, seconds};
use millpond_upgrade::Ending;

use crate::tables::{Change, continue_changes};
use millpond::extend::MirroredTable;

/// Returns the sorted numbers of a batch as one line.
fn line<'g>(graph: &Graph<'g>, numbers: impl IntoIterator<Item = DStream<'g, u64>>) -> DStream<'g, String> {
    graph.union(numbers).try_map_batch(|mut numbers, _| {
        numbers.sort_unstable();
        Ok(Vec::from_iter((!numbers.is_empty()).then(|| format!("{numbers:?}"))))
    })
}

fn aggregates<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    let rows = graph
        .table("in", source)
        .filter("kept", |_, _| true)
        .map("same", |_, row| row)
        .key_by("moved", |key, _| key + 1);
    let all = || rows.group_by(|_, row| (0_u8, row));
    let tables = [
        all().count("count"),
        all().count_distinct("distinct"),
        all().min("min"),
        all().max("max"),
        all().sum("sum"),
        all().aggregate("own", 0, |a, b| a + b, |a, b| a - b),
        all().top("top", 2).map("of-top", |_, top| top.iter().sum()),
    ];
    line(graph, tables.map(|table| table.differences().map(|(_, row)| row.before.unwrap_or(0))))
}

/// The six changes have the times 10, 20, 20, 21, 21 and 22. Those with a value are versions of one row.
fn by_time<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    let time_ms = |(key, value): &Change| value.unwrap_or([21, 20, 22][usize::from(*key) - 1]);
    let changes = graph.source("in", source);
    let rows = changes.clone().flat_map(|(_, value)| Some((0_u8, value? + 1))).into_table("rows");
    let events = changes.event_time("time", time_ms, Watermarks::ascending().stand_still()).map(|_| (0_u8, ()));
    let calls =
        Calls::with_spawner(|mut call| assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()));
    let events = events.map_async("asked", calls, |_| 0_u8, |key| ready(Ok::<_, millpond::Error>(key)));
    let events =
        events.map_recorded("recorded", |(_, key)| key.clone().ok(), |key| key).flat_map(|(_, key)| Some((key?, ())));
    let rows = rows.versioned(seconds(1)).valid_from(|row| *row);
    let joined = events.left_join_table(&rows).split_late::<(u8, ())>().0;
    let again = joined.clone().filter(|(_, (_, row))| row.is_some()).join_table(&rows).map(|(_, (_, row))| row);
    let joined = joined.map_values(|((), row)| row.unwrap_or(0));
    let seen = joined.clone().map_with_collection("seen", |ms, _, row, seen: &mut Map<u64>| {
        seen.insert_until(row, (), ms + 11);
        [100 + seen.len() as u64]
    });
    let counts = joined.tumbling(seconds(1)).early_results().count_distinct("distinct").into_table("counts");
    line(
        graph,
        [
            again.into_stream(),
            rows.mirrored("out").map(|(_, (row, _))| 200 + row),
            seen.into_stream(),
            counts.updates().flat_map(|(_, count)| count),
        ],
    )
}

fn test_groups(ending: Ending) {
    let [none, one] = ["[0, 0, 0, 0, 0, 0, 0]", "[1, 1, 10, 10, 10, 10, 10]"];
    let output = [none, "[1, 1, 10, 10, 10, 10]", "[2, 2, 20, 30, 30, 30]", one, none];
    let covers = [
        "aggregate",
        "count",
        "count_distinct",
        "differences",
        "filter",
        "group_by",
        "weighted",
        "key_by",
        "map",
        "max",
        "min",
        "sum",
        "top",
    ];
    continue_changes("table-groups", &covers, aggregates, output, ending);
}

fn test_by_time(ending: Ending) {
    let output = ["[1, 211]", "[2, 11, 101, 221]", "[11]", "[3, 21, 102, 102]", "[21, 222]", "[4, 22, 102, 102]"];
    let covers = [
        "event::into_table",
        "event::join_table",
        "event::left_join_table",
        "event::map_async",
        "event::map_recorded",
        "event::map_with_collection",
        "into_table",
        "mirrored",
        "ranked",
        "updates",
        "valid_from",
        "versioned",
    ];
    continue_changes("tables-by-time", &covers, by_time, output, ending);
}

#[test]
fn groups_continue_after_a_kill() {
    test_groups(Ending::Killed);
}

#[test]
fn groups_continue_after_a_stop() {
    test_groups(Ending::Stopped);
}

#[test]
fn joins_by_time_continue_after_a_kill() {
    test_by_time(Ending::Killed);
}

#[test]
fn joins_by_time_continue_after_a_stop() {
    test_by_time(Ending::Stopped);
}
