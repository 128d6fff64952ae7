//! Tumbling and sliding windows. Windows do not begin before 1970 here, so the times of some cases are 10 s later.

use std::time::Duration;

use super::Marks::{Bounds, Given};
use super::{Marks, Step, check, numbers, sums};

/// Origin, marks, and size and slide in ms.
type Case = (&'static str, Marks, (u64, u64), &'static [Step]);

const FLINK: &[Case] = &[
    (
        "WindowOperatorTest.testTumblingEventTimeWindows",
        Given,
        (3000, 3000),
        &[
            ("b@3999 b@3s a@20 a@0 a@999 b@1998 b@1999 b@1s W1s", ""),
            ("W2s", ""),
            ("W3s", "a=3[0s-3s] b=3[0s-3s]"),
            ("W4s", ""),
            ("W5s", ""),
            ("W6s", "b=2[3s-6s]"),
            ("W7s", ""),
        ],
    ),
    (
        "WindowOperatorTest.testSlidingEventTimeWindows",
        Given,
        (3000, 1000),
        &[
            ("b@13999 b@13s a@10020 a@10s a@10999 b@11998 b@11999 b@11s W11s", "a=3[8s-11s]"),
            ("W12s", "a=3[9s-12s] b=3[9s-12s]"),
            ("W13s", "a=3[10s-13s] b=3[10s-13s]"),
            ("W14s", "b=5[11s-14s]"),
            ("W15s", "b=2[12s-15s]"),
            ("W16s", "b=2[13s-16s]"),
            ("W17s", ""),
        ],
    ),
    (
        "WindowOperatorTest.testDropDueToLatenessTumbling",
        Given,
        (2000, 2000),
        &[
            ("b@1s W1986", ""),
            // Older than the watermark, but the window is open.
            ("b@1980 W2s", "b=2[0s-2s]"),
            ("b@1998 b@2001 W3s", "!b@1998"),
            ("W4s", "b=1[2s-4s]"),
        ],
    ),
    (
        "after WindowOperatorTest.testDropDueToLatenessTumbling, in the last ms",
        Given,
        (2000, 2000),
        &[
            ("a@1s W1999", ""),
            ("a@1999 b@1999", ""),
            ("W2s", "a=2[0s-2s] b=1[0s-2s]"),
            ("a@1999 b@1999", "!a@1999 !b@1999"),
        ],
    ),
    (
        "WindowOperatorTest.testDropDueToLatenessSliding",
        Given,
        (3000, 1000),
        &[
            ("b@11s W12s", "b=1[9s-12s]"),
            ("b@12s W13001", "b=2[10s-13s]"),
            // The first window of 12400 is closed, the two others are not.
            (
                "a@13001 b@12400 b@12400 a@13001 b@13900 W16001",
                "b=5[11s-14s] a=2[11s-14s] b=4[12s-15s] a=2[12s-15s] b=1[13s-16s] a=2[13s-16s]",
            ),
            ("a@13001 W35001", "!a@13001"),
        ],
    ),
    (
        // The last window that ends before the end of time, which is a quarter of Flink's here.
        "WindowOperatorTest.testCleanupTimeOverflow",
        Given,
        (1000, 1000),
        &[
            ("a@4611686018427386153 W4611686018427386403", ""),
            ("W4611686018427387s", "a=1[4611686018427386s-4611686018427387s]"),
        ],
    ),
    (
        "TumblingEventTimeWindowsTest.testWindowAssignment",
        Given,
        (5000, 5000),
        &[("a@0 b@4999 c@5s W5s", "a=1[0s-5s] b=1[0s-5s]"), ("W10s", "c=1[5s-10s]")],
    ),
    (
        "SlidingEventTimeWindowsTest.testWindowAssignment",
        Given,
        (5000, 1000),
        &[(
            "a@10s b@14999 c@15s W30s",
            "a=1[6s-11s] a=1[7s-12s] a=1[8s-13s] a=1[9s-14s] a=1[10s-15s]
             b=1[10s-15s] b=1[11s-16s] b=1[12s-17s] b=1[13s-18s] b=1[14s-19s]
             c=1[11s-16s] c=1[12s-17s] c=1[13s-18s] c=1[14s-19s] c=1[15s-20s]",
        )],
    ),
];

const SPARK: &[Case] = &[
    (
        "EventTimeWatermarkSuite.event time and watermark metrics",
        Bounds(10, 0),
        (5000, 5000),
        &[("a@15s", ""), ("a@10s a@12s a@14s", ""), ("a@25s", "a=3[10s-15s]")],
    ),
    (
        "EventTimeWatermarkSuite.event time and watermark metrics with Trigger.Once (SPARK-24699)",
        Bounds(10, 0),
        (5000, 5000),
        &[
            ("a@15s", ""),
            ("a@10s a@12s a@14s", ""),
            ("a@25s", "a=3[10s-15s]"),
            ("a@50s", "a=1[15s-20s] a=1[25s-30s]"),
            ("a@50s", ""),
        ],
    ),
    (
        "EventTimeWatermarkSuite.append mode",
        Bounds(10, 0),
        (5000, 5000),
        &[("a@10s..15s", ""), ("a@25s", "a=5[10s-15s]"), ("a@10s", "!a@10s")],
    ),
    (
        "EventTimeWatermarkSuite.update mode",
        Bounds(10, 0),
        (5000, 5000),
        &[
            ("a@10s..15s", ""),
            ("a@25s", "a=5[10s-15s]"),
            ("a@10s a@25s", "!a@10s"),
            ("a@40s", "a=1[15s-20s] a=2[25s-30s]"),
        ],
    ),
    (
        "EventTimeWatermarkSuite.recovery",
        Bounds(10, 0),
        (5000, 5000),
        &[
            ("a@10s..15s", ""),
            ("a@25s", "a=5[10s-15s]"),
            ("a@10s a@27s a@30s", "!a@10s a=1[15s-20s]"),
            ("a@17s", "!a@17s"),
            ("a@40s", "a=2[25s-30s]"),
        ],
    ),
    (
        "EventTimeWatermarkSuite.group by on raw timestamp",
        Bounds(10, 0),
        (1, 1),
        &[("a@10s", ""), ("a@25s", "a=1[10s-10001]")],
    ),
    (
        // Two years and five months.
        "EventTimeWatermarkSuite.delay in months and years handled correctly",
        Bounds(76_204_800, 0),
        (5000, 5000),
        &[
            ("a@1714996800s", ""),
            ("a@1714996800s", ""),
            ("a@1638792005s a@1791201605s", "a=1[1638792005s-1638792010s] a=2[1714996800s-1714996805s]"),
        ],
    ),
];

#[test]
fn windows_close_as_in_flink_and_spark() {
    for (origin, marks, (size_ms, slide_ms), steps) in FLINK.iter().chain(SPARK) {
        let (size, slide) = (Duration::from_millis(*size_ms), Duration::from_millis(*slide_ms));
        check(origin, *marks, steps, |events, _| sums(numbers(events).sliding(size, slide)));
    }
}
