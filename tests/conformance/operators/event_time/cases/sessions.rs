//! Sessions. Flink, Spark and Kafka Streams merge two records that are exactly a gap apart. Here the first session is over then.

use std::time::Duration;

use super::Marks::{Bounds, Given};
use super::{Marks, Step, check, numbers, sums};

/// Origin, marks, and gap in ms.
type Case = (&'static str, Marks, u64, &'static [Step]);

const FLINK: &[Case] = &[
    (
        "WindowOperatorTest.testSessionWindows",
        Given,
        3000,
        &[
            ("b=1@0 b=2@1s b=3@2500 a=1@10 a=2@1s", ""),
            ("a=3@2500 b=4@5501 b=5@6s b=5@6s b=6@6050 W12001", "a=6[10-5500] b=6[0s-5500] b=20[5501-9050]"),
            ("b=10@15s b=20@15s W18s", "b=30[15s-18s]"),
        ],
    ),
    (
        "WindowOperatorTest.testDropDueToLatenessSessionZeroLateness",
        Given,
        3000,
        &[
            ("b@1s W2s", ""),
            ("b@2s W4999", ""),
            // Older than the watermark, but its session is open.
            ("b@4500 b@8500 W7401", ""),
            ("b@7s W11502", "b=5[1s-11500]"),
            ("b@11600 W14601", "b=1[11600-14600]"),
            // They must not be merged with each other and then be in time.
            ("b@10s b@10100 b@14500 W20001", "!b@10s !b@10100 b=1[14500-17500]"),
            ("W100s", ""),
        ],
    ),
    (
        "MergingWindowSetTest.testIncrementalMerging",
        Given,
        3,
        &[
            ("a@0 a@0 a@2 W1", ""),
            ("a@4 W2", ""),
            // Inside of the session.
            ("a@1 a@3 a@2 W3", ""),
            ("a@12 W4", ""),
            ("a@10 W5", ""),
            ("a@13 a@11 W7", "a=7[0s-7]"),
            ("W15", ""),
            ("W16", "a=4[10-16]"),
        ],
    ),
    (
        "MergingWindowSetTest.testLateMerging",
        Given,
        4,
        &[
            ("a=1@0 a=2@5 a=4@10 W1", ""),
            // The last two become one, then all.
            ("a=8@8 W2", ""),
            ("a=16@3 W3", ""),
            ("a=32@5 a=64@8 a=128@10 W13", ""),
            ("W14", "a=255[0s-14]"),
        ],
    ),
    (
        // The third session stays alone.
        "after MergingWindowSetTest.testLateMerging, the first two",
        Given,
        4,
        &[("a=1@0 a=2@5 a=4@12 W1", ""), ("a=8@3 W9", "a=11[0s-9]"), ("W16", "a=4[12-16]")],
    ),
];

const SPARK: &[Case] = &[
    (
        "EventTimeWatermarkSuite.append mode - session",
        Bounds(10, 0),
        5000,
        &[
            ("1=10@10s 1=11@11s", ""),
            ("1=17@17s", ""),
            ("2=25@25s", ""),
            ("3=35@35s", "1=21[10s-16s] 1=17[17s-22s]"),
            ("1=10@10s", "!1@10s"),
            ("4=40@40s", "2=25[25s-30s]"),
        ],
    ),
    (
        "EventTimeWatermarkSuite.update mode - session - keys overlapped with sessions",
        Bounds(10, 0),
        5000,
        &[
            ("0=10@10s 1=11@11s 0=12@12s 1=13@13s", ""),
            ("1=17@17s", ""),
            ("1=25@25s", ""),
            ("1=35@35s", "0=22[10s-17s] 1=41[11s-22s]"),
            ("1=27@27s", ""),
            ("0=10@10s", "!0@10s"),
            ("0=40@40s", ""),
            ("0=50@50s", "1=52[25s-32s] 1=35[35s-40s]"),
        ],
    ),
    (
        // Spark has one session from 35 to 45.
        "EventTimeWatermarkSuite.append mode - session - no key",
        Bounds(10, 0),
        5000,
        &[("a@35s", ""), ("a@40s", ""), ("a@44999", ""), ("a@60s", "a=1[35s-40s] a=2[40s-49999]")],
    ),
];

/// With Kafka's default gap of the tests, five minutes.
const KAFKA: &[Case] = &[
    (
        "KStreamSessionWindowAggregateProcessorTest.shouldCreateSingleSessionWhenWithinGap",
        Given,
        300_000,
        &[("a@0 W0s", ""), ("a@500 W500", ""), ("W300499", ""), ("W300500", "a=2[0s-300500]")],
    ),
    (
        "KStreamSessionWindowAggregateProcessorTest.shouldMergeSessions",
        Given,
        300_000,
        &[("a@0", ""), ("a@300001", ""), ("a@150s", ""), ("W600001", "a=3[0s-600001]")],
    ),
    (
        "KStreamSessionWindowAggregateProcessorTest.shouldHaveMultipleSessionsForSameIdWhenTimestampApartBySessionGap",
        Given,
        300_000,
        &[
            ("a@0", ""),
            ("a@300001 a@300001", ""),
            ("a@600002 a@600002 a@600002 W600001", "a=1[0s-300s] a=2[300001-600001]"),
            ("W900002", "a=3[600002-900002]"),
        ],
    ),
    (
        "KStreamSessionWindowAggregateProcessorTest.shouldHandleMultipleSessionsAndMerging",
        Given,
        300_000,
        &[
            ("a@0 b@0 c@0 d@0", ""),
            ("d@150s", ""),
            ("a@300001 b@300001 W300001", "a=1[0s-300s] b=1[0s-300s] c=1[0s-300s]"),
            ("a@450001 c@450001 W450001", "d=2[0s-450s]"),
            ("W750001", "a=2[300001-750001] b=1[300001-600001] c=1[450001-750001]"),
        ],
    ),
    (
        "KStreamSessionWindowAggregateProcessorTest.shouldLogAndMeterWhenSkippingLateRecordWithZeroGrace",
        Given,
        10,
        &[("x@0 a@0 W0s", ""), ("x@11 W11", "x=1[0s-10] a=1[0s-10]"), ("b@0 W11", "!b@0s")],
    ),
    (
        // The record on time comes a ms earlier than Kafka's.
        "KStreamSessionWindowAggregateProcessorTest.shouldLogAndMeterWhenSkippingLateRecordWithNonzeroGrace",
        Given,
        10,
        &[
            ("x@0 a@0 W0s", ""),
            ("x@10 W9", ""),
            ("b@0 W9", ""),
            ("x@12 W11", "x=1[0s-10] a=1[0s-10] b=1[0s-10]"),
            ("c@0 W11", "!c@0s"),
        ],
    ),
];

#[test]
fn sessions_merge_and_end_as_in_flink_spark_and_kafka_streams() {
    for (origin, marks, gap_ms, steps) in FLINK.iter().chain(SPARK).chain(KAFKA) {
        let gap = Duration::from_millis(*gap_ms);
        check(origin, *marks, steps, |events, _| sums(numbers(events).session(gap)));
    }
}
