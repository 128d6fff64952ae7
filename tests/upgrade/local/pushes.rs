//! The ids of pushes, and the gaps in their sequence numbers: in a checkpoint, in a plan and in blocks.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use millpond::sink::FileSink;
use millpond::source::{Pusher, channel};
use millpond::{BatchTime, Running, StateBackend, seconds};
use millpond_testkit::ManualClock;
use millpond_upgrade::{Child, Ending, Fixture, LIMIT, Scenario, kill_self};

use crate::stored::committed;

fn start(directory: &Path, clock: Arc<ManualClock>) -> (Running, Pusher<u64>) {
    let (pusher, source) = channel();
    let builder = crate::api::builder("pushes").directory(directory.join("pond")).clock(clock);
    let builder = builder.state_backend(StateBackend::Memory).log_segment_bytes(1 << 20).partitions(2);
    let context = builder.checkpoint_interval(seconds(2)).graceful_stop_timeout(LIMIT).open(|graph| {
        graph.source("in", source.id_retention(seconds(60))).sink("out", FileSink::text(directory.join("out")));
        Ok(())
    });
    (context.expect("it opens").start().expect("it starts"), pusher)
}

fn push(pusher: &Pusher<u64>, round: u64) {
    pusher.push_with_id_blocking(&round.to_string(), round).expect("it is logged");
    pusher.push_once_blocking("till", 10 * round, 10 * round).expect("it is logged");
}

fn program(child: &Child) {
    let clock = Arc::new(ManualClock::at_ms(0));
    let (running, pusher) = start(Path::new("."), clock.clone());
    for round in 1..=3 {
        push(&pusher, round);
        clock.advance(seconds(1));
        running.await_committed(BatchTime::from_ms(round * 1000), LIMIT).expect("it commits");
    }
    running.await_checkpoint(BatchTime::from_ms(2000), LIMIT).expect("a checkpoint");
    push(&pusher, 4);
    match child.ending {
        Ending::Killed => kill_self(),
        Ending::Stopped => running.stop_gracefully().expect("it stops"),
    }
}

fn resume(fixture: &Fixture) {
    let (running, pusher) = start(fixture.directory(), Arc::new(ManualClock::at_ms(9000)));
    (1..=5).for_each(|round| push(&pusher, round));
    pusher.push_once_blocking("till", 15, 15).expect_err("it was passed over");
    running.stop_gracefully().expect("it stops");
    let records: Vec<String> = committed(&fixture.path("out")).into_iter().map(|(_, line)| line).collect();
    assert_eq!(records, ["1", "10", "2", "20", "3", "30", "4", "40", "5", "50"]);
}

fn test(ending: Ending) {
    let write = &|fixture: &Fixture| {
        fixture.run(fixture.ending, &[]);
        fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
    };
    Scenario { name: "pushes", covers: &["ChannelSource"], program: &program, write, resume: &resume }.test(ending);
}

#[test]
fn ids_and_gaps_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn ids_and_gaps_continue_after_a_stop() {
    test(Ending::Stopped);
}
