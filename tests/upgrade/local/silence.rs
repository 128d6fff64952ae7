//! Windows that close in a silence, in a batch that two sinks commit just before a kill, or only one of them.
//!
//! One source has the default watermarks, which the releases have advanced in silence unless they had the edition. The other one
//! always keeps pace. A third source has a record in every batch.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use millpond::StateBackend;
use millpond::event::Watermarks;
use millpond::inspect::committed_to_files;
use millpond::prelude::*;
use millpond::source::{Pusher, channel};
use millpond_engine::testing::TestHooks;
use millpond_testkit::ManualClock;
use millpond_upgrade::{Ending, Fixture, LIMIT, Scenario, has_edition, kill_self};

use crate::api;
use crate::stored::committed;

const SINKS: [&str; 2] = ["first", "second"];

fn time(second: u64) -> BatchTime {
    BatchTime::from_ms(1_700_000_000_000) + seconds(second)
}

struct Program {
    running: Running,
    clock: Arc<ManualClock>,
    events: [Pusher<u64>; 2],
    ticks: Pusher<u64>,
}

impl Program {
    /// With `commits`, the process dies when this many sinks have committed the first batch that closes a window.
    fn start(directory: &Path, now: u64, commits: Option<usize>) -> Program {
        let clock = Arc::new(ManualClock::at_ms(time(now).as_ms()));
        let [(to_plain, plain), (to_paced, paced), (ticks, ticked)] = [(); 3].map(|()| channel::<u64>());
        let builder = api::builder("silence").directory(directory.join("pond")).clock(clock.clone()).partitions(2);
        let builder = builder.state_backend(StateBackend::Memory).log_segment_bytes(1 << 20);
        let builder = builder.test_hooks(TestHooks { unsaved_limit: Some(Duration::MAX), ..TestHooks::default() });
        let context = builder.checkpoint_interval(minutes(600)).graceful_stop_timeout(LIMIT).open(|graph| {
            let marks = Watermarks::ascending().idle_after(seconds(2));
            let windows =
                [("plain", plain, marks), ("paced", paced, api::keep_pace(marks))].map(|(name, source, marks)| {
                    let events = graph.source(name, source);
                    let events = events.event_time(&format!("{name}-time"), |second| time(*second).as_ms(), marks);
                    let counts = events.map(|_| ((), 1_u64)).tumbling(seconds(5));
                    counts.reduce(&format!("{name}-windows"), |a, b| a + b).into_stream().map(
                        move |((_, window), count)| {
                            commits.into_iter().for_each(die_after);
                            format!("{name} {} {count}", (window.start_ms - time(0).as_ms()) / 1000)
                        },
                    )
                });
            let totals = graph.source("ticks", ticked).map(|one| (0_u8, one)).fold_state("total", 0, |a: u64, b| a + b);
            let lines = graph.union(windows).union(totals.map(|(_, total)| format!("tick {total}")));
            for sink in SINKS {
                lines.clone().sink(sink, FileSink::text(directory.join(sink)));
            }
            Ok(())
        });
        Program {
            running: context.expect("it opens").start().expect("it starts"),
            clock,
            events: [to_plain, to_paced],
            ticks,
        }
    }

    fn batch(&self, second: u64, events: &[u64]) {
        for pusher in &self.events {
            events.iter().for_each(|event| pusher.push_blocking(*event).expect("it is logged"));
        }
        self.ticks.push_blocking(1).expect("it is logged");
        self.clock.advance(seconds(1));
        self.running.await_committed(time(second), LIMIT).expect("it commits");
    }
}

fn die_after(commits: usize) {
    static COMMITS: AtomicUsize = AtomicUsize::new(0);
    let count = move || {
        if COMMITS.fetch_add(1, Ordering::SeqCst) + 1 == commits {
            kill_self();
        }
    };
    fail::cfg_callback("files-renamed", count).expect("a failpoint");
}

/// Leaves an open window in the checkpoint, and then a silence.
fn begin(commits: Option<usize>) {
    let first = Program::start(Path::new("."), 0, None);
    first.batch(1, &[0, 1]);
    first.running.stop_gracefully().expect("it stops");
    drop(first);
    let second = Program::start(Path::new("."), 5, commits);
    (6..=20).for_each(|batch| second.batch(batch, &[]));
    second.running.stop_gracefully().expect("it stops");
}

fn lines(fixture: &Fixture, sink: &str, start: &str) -> Vec<String> {
    let lines = committed(&fixture.path(sink)).into_iter();
    lines.filter_map(|(_, line)| Some(line.strip_prefix(start)?.to_owned())).collect()
}

/// Starts today's program, which dies at the `passes`th time that it reaches a point.
fn start_and_die(point: &str, passes: &str, control: &str) {
    let (passed, passes) = (AtomicUsize::new(0), passes.parse::<usize>().expect("a number"));
    let die = move || {
        if passed.fetch_add(1, Ordering::SeqCst) + 1 == passes {
            kill_self();
        }
    };
    fail::cfg_callback(point, die).and(fail::cfg(control, "return")).expect("failpoints");
    Program::start(Path::new("."), 25, None).running.stop_gracefully().expect("it stops");
}

/// `kills` are the arguments of [`start_and_die`] for the first starts.
fn resume(fixture: &Fixture, is_apart: bool, kills: &[[&str; 3]]) {
    let batches = SINKS.map(|sink| committed_to_files(&fixture.path(sink)).expect("intact").expect("a cursor").batch);
    assert_eq!(batches[0] != batches[1], is_apart);
    let ahead = SINKS[usize::from(batches[0] < batches[1])];
    assert_eq!(lines(fixture, ahead, "paced "), ["0 2"]);
    assert_eq!(lines(fixture, ahead, "plain ").is_empty(), has_edition());
    let ticks = lines(fixture, ahead, "tick ").len();

    kills.iter().for_each(|kill| fixture.run(Ending::Killed, kill));
    let program = Program::start(fixture.directory(), 29, None);
    program.batch(30, &[100, 101, 102]);
    program.batch(31, &[110]);
    program.running.stop_gracefully().expect("it stops");
    for sink in SINKS {
        for windows in ["plain ", "paced "] {
            assert_eq!(lines(fixture, sink, windows), ["0 2", "100 3"], "{windows}in {sink}");
        }
        assert_eq!(lines(fixture, sink, "tick "), Vec::from_iter((1..=ticks + 2).map(|total| total.to_string())));
    }
}

fn test(name: &str, commits: usize, ending: Ending, kills: &[[&str; 3]]) {
    let scenario = Scenario {
        name,
        covers: &[],
        program: &|child| match &child.arguments[..] {
            [point, passes, control] => start_and_die(point, passes, control),
            _ => begin((child.ending == Ending::Killed).then_some(commits)),
        },
        write: &|fixture| {
            fixture.run(fixture.ending, &[]);
            fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
        },
        resume: &|fixture| resume(fixture, commits < SINKS.len(), kills),
    };
    scenario.test(ending);
}

#[test]
fn a_window_that_has_closed_in_a_silence_comes_once_after_a_kill() {
    test("silence", 2, Ending::Killed, &[]);
}

#[test]
fn a_window_that_has_closed_in_a_silence_comes_once_after_a_stop() {
    test("silence", 2, Ending::Stopped, &[]);
}

#[test]
fn a_sink_that_a_kill_has_left_behind_gets_the_same_results_as_the_other() {
    test("sinks-apart", 1, Ending::Killed, &[]);
}

#[test]
fn nc10_each_sink_has_each_result_once_if_the_first_starts_are_killed_too() {
    for kill in
        [["recovery-state-opened", "1", "none"], ["files-renamed", "1", "none"], ["manifest-renamed", "2", "none"]]
    {
        test("sinks-apart", 1, Ending::Killed, &[kill]);
    }
}

#[test]
#[should_panic = "plain in "]
fn control_nc10_fails_if_plans_without_results_are_skipped() {
    test("sinks-apart", 1, Ending::Killed, &[["manifest-renamed", "1", "break-earlier-plans-skipped"]]);
}
