//! Windows that have dropped what they could not read, notes on skipped fields, and object files with their shape.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::channel;
use millpond::{BatchContext, StateBackend};
use millpond_testkit::ManualClock;
use millpond_upgrade::{Child, Ending, Fixture, LIMIT, Scenario, kill_self};
use serde::{Deserialize, Deserializer, Serialize, de};

use crate::stored::committed;

/// A payment that cannot be read if it has more than `MOST` cents.
#[derive(Clone, Serialize, Deserialize)]
struct Payment<const MOST: u64> {
    #[serde(deserialize_with = "at_most::<MOST, _>")]
    cents: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    refunded: bool,
}

fn at_most<'de, const MOST: u64, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    Some(u64::deserialize(from)?).filter(|cents| *cents <= MOST).ok_or_else(|| de::Error::custom("too much"))
}

/// Runs a batch with one payment, up to its checkpoint.
fn pay<const MOST: u64>(directory: &Path, batch: u64, time_ms: u64, cents: u64, drops: bool) -> Running {
    let (clock, (pusher, source)) = (Arc::new(ManualClock::at_ms((batch - 1) * 1000)), channel::<(u64, u64)>());
    let context = crate::api::builder("rescued")
        .directory(directory.join("pond"))
        .state_backend(StateBackend::Memory)
        .clock(clock.clone())
        .log_segment_bytes(1 << 20)
        .checkpoint_interval(seconds(1))
        .open(|graph| {
            let (records, payment) =
                (graph.source("in", source), |(_, cents)| ((), Payment::<MOST> { cents, refunded: false }));
            let recent = records.clone().map(payment).window("recent", minutes(1), seconds(1));
            let events =
                records.event_time("time", |record| record.0, Watermarks::bounded_out_of_orderness(seconds(1)));
            let ordered = events.map(payment).in_time_order("ordered");
            let (recent, ordered) =
                if drops { (recent.drop_unreadable(), ordered.drop_unreadable()) } else { (recent, ordered) };
            let sums = recent.map(|(_, paid)| paid.cents).reduce(|a, b| a + b);
            sums.sink("sums", FileSink::text(directory.join("sums")));
            ordered.into_stream().map(|(_, paid)| paid.cents).sink("out", FileSink::text(directory.join("out")));
            Ok(())
        });
    let running = context.expect("it opens").start().expect("it starts");
    pusher.push_blocking((time_ms, cents)).expect("it is logged");
    clock.advance(seconds(1));
    running.await_checkpoint(BatchTime::from_ms(batch * 1000), LIMIT).expect("a checkpoint");
    running
}

fn program(child: &Child) {
    BatchContext::new().parallelize([1000_u64], 1).save_as_object_file("objects").expect("it is saved");
    pay::<100>(Path::new("."), 1, 2000, 50, false).stop().expect("it stops");
    let running = pay::<10>(Path::new("."), 2, 2000, 2, true);
    if child.ending == Ending::Killed {
        kill_self();
    }
    running.stop_gracefully().expect("it stops");
}

fn resume(fixture: &Fixture) {
    pay::<10>(fixture.directory(), 5, 9000, 4, false).stop().expect("it stops");
    let lines = |name| Vec::from_iter(committed(&fixture.path(name)).into_iter().map(|(_, line)| line));
    let mut sums = lines("sums");
    sums.dedup();
    assert_eq!(sums, ["50", "2", "6"]);
    assert_eq!(lines("out"), ["2"]);
    let (batch, objects) = (BatchContext::new(), fixture.path("objects"));
    assert_eq!(batch.object_file::<u64>(&objects).and_then(|rdd| rdd.collect()).expect("its type"), [1000]);
    batch.object_file::<i64>(&objects).and_then(|rdd| rdd.collect()).expect_err("another type");
}

fn test(ending: Ending) {
    let scenario = Scenario {
        name: "rescued",
        covers: &["drop_unreadable", "event::drop_unreadable"],
        program: &program,
        write: &|fixture| {
            fixture.run(fixture.ending, &[]);
            fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
        },
        resume: &resume,
    };
    scenario.test(ending);
}

#[test]
fn rescued_windows_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn rescued_windows_continue_after_a_stop() {
    test(Ending::Stopped);
}
