//! Duplicates. Spark remembers an id for as long as the watermark is behind. Here the length is a setting of its own.

use std::time::Duration;

use super::Marks::Bounds;
use super::{Marks, Step, check, late, time};

/// Origin, marks, and the length in seconds.
type Case = (&'static str, Marks, u64, &'static [Step]);

const SPARK: &[Case] = &[
    (
        "StreamingDeduplicationWithinWatermarkSuite.deduplicate with all columns with event time column in DataFrame",
        Bounds(10, 0),
        10,
        &[
            ("10@10s 11@11s 10@10s 12@12s 11@11s 15@15s", "10@10s 11@11s 12@12s 15@15s"),
            ("13@13s 12@12s 15@15s 17@17s", "13@13s 17@17s"),
            ("5@5s", "!5@5s"),
            ("35@35s", "35@35s"),
            ("55@55s", "55@55s"),
        ],
    ),
    (
        "StreamingDeduplicationWithinWatermarkSuite.deduplicate with subset of columns",
        Bounds(2, 0),
        2,
        &[
            ("a@17s", "a@17s"),
            ("a@16s", ""),
            ("a@13s", "!a@13s"),
            ("b@22s c@21s", "b@22s c@21s"),
            ("a@21s", "a@21s"),
            ("d@25s", "d@25s"),
        ],
    ),
    (
        "StreamingDeduplicationWithinWatermarkSuite.SPARK-39650",
        Bounds(10, 0),
        10,
        &[("a@1s", "a@1s"), ("a@2s b@3s", "b@3s"), ("a@5s b@2s c@9s", "c@9s")],
    ),
    (
        // A dropped record does not extend the length.
        "after StreamingDeduplicationWithinWatermarkSuite, with more duplicates",
        Bounds(10, 0),
        10,
        &[("a@10s", "a@10s"), ("a@20s", ""), ("a@20001", "a@20001"), ("a@30s", "")],
    ),
];

#[test]
fn duplicates_are_dropped_as_in_spark() {
    for (origin, marks, length_s, steps) in SPARK {
        check(origin, *marks, steps, |events, _| {
            let once = events.drop_duplicates_within("once", |(key, _)| key.clone(), Duration::from_secs(*length_s));
            let (once, too_late) = once.split_late::<(String, (String, String))>();
            (once.map_with_time(|at_ms, (key, _)| format!("{key}@{}", time(at_ms))), too_late.map(late))
        });
    }
}
