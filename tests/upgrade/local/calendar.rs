//! Windows of the calendar, and a watermark that has not decided yet whether a clock is wrong.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use millpond::event::{Period, Watermarks};
use millpond::sink::FileSink;
use millpond::source::channel;
use millpond::{BatchTime, StateBackend, seconds};
use millpond_testkit::ManualClock;
use millpond_upgrade::{Ending, LIMIT, Scenario, kill_self};

use crate::stored::committed;

const HOUR_MS: u64 = 3_600_000;

/// Counts the records of each day. A record is an hour since 1970, and the batches follow the second `first`.
fn run(directory: &Path, first: u64, batches: [Vec<u64>; 2], ending: Ending) {
    let time = |batch: u64| BatchTime::from_ms(1000 * HOUR_MS + (first + batch) * 1000);
    let (clock, (pusher, source)) = (Arc::new(ManualClock::at_ms(time(0).as_ms())), channel::<u64>());
    let context = crate::api::builder("calendar")
        .directory(directory.join("pond"))
        .state_backend(StateBackend::Memory)
        .clock(clock.clone())
        .log_segment_bytes(1 << 20)
        .checkpoint_interval(seconds(2))
        .graceful_stop_timeout(LIMIT)
        .open(|graph| {
            let hours = graph.source("in", source).event_time(
                "time",
                |hour| hour * HOUR_MS,
                Watermarks::ascending().stand_still(),
            );
            let days = hours.map(|_| ((), 1_u64)).calendar(Period::Day, "Asia/Tokyo").reduce("days", |a, b| a + b);
            days.map(|(_, count)| count).sink("out", FileSink::text(directory.join("out")));
            Ok(())
        });
    let running = context.expect("it opens").start().expect("it starts");
    if first > 0 {
        // A push would otherwise race with the batch that follows the downtime.
        running.await_committed(time(0), LIMIT).expect("it catches up");
    }
    for (batch, hours) in (1..).zip(batches) {
        hours.into_iter().for_each(|hour| pusher.push_blocking(hour).expect("it is logged"));
        clock.advance(seconds(1));
        running.await_committed(time(batch), LIMIT).expect("it commits");
    }
    if ending == Ending::Killed {
        running.await_checkpoint(time(2), LIMIT).expect("a checkpoint");
        kill_self()
    }
    running.stop_gracefully().expect("it stops");
}

fn test(ending: Ending) {
    let scenario = Scenario {
        name: "calendar",
        covers: &["event::calendar"],
        program: &|child| run(Path::new("."), 0, [(0..20).collect(), vec![500]], child.ending),
        write: &|fixture| {
            fixture.run(fixture.ending, &[]);
            fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
        },
        resume: &|fixture| {
            // Only the stored neighbours show that 501 is wrong.
            run(fixture.directory(), 5, [vec![501], (20..40).collect()], Ending::Stopped);
            let days: Vec<String> = committed(&fixture.path("out")).into_iter().map(|(_, line)| line).collect();
            assert_eq!(days, ["15", "24"]);
        },
    };
    scenario.test(ending);
}

#[test]
fn calendar_days_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn calendar_days_continue_after_a_stop() {
    test(Ending::Stopped);
}
