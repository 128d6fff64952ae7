//! Collections, pages, windows with several results, and joins of tables.

use millpond::collections::SortedMap;
use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::ChannelSource;
use millpond_upgrade::Ending;

use crate::tables::{Change, continue_changes};

/// The changes with a value bring the numbers from 1000, 2000 and 2100 on, a hundred each. Only the last comes after the fixture.
fn numbers((_, value): Change) -> impl Iterator<Item = (u8, u64)> {
    value.into_iter().flat_map(|value| value * 100..value * 100 + 100).map(|number| (0, number))
}

fn collections<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    let all = graph.source("in", source).flat_map(numbers);
    let ranks = all.clone().map_with_collection("sorted", |time, _, number, seen: &mut SortedMap<u64, ()>| {
        seen.insert_until(number, (), time + seconds(if number < 1030 { 4 } else { 60 }));
        (number == 2100).then(|| format!("rank {}", seen.rank(&number)))
    });
    let counts = all.clone().map_values(|number| number % 150).count_distinct_by_key("distinct");
    let windows =
        all.clone().count_window("window", 300, 300).map(|(_, all)| format!("sum {}", all.iter().sum::<u64>()));
    let best =
        all.top_by_key("top", 201, |number| *number).flat_map(|(_, best)| Some(format!("top {}", best.get(200)?)));
    counts.map(|(_, count)| format!("count {count}")).union(ranks).union(windows).union(best).repartition(1)
}

fn windows<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    let changes = graph.source("in", source);
    // Only the last change has a time after the first window.
    let events = |name| {
        changes.clone().event_time(name, |(key, _)| u64::from(key / 3) * 5000, Watermarks::ascending().stand_still())
    };
    let windows = |name| events(name).flat_map(numbers).tumbling(seconds(1));
    let groups = windows("a")
        .group("group")
        .union(windows("b").top("top", 250, |number| *number))
        .map(|(_, all)| all.len() as u64);
    let distinct = windows("c").count_distinct("distinct").map(|(_, count)| count);
    let sums = windows("d").early_results().allowed_lateness(seconds(1)).reduce("sums", |a, b| a + b);
    let whole = sums.map(|(_, sum)| sum.value).filter(|sum| *sum > 400_000);
    groups.union(distinct).union(whole).into_stream().map(|number| number.to_string()).repartition(1)
}

fn joins<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    let rows = graph.table("in", source);
    let references = crate::api::as_events(rows.updates())
        .flat_map(|(key, row)| row.filter(|row| *row == 10).map(|_| (key + 1, Some(2_u64))))
        .to_table("references");
    let foreign_key = |row: &u64| Some(*row as u8);
    let inner = references.join("join", &rows).updates().union(references.join_by("by", &rows, foreign_key).updates());
    let left = references
        .left_join("left", &rows)
        .updates()
        .union(references.left_join_by("left-by", &rows, foreign_key).updates());
    let outer = references.outer_join("outer", &rows).updates().map(|row| format!("{row:?}"));
    inner
        .map(|row| format!("{row:?}"))
        .union(left.map(|row| format!("{row:?}")))
        .union(outer)
        .filter(|row| row.contains("21"))
        .repartition(1)
}

fn test(ending: Ending) {
    let covers = ["map_with_collection", "count_distinct_by_key", "count_window", "top_by_key"];
    continue_changes(
        "collections",
        &covers,
        collections,
        ["count 100", "count 150", "rank 170", "sum 524850", "top 1099"],
        ending,
    );
}

fn test_windows(ending: Ending) {
    let covers =
        ["event::group", "event::top", "event::count_distinct", "event::early_results", "event::allowed_lateness"];
    continue_changes("revised-windows", &covers, windows, ["524850", "300", "250", "300", "524850"], ending);
}

fn test_joins(ending: Ending) {
    let covers = ["join", "left_join", "outer_join", "join_by", "left_join_by", "by_key", "by_foreign_key", "joined"];
    let (inner, left) = ("(2, Some((2, 21)))", "(2, Some((2, Some(21))))");
    continue_changes(
        "table-joins",
        &covers,
        joins,
        [inner, inner, left, left, "(2, Some((Some(2), Some(21))))"],
        ending,
    );
}

#[test]
fn collections_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn collections_continue_after_a_stop() {
    test(Ending::Stopped);
}

#[test]
fn windows_continue_after_a_kill() {
    test_windows(Ending::Killed);
}

#[test]
fn windows_continue_after_a_stop() {
    test_windows(Ending::Stopped);
}

#[test]
fn joins_continue_after_a_kill() {
    test_joins(Ending::Killed);
}

#[test]
fn joins_continue_after_a_stop() {
    test_joins(Ending::Stopped);
}
