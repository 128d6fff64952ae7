//! Tables from records that carry their key.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use millpond::sink::FileSink;
use millpond::source::{ChannelSource, channel};
use millpond::{BatchTime, DStream, Graph, StateBackend, seconds};
use millpond_testkit::ManualClock;
use millpond_upgrade::{Ending, LIMIT, Scenario, kill_self};

use crate::stored::committed;

pub(crate) type Change = (u8, Option<u64>);
type Pipeline = for<'g> fn(&Graph<'g>, ChannelSource<Change>) -> DStream<'g, String>;

/// Returns what each change has replaced, in a table and in a copy of it.
fn replaced<'g>(graph: &Graph<'g>, source: ChannelSource<Change>) -> DStream<'g, String> {
    let table = graph.table("in", source);
    let both = table.differences().join(table.updates().to_table("copy").differences());
    both.map(|(_, (row, copy))| format!("{:?} {:?}", row.before, copy.before))
}

/// The batches follow the second `first`.
fn run(pipeline: Pipeline, directory: &Path, first: u64, changes: [Change; 3], ending: Ending) {
    let time = |batch: u64| BatchTime::from_ms((1000 + first + batch) * 1000);
    let (clock, (pusher, source)) = (Arc::new(ManualClock::at_ms(time(0).as_ms())), channel());
    let builder = crate::api::builder("tables").directory(directory.join("pond")).clock(clock.clone());
    let builder =
        builder.state_backend(StateBackend::Memory).log_segment_bytes(1 << 20).checkpoint_interval(seconds(2));
    let context = builder.graceful_stop_timeout(LIMIT).open(|graph| {
        pipeline(graph, source).sink("out", FileSink::text(directory.join("out")));
        Ok(())
    });
    let running = context.expect("it opens").start().expect("it starts");
    if first > 0 {
        // A push would otherwise race with the batch that follows the downtime.
        running.await_committed(time(0), LIMIT).expect("it catches up");
    }
    for (batch, change) in (1..).zip(changes) {
        pusher.push_blocking(change).expect("it is logged");
        clock.advance(seconds(1));
        running.await_committed(time(batch), LIMIT).expect("it commits");
    }
    if ending == Ending::Killed {
        running.await_checkpoint(time(2), LIMIT).expect("a checkpoint");
        kill_self()
    }
    running.stop_gracefully().expect("it stops");
}

/// Three changes are in the fixture, and three follow it.
pub(crate) fn continue_changes<const N: usize>(
    name: &str,
    covers: &[&str],
    pipeline: Pipeline,
    output: [&str; N],
    ending: Ending,
) {
    let scenario = Scenario {
        name,
        covers,
        program: &|child| run(pipeline, Path::new("."), 0, [(1, Some(10)), (2, Some(20)), (2, None)], child.ending),
        write: &|fixture| {
            fixture.run(fixture.ending, &[]);
            fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
        },
        resume: &|fixture| {
            run(pipeline, fixture.directory(), 5, [(1, None), (2, Some(21)), (3, None)], Ending::Stopped);
            let lines: Vec<String> = committed(&fixture.path("out")).into_iter().map(|(_, line)| line).collect();
            assert_eq!(lines, output);
        },
    };
    scenario.test(ending);
}

fn test(ending: Ending) {
    let output = ["None None", "None None", "Some(20) Some(20)", "Some(10) Some(10)", "None None"];
    continue_changes("keyed-tables", &["table", "to_table"], replaced, output, ending);
}

#[test]
fn keyed_tables_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn keyed_tables_continue_after_a_stop() {
    test(Ending::Stopped);
}
