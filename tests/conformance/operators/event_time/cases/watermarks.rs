//! The watermark after each batch. Flink's is the last time that is complete, ours the first that may not be: one ms later.

use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use millpond::event::Watermarks;
use millpond::listen::{BatchInfo, StreamingListener};
use millpond::{milliseconds, seconds};

use super::{Step, parse, time};
use crate::support::*;

/// Origin, settings of both sides, and inputs with the watermark after them. `-`: there is none yet.
type Case = (&'static str, [Watermarks; 2], &'static [Step]);

struct Watch(Sender<Option<u64>>);

impl StreamingListener for Watch {
    fn on_batch_completed(&mut self, batch: &BatchInfo) {
        let windows = batch.operators.iter().find(|operator| &*operator.name == "windows");
        let _ = self.0.send(windows.expect("the operator ran").watermark_ms);
    }
}

/// Checks the watermark of a union of both sides, or of the left one only. The context is opened again before each `restart`.
fn check((origin, settings, steps): &Case, has_right: bool) {
    let bench = Bench::new();
    let inputs = || steps.iter().filter(|(input, _)| *input != "restart").map(|(input, _)| parse(input));
    let queues =
        [queue_of(inputs().map(|batch| batch.left).collect()), queue_of(inputs().map(|batch| batch.right).collect())];
    let (sender, watermarks) = channel();
    let start = || {
        let context = bench.builder().listener(Watch(sender.clone())).open(|graph| {
            let side = |name: &str, number: usize| {
                let events = graph.source(name, source(&queues[number]));
                events.event_time(
                    &format!("{name}-time"),
                    |event| event.2,
                    settings[number].at_most_ahead(Duration::MAX),
                )
            };
            let mut events = side("left", 0);
            if has_right {
                events = events.union(side("right", 1));
            }
            let windows = events.map(|(key, ..)| (key, 1_u64)).tumbling(seconds(1)).reduce("windows", |a, b| a + b);
            windows.sink("out", bench.collection.sink());
            Ok(())
        });
        context.and_then(millpond::StreamingContext::start).expect("the pipeline starts")
    };
    let mut running = start();
    for (number, (input, expected)) in steps.iter().enumerate() {
        if *input == "restart" {
            running.stop().expect("it stops");
            running = start();
            continue;
        }
        bench.tick(&running);
        let found = watermarks.recv_timeout(LIMIT).expect("the listener hears of the batch");
        assert_eq!(found.map_or("-".to_owned(), time), *expected, "{origin}, step {} `{input}`", number + 1);
    }
    running.stop().expect("it stops");
}

#[test]
fn the_watermark_of_one_source_is_that_of_flink() {
    let bound = Watermarks::bounded_out_of_orderness(milliseconds(10));
    let idle = Watermarks::ascending().idle_after(seconds(2)).keep_pace();
    let cases: &[Case] = &[
        ("BoundedOutOfOrdernessWatermarksTest.testWatermarkBeforeEvent", [bound; 2], &[("", "-"), ("", "-")]),
        ("BoundedOutOfOrdernessWatermarksTest.testWatermarkAfterEvent", [bound; 2], &[("a@1337", "1327")]),
        (
            "BoundedOutOfOrdernessWatermarksTest.testWatermarkAfterNonMonotonousEvents",
            [bound; 2],
            &[("a@12345 a@12300 a@12340 a@12280", "12335"), ("a@12300", "12335"), ("a@12346", "12336")],
        ),
        (
            "BoundedOutOfOrdernessWatermarksTest.testRepeatedProbe",
            [bound; 2],
            &[("a@723456", "723446"), ("", "723446")],
        ),
        (
            // In Flink, the watermark of an idle source stays. With `keep_pace`, it advances by a second for each batch.
            "WatermarksWithIdlenessTest.testIdleActiveIdle",
            [idle; 2],
            &[
                ("a@10s", "10s"),
                ("", "10s"),
                ("", "10s"),
                ("", "11s"),
                ("", "12s"),
                ("a@11s", "12s"),
                ("", "12s"),
                ("", "12s"),
                ("", "13s"),
            ],
        ),
        ("WatermarksWithIdlenessTest.testIdleWithoutEvents", [idle; 2], &[("", "-"), ("", "-"), ("", "-"), ("", "-")]),
    ];
    cases.iter().for_each(|case| check(case, false));
}

#[test]
fn the_watermark_of_two_sources_is_that_of_flink_and_spark() {
    let idle = Watermarks::ascending().idle_after(seconds(2)).keep_pace();
    let bound = |bound_s| Watermarks::bounded_out_of_orderness(seconds(bound_s)).wait_for_idle();
    let cases: &[Case] = &[
        (
            "WatermarkOutputMultiplexerTest.whenImmediateOutputBecomesIdleWatermarkAdvances",
            [idle; 2],
            &[("a@2s / a@5s", "2s"), ("/ a@5s", "2s"), ("/ a@5s", "2s"), ("/ a@5s", "5s")],
        ),
        (
            "WatermarkOutputMultiplexerTest.combinedWatermarkDoesNotRegressWhenIdleOutputRegresses",
            [idle; 2],
            &[
                ("a@2s / a@5s", "2s"),
                ("/ a@5s", "2s"),
                ("/ a@5s", "2s"),
                ("/ a@5s", "5s"),
                ("a@3s / a@6s", "5s"),
                ("a@7s / a@6s", "6s"),
            ],
        ),
        (
            // When all partitions are idle, the watermark advances, as above.
            "WatermarkOutputMultiplexerTest.whenAllImmediateOutputsBecomeIdleWatermarkAdvances",
            [idle; 2],
            &[("a@5s / a@2s", "2s"), ("", "2s"), ("", "2s"), ("", "6s"), ("", "7s")],
        ),
        (
            // After its restart Spark waits at 185 s until the first source has come to 200 s once more.
            "EventTimeWatermarkSuite.watermark with 2 streams",
            [bound(10), bound(5)],
            &[
                ("a@11s", "-"),
                ("/ a@6s", "1s"),
                ("/ a@8s", "1s"),
                ("a@21s", "3s"),
                ("/ a@17s a@28s a@39s", "11s"),
                ("a@31s", "21s"),
                ("a@41s", "31s"),
                ("a@51s", "34s"),
                ("a@100s / a@100s", "90s"),
                ("a@120s / a@110s", "105s"),
                ("a@130s / a@125s", "120s"),
                ("a@100s / a@100s", "120s"),
                ("a@140s / a@100s", "120s"),
                ("a@100s / a@135s", "130s"),
                ("a@200s / a@190s", "185s"),
                ("restart", ""),
                ("/ a@200s", "190s"),
            ],
        ),
        (
            "EventTimeWatermarkSuite.MultipleWatermarkPolicy: min",
            [bound(10), bound(15)],
            &[
                ("a@20s / a@30s", "10s"),
                ("restart", ""),
                ("", "10s"),
                ("a@120s / a@130s", "110s"),
                ("/ a@150s", "110s"),
            ],
        ),
    ];
    cases.iter().for_each(|case| check(case, true));
}
