//! The input of a pipeline, its expected output, and the steps that write and continue its fixture.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};
use std::{fs, panic, thread};

use millpond_upgrade::{Ending, Fixture, LIMIT};

use crate::program::{Phase, Program, STOP};

/// The input is the numbers from 0 to 79, in rounds that have one number for each key.
pub(crate) const KEYS: u64 = 16;
/// The last number that the writer of a fixture gets.
pub(crate) const LAST_WRITTEN: u64 = 47;

/// Returns the output for the first `count` numbers.
pub(crate) fn expected(count: u64) -> Vec<String> {
    (0..count).map(line_of).collect()
}

pub(crate) fn line_of(number: u64) -> String {
    let sum: u64 = (0..=number).filter(|other| other % KEYS == number % KEYS).sum();
    format!("{number:02} {sum}")
}

pub(crate) fn sorted_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

/// Returns the files below a directory, without the entries whose names begin with one of `hidden`.
pub(crate) fn files_below(directory: &Path, hidden: &[&str]) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().map(Result::unwrap);
    let shown =
        entries.filter(|entry| !hidden.iter().any(|start| entry.file_name().to_string_lossy().starts_with(start)));
    let paths = shown.map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path, hidden) } else { vec![path] }).collect()
}

/// Returns the sorted lines that a sink of files or objects has published.
pub(crate) fn lines_in(directory: &Path) -> Vec<String> {
    let texts = files_below(directory, &["_", "."]).into_iter().map(|file| fs::read_to_string(file).unwrap());
    sorted_lines(&texts.collect::<String>())
}

/// An application in a fixture, as the test sees it.
pub(crate) struct Pipeline<'a> {
    pub(crate) fixture: &'a Fixture,
    pub(crate) name: &'a str,
    /// What the program needs to reach its servers.
    pub(crate) servers: Vec<String>,
    pub(crate) feed: &'a (dyn Fn(Range<u64>) + Sync),
    /// Returns the committed output, sorted.
    pub(crate) output: &'a (dyn Fn() -> Vec<String> + Sync),
}

/// [`write`] or [`resume`].
pub(crate) type Step = fn(&Pipeline<'_>);

/// Leaves the first round in a checkpoint. After a kill, the second is committed, and the end of the third only planned.
pub(crate) fn write(pipeline: &Pipeline<'_>) {
    (pipeline.feed)(0..16);
    pipeline.run(Phase::First, |child| child.wait_for(16, pipeline.output));
    pipeline.run(Phase::Second, |child| {
        (pipeline.feed)(16..32);
        child.wait_for(32, pipeline.output);
        (pipeline.feed)(32..48);
        if pipeline.fixture.ending == Ending::Stopped {
            child.wait_for(48, pipeline.output);
        }
    });
}

/// Checks that the fixture is as [`write`] says, and continues it with two more rounds.
pub(crate) fn resume(pipeline: &Pipeline<'_>) {
    let (name, before) = (pipeline.name, (pipeline.output)());
    let to_replay = millpond::inspect::inspect(&pipeline.fixture.path(name)).unwrap().records_to_replay;
    match pipeline.fixture.ending {
        Ending::Stopped => assert_eq!((before, to_replay), (expected(48), 0), "{name}"),
        Ending::Killed => {
            assert!(before.starts_with(&expected(32)) && before.len() < 48, "{name}: {before:?}");
            // A release replays all since its checkpoint, and a later build only what has not committed.
            let committed = before.len() as u64;
            assert!(16 + to_replay > committed || committed + to_replay == 48, "{name} replays {to_replay} records");
        }
    }
    pipeline.finish(|_| ());
}

impl Pipeline<'_> {
    /// Feeds one round before the start and one after it, and checks all output.
    pub(crate) fn finish(&self, before_stop: impl FnOnce(&RunningChild) + Send) {
        (self.feed)(48..64);
        self.run(Phase::Resumed, |child| {
            child.wait_for(64, self.output);
            (self.feed)(64..80);
            child.wait_for(80, self.output);
            before_stop(child);
        });
        assert_eq!((self.output)(), expected(80), "{}", self.name);
    }

    /// Runs the program during `steps`. Then it is stopped, unless it is to be killed.
    pub(crate) fn run(&self, phase: Phase, steps: impl FnOnce(&RunningChild) + Send) {
        println!("starting {}", self.name);
        let ending = if phase == Phase::Second { self.fixture.ending } else { Ending::Stopped };
        thread::scope(|scope| {
            let (_while_running, ended) = channel();
            scope.spawn(move || {
                let outcome = panic::catch_unwind(panic::AssertUnwindSafe(|| steps(&RunningChild { ended })));
                if ending == Ending::Stopped || outcome.is_err() {
                    fs::write(self.fixture.path(STOP), "").unwrap();
                }
                outcome.unwrap_or_else(|panic| panic::resume_unwind(panic));
            });
            self.fixture.run(ending, &[&Program::argument(self.name, &self.servers, phase)]);
        });
    }
}

pub(crate) struct RunningChild {
    ended: Receiver<()>,
}

impl RunningChild {
    /// Waits until `read` returns at least `count` lines. Fails at once if the child ends.
    pub(crate) fn wait_for(&self, count: usize, read: impl Fn() -> Vec<String>) {
        let deadline = Instant::now() + LIMIT;
        loop {
            let is_running = self.ended.recv_timeout(Duration::from_millis(150)) == Err(RecvTimeoutError::Timeout);
            let lines = read();
            if lines.len() >= count {
                return;
            }
            assert!(is_running && Instant::now() < deadline, "expected {count} lines, found {lines:?}");
        }
    }
}
