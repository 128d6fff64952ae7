//! The conformance cases C: joins within a batch.

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond_testkit::{OutputBatches, TestPond, batches, json};
use serde::Serialize;

use crate::support::words;

/// Joins the cases' A (words with 1) and B (words with "x").
fn joined<U: Serialize + Send + 'static>(
    join: impl for<'g> Fn(DStream<'g, (String, i64)>, DStream<'g, (String, &'static str)>) -> DStream<'g, (String, U)>
    + 'static,
) -> OutputBatches<(String, U)> {
    let (a, b) = (words("a,b | a,\"\" | \"\" | ·"), words("a,b | b,\"\" | · | \"\""));
    batches(a).and(b).run(move |a, b| join(a.map(|word| (word, 1)), b.map(|word| (word, "x"))))
}

#[test]
fn c1_join() {
    let expected = [vec![("a", (1, "x")), ("b", (1, "x"))], vec![("", (1, "x"))], vec![], vec![]];
    assert_eq!(joined(|a, b| a.join(b)), expected);
    assert_eq!(joined(|a, b| a.transform_with(b, |a, b, _| a.join(b))), expected);
}

#[test]
fn c2_left_outer_join() {
    let expected = [
        vec![("a", (1, Some("x"))), ("b", (1, Some("x")))],
        vec![("", (1, Some("x"))), ("a", (1, None))],
        vec![("", (1, None))],
        vec![],
    ];
    assert_eq!(joined(|a, b| a.left_outer_join(b)), expected);
}

#[test]
fn c3_right_outer_join() {
    let expected = [
        vec![("a", (Some(1), "x")), ("b", (Some(1), "x"))],
        vec![("", (Some(1), "x")), ("b", (None, "x"))],
        vec![],
        vec![("", (None, "x"))],
    ];
    assert_eq!(joined(|a, b| a.right_outer_join(b)), expected);
}

#[test]
fn full_outer_join_and_cogroup() {
    let expected = [
        vec![("a", (Some(1), Some("x"))), ("b", (Some(1), Some("x")))],
        vec![("", (Some(1), Some("x"))), ("a", (Some(1), None)), ("b", (None, Some("x")))],
        vec![("", (Some(1), None))],
        vec![("", (None, Some("x")))],
    ];
    assert_eq!(joined(|a, b| a.full_outer_join(b)), expected);
    let expected = [
        vec![("a", (vec![1], vec!["x"])), ("b", (vec![1], vec!["x"]))],
        vec![("", (vec![1], vec!["x"])), ("a", (vec![1], vec![])), ("b", (vec![], vec!["x"]))],
        vec![("", (vec![1], vec![]))],
        vec![("", (vec![], vec!["x"]))],
    ];
    assert_eq!(joined(|a, b| a.cogroup(b)), expected);
}

#[test]
fn inner_joins_count_the_records_without_a_partner() {
    let mut pond = TestPond::new(|graph| {
        let pairs = |name| graph.source(name, FileSource::directory(name).json::<(u8, u64)>());
        let (orders, payments) = (pairs("orders"), pairs("payments"));
        let table = payments.clone().into_table("paid");
        orders.clone().join(payments).sink("out", FileSink::json("out"));
        orders.join_table(&table).sink("by-table", FileSink::json("by-table"));
        Ok(())
    });
    pond.feed("orders", [(1, 10), (2, 20), (2, 21)].map(json)).feed("payments", [(1, 5), (3, 5)].map(json)).tick();
    assert_eq!(pond.output("out"), [(1, (10, 5))]);
    assert_eq!(pond.output("by-table"), [(1, (10, 5))]);
    let counted = millpond_test_support::incidents(&pond.running().unwrap().prometheus(), "unmatched_records");
    assert_eq!(counted, [("orders.join(payments)".into(), 3), ("paid".into(), 2)].into());
}

#[test]
fn latest_gives_a_record_the_newest_row_and_versioned_that_of_its_time() {
    let mut pond = TestPond::starting_at(100_000, |graph| {
        let pairs = |name| graph.source(name, FileSource::directory(name).json::<(u8, u64)>());
        let prices = pairs("prices").into_table("rows").versioned(seconds(0)).valid_from(|since_ms| *since_ms);
        let sales = pairs("sales").event_time("time", |(_, time_ms)| *time_ms, Watermarks::ascending());
        sales.clone().join_table(&prices.latest()).sink("newest", FileSink::json("newest"));
        sales.join_table(&prices).sink("by-time", FileSink::json("by-time"));
        Ok(())
    });
    pond.feed("prices", [(1, 10), (1, 30)].map(json)).tick().feed("sales", [json((1, 20))]).tick().crash().tick();
    assert_eq!(pond.output("newest"), [(1, (20, 30))]);
    assert_eq!(pond.output("by-time"), [(1, (20, 10))]);
}
