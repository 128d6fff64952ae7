//! The conformance cases C: joins within a batch.

use millpond::DStream;
use millpond_testkit::{OutputBatches, batches};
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
