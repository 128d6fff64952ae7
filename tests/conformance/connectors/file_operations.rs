//! Does to input files what people and tools do, at random, with stops and crashes in between. A model says which lines
//! must arrive.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use millpond::listen::{ReceiverInfo, StreamingListener};
use millpond::source::FileSource;
use millpond::{Running, StateBackend, StreamingContext, seconds};
use millpond_testkit::ManualClock;
use proptest::prelude::*;
use proptest::sample::select;

use crate::support::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    MoveIn,
    WriteSlowly,
    Append,
    AppendSlowly,
    CopyToAnotherName,
    CopyLongerVersionOver,
    Rsync,
    Touch,
    Link,
    Symlink,
    Rename,
    RenameDirectory,
    ReuseName,
    Redirect,
    MoveToNewDisk,
    Rotate,
    CopyTruncate,
    Compress,
    TruncateUnread,
}
use Operation::*;

#[rustfmt::skip]
const OPERATIONS: [Operation; 19] = [
    MoveIn, WriteSlowly, Append, AppendSlowly, CopyToAnotherName, CopyLongerVersionOver, Rsync, Touch, Link, Symlink, Rename,
    RenameDirectory, ReuseName, Redirect, MoveToNewDisk, Rotate, CopyTruncate, Compress, TruncateUnread,
];

/// What happens in the middle of an operation, and after it.
#[derive(Clone, Copy, Debug)]
enum Pause {
    Nothing,
    Batch,
    Stop,
    BatchAndCrash,
}

#[derive(Clone, Default)]
struct Reports(Arc<Mutex<Vec<String>>>);

impl StreamingListener for Reports {
    fn on_receiver_error(&mut self, receiver: &ReceiverInfo) {
        self.0.lock().unwrap().extend(receiver.error.clone());
    }
}

struct World {
    bench: Bench,
    running: Option<Running>,
    /// Whether the pattern matches rotated logs, the log stores content, and plans list only changed positions.
    settings: [bool; 3],
    directory: PathBuf,
    logs: Vec<String>,
    counter: usize,
    expected: BTreeMap<String, usize>,
    reports: Reports,
    /// The operations since the last batch.
    unseen: Vec<Operation>,
}

impl World {
    fn new(settings: [bool; 3]) -> Self {
        // The clock is ahead of the mtimes that the system gives to files.
        let bench = Bench { clock: Arc::new(ManualClock::at_ms(4_000_000_000_000)), ..Bench::new() };
        let (directory, (logs, expected, reports, unseen)) =
            (bench.directory.path().join("in/day"), Default::default());
        fs::create_dir_all(&directory).unwrap();
        let mut world =
            World { bench, running: None, settings, directory, logs, counter: 0, expected, reports, unseen };
        world.batch();
        world.apply(MoveIn, 0, Pause::Batch);
        world
    }

    fn batch(&mut self) {
        let [matches_all, logs_content, lists_changes] = self.settings;
        let pattern =
            format!("{}/in/*/*{}", self.bench.directory.path().display(), if matches_all { "" } else { ".log" });
        let running = self.running.get_or_insert_with(|| {
            let source = FileSource::glob(pattern).log_content_bytes(usize::from(logs_content) << 20);
            let source = source.remembered_files_limit(if lists_changes { 1 } else { 1000 });
            let builder = self.bench.builder().state_backend(StateBackend::Memory).log_segment_bytes(1 << 20);
            let context = builder.listener(self.reports.clone()).checkpoint_interval(seconds(4)).open(|graph| {
                let counts = graph.source("lines", source).map(|line| (line, 1_usize));
                counts
                    .fold_state("counts", 0, |count: usize, one| count + one)
                    .sink("out", self.bench.collection.sink());
                Ok(())
            });
            context.and_then(StreamingContext::start).expect("it starts")
        });
        self.bench.tick(running);
        self.unseen.clear();
    }

    fn pause(&mut self, pause: Pause) {
        if matches!(pause, Pause::Batch | Pause::BatchAndCrash) {
            self.batch();
        }
        match pause {
            Pause::Stop => self.running.take().iter().for_each(|running| running.stop_gracefully().unwrap()),
            Pause::BatchAndCrash => self.running.take().unwrap().stop().unwrap(),
            _ => {}
        }
    }

    fn number(&mut self) -> usize {
        self.counter += 1;
        self.counter
    }

    fn expect(&mut self, text: String) -> String {
        text.lines().for_each(|line| *self.expected.entry(line.into()).or_default() += 1);
        text
    }

    /// Returns new lines that must arrive. Some make a file longer than the samples of its text.
    fn lines(&mut self) -> String {
        let n = self.number();
        self.expect(format!("{n} first\n{n} {} last\n", "-".repeat(n % 3 * 700)))
    }

    fn new_log(&mut self) -> PathBuf {
        let name = format!("f{}.log", self.number());
        self.logs.push(name.clone());
        self.directory.join(name)
    }

    fn move_in(&self, path: &Path, text: &str) {
        let aside = self.bench.directory.path().join("aside");
        fs::write(&aside, text).unwrap();
        fs::rename(aside, path).unwrap();
    }

    fn append_slowly(&mut self, path: &Path, text: &str, pause: Pause) {
        let (most, end) = text.split_at(text.len() - 3);
        append(path, most);
        self.pause(pause);
        append(path, end);
    }

    /// Lets the source catch up where an operation would otherwise destroy the evidence of an earlier one.
    fn prepare(&mut self, operation: Operation) {
        let groups = [
            &[Rename, RenameDirectory, MoveIn, WriteSlowly, CopyToAnotherName][..],
            &[Rotate, CopyTruncate, Compress],
            &[Rsync, MoveToNewDisk],
        ];
        let group = |operation| groups.iter().position(|group| group.contains(&operation));
        let conflicts = |earlier: &Operation| group(*earlier).zip(group(operation)).is_some_and(|(a, b)| a != b);
        let destroys = matches!(operation, ReuseName | Redirect | TruncateUnread);
        if destroys || self.unseen.iter().any(conflicts) {
            self.batch();
        }
        if destroys && !self.settings[1] {
            self.pause(Pause::Stop);
        }
    }

    fn apply(&mut self, operation: Operation, which: usize, pause: Pause) {
        self.prepare(operation);
        let which = which % self.logs.len().max(1);
        let name = self.logs.get(which).cloned().unwrap_or_default();
        let (path, content) = (self.directory.join(&name), |path: &Path| fs::read_to_string(path).unwrap());
        let generation = |n: usize, ending: &str| path.with_file_name(format!("{name}.{n}{ending}"));
        match operation {
            MoveIn | ReuseName | Rsync => {
                let before = if operation == Rsync { content(&path) } else { String::new() };
                let (path, text) = (if operation == MoveIn { self.new_log() } else { path }, before + &self.lines());
                self.move_in(&path, &text);
            }
            WriteSlowly | AppendSlowly => {
                let (path, text) = (if operation == WriteSlowly { self.new_log() } else { path }, self.lines());
                self.append_slowly(&path, &text, pause);
            }
            Append => append(&path, &self.lines()),
            CopyToAnotherName => fs::write(self.new_log(), self.expect(content(&path))).unwrap(),
            CopyLongerVersionOver => fs::write(&path, content(&path) + &self.lines()).unwrap(),
            Redirect => fs::write(&path, self.lines()).unwrap(),
            Touch => {
                let mtime = UNIX_EPOCH + Duration::from_secs(self.number() as u64);
                File::open(&path).unwrap().set_modified(mtime).unwrap();
            }
            Link | Symlink => {
                let link = self.directory.join("a link.log");
                if operation == Link { fs::hard_link(&path, &link) } else { std::os::unix::fs::symlink(&name, &link) }
                    .unwrap();
                self.pause(pause);
                fs::remove_file(link).unwrap();
                // The source may know the file by the name of the link.
                self.unseen.push(Rename);
            }
            Rename => {
                self.logs.remove(which);
                fs::rename(&path, self.new_log()).unwrap();
            }
            RenameDirectory => {
                let name = format!("day{}", self.number());
                fs::rename(&self.directory, self.directory.with_file_name(&name)).unwrap();
                self.directory.set_file_name(name);
            }
            MoveToNewDisk => run_in(self.bench.directory.path(), "mv in old; cp -a old in; rm -r old"),
            Rotate | CopyTruncate => {
                let older =
                    (1..40).rev().flat_map(|n| ["", ".gz"].map(|end| (generation(n, end), generation(n + 1, end))));
                older.filter(|(from, _)| from.exists()).for_each(|(from, to)| fs::rename(from, to).unwrap());
                if operation == Rotate {
                    fs::rename(&path, generation(1, "")).unwrap();
                    File::create(&path).unwrap();
                } else {
                    fs::copy(&path, generation(1, "")).unwrap();
                }
                self.pause(pause);
                File::create(&path).unwrap();
            }
            Compress => run_in(&self.directory, &format!("if [ -e {name}.1 ]; then gzip {name}.1; fi")),
            TruncateUnread if content(&path).is_empty() => {}
            TruncateUnread => {
                let before = self.reports.0.lock().unwrap().len();
                append(&path, "lost\n");
                File::create(&path).unwrap();
                self.batch();
                let is_named = |report: &String| report.contains(&format!("{name} was truncated"));
                until("the report", || self.reports.0.lock().unwrap()[before..].iter().any(is_named));
            }
        }
        self.unseen.push(operation);
        self.pause(pause);
    }

    /// Returns the lines whose counts are wrong, with the expected and the committed count.
    fn finish(mut self) -> Vec<(String, usize, usize)> {
        (0..12).for_each(|_| self.batch());
        self.pause(Pause::Stop);
        let records = self.bench.collection.committed("out").into_iter().flat_map(|batch| batch.records);
        let counts: BTreeMap<String, usize> =
            records.map(|record| serde_json::from_slice::<(String, usize)>(&record.value.unwrap()).unwrap()).collect();
        let both = |line: &String| {
            let [expected, committed] = [&self.expected, &counts].map(|counts| counts.get(line).copied().unwrap_or(0));
            (expected != committed).then(|| (line.replace('-', ""), expected, committed))
        };
        self.expected
            .keys()
            .chain(counts.keys().filter(|line| !self.expected.contains_key(*line)))
            .filter_map(both)
            .collect()
    }
}

fn append(path: &Path, text: &str) {
    File::options().create(true).append(true).open(path).unwrap().write_all(text.as_bytes()).unwrap();
}

fn run_in(directory: &Path, line: &str) {
    assert!(Command::new("sh").args(["-ec", line]).current_dir(directory).status().unwrap().success(), "{line}");
}

#[test]
fn a_rotated_log_is_read_once_although_mtimes_are_set_back() {
    for operations in [
        &[ReuseName, Touch, Rotate][..],
        &[ReuseName, Touch, Rotate, Rotate],
        &[ReuseName, Touch, Rotate, Compress],
        &[Redirect, Touch, Rotate, Compress],
        &[Rotate, Append, Touch, Rotate],
        &[Rotate, Append, Touch, RenameDirectory, MoveToNewDisk],
        &[Rotate, Compress, Append, Touch, Rotate, Compress],
    ] {
        let mut world = World::new([false; 3]);
        operations.iter().for_each(|operation| world.apply(*operation, 0, Pause::Nothing));
        assert_eq!(world.finish(), [], "{operations:?}");
    }
}

proptest! {
    #![proptest_config(millpond_test_support::cases(8))]

    #[test]
    fn h24_every_line_arrives_once_whatever_is_done_to_its_file(
        settings: [bool; 3],
        steps in prop::collection::vec(
            (
                select(&OPERATIONS[..]),
                0..2_usize,
                select(&[Pause::Nothing, Pause::Batch, Pause::Stop, Pause::BatchAndCrash][..]),
            ),
            1..30,
        ),
    ) {
        let mut world = World::new(settings);
        steps.into_iter().for_each(|(operation, which, pause)| world.apply(operation, which, pause));
        prop_assert_eq!(world.finish(), []);
    }
}
