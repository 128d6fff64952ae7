//! Applications with several tasks, spread over several processes. A process is a context with a directory of its own here.
//!
//! Time is real, because the processes run side by side. `tests/cluster` does the same with Kafka and SIGKILL.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use millpond::prelude::*;
use millpond::source::{OwnedRecord, PartitionedLog, PartitionedSource, Queue, QueueSource};
use millpond::{ErrorKind, Running, StreamingContext};
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::MemoryFiles;
use millpond_testkit::Collection;
use tempfile::TempDir;

use crate::support::LIMIT;

/// Lines in partitions, which all processes read.
#[derive(Clone, Default)]
pub(crate) struct Lines(Arc<Mutex<BTreeMap<String, Vec<String>>>>);

impl Lines {
    /// Makes the partitions exist before they have lines.
    pub(crate) fn add_partitions(&self) {
        self.0.lock().expect("nobody panicked").extend((0..5).map(|number| (format!("lines-{number}"), Vec::new())));
    }

    /// Adds lines to partitions in turn.
    pub(crate) fn write(&self, lines: impl IntoIterator<Item = String>) {
        let mut partitions = self.0.lock().expect("nobody panicked");
        for (number, line) in lines.into_iter().enumerate() {
            partitions.entry(format!("lines-{}", number % 5)).or_default().push(line);
        }
    }
}

impl PartitionedLog for Lines {
    fn partitions(&mut self) -> millpond::Result<Vec<String>> {
        Ok(self.0.lock().expect("nobody panicked").keys().cloned().collect())
    }

    fn fetch(&mut self, partition: &str, from: i64, max: usize, _: Duration) -> millpond::Result<Vec<OwnedRecord>> {
        let partitions = self.0.lock().expect("nobody panicked");
        let record = |(offset, line): (usize, &String)| OwnedRecord {
            offset: offset as i64,
            value: Some(line.clone().into_bytes()),
            ..OwnedRecord::default()
        };
        Ok(partitions[partition].iter().enumerate().skip(from as usize).take(max).map(record).collect())
    }

    fn ends(&mut self, partition: &str) -> millpond::Result<Range<i64>> {
        Ok(0..self.0.lock().expect("nobody panicked")[partition].len() as i64)
    }
}

/// A word count with four tasks.
pub(crate) struct WordCount {
    place: TempDir,
    pub(crate) storage: ClusterStorage,
    pub(crate) lines: Lines,
    counts: Collection,
    written: u64,
}

pub(crate) const TASKS: u32 = 4;

impl WordCount {
    pub(crate) fn new() -> Self {
        let storage = ClusterStorage { count: TASKS, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) };
        let place = tempfile::tempdir().expect("a directory");
        let words = WordCount { place, storage, lines: Lines::default(), counts: Collection::new(), written: 0 };
        // The partitions are there from the start.
        words.lines.write((0..5).map(|_| String::new()));
        words
    }

    pub(crate) fn directory(&self, machine: &str) -> PathBuf {
        self.place.path().join(machine)
    }

    pub(crate) fn open(&self, machine: &str, storage: ClusterStorage) -> millpond::Result<StreamingContext> {
        let (lines, counts) = (self.lines.clone(), self.counts.clone());
        StreamingContext::builder("words")
            .directory(self.directory(machine))
            .batch_interval(milliseconds(20))
            .checkpoint_interval(seconds(1))
            .threads(2)
            .cluster(storage)
            .open(move |graph| {
                let lines = lines.clone();
                graph
                    .source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8())
                    .flat_map(|line: String| line.split_whitespace().map(String::from).collect::<Vec<_>>())
                    .map(|word| (word, 1_u64))
                    .reduce_by_key(|a, b| a + b)
                    .shuffle("by-word")
                    .fold_state("counts", 0, |total, count| total + count)
                    .sink("out", counts.sink());
                Ok(())
            })
    }

    pub(crate) fn start(&self, machine: &str) -> Running {
        self.open(machine, self.storage.clone()).and_then(StreamingContext::start).expect("it starts")
    }

    /// Writes lines with one new word and one that they share.
    pub(crate) fn write(&mut self, lines: u64) {
        self.lines.write((self.written..self.written + lines).map(|number| format!("all word{number}")));
        self.written += lines;
    }

    /// Returns the newest count of each word. A count that is not higher than the one before was counted twice.
    fn counts(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for task in 0..TASKS {
            for record in self.counts.committed(&format!("out/{task}")).into_iter().flat_map(|batch| batch.records) {
                let (word, count): (String, u64) =
                    serde_json::from_slice(&record.value.expect("a value")).expect("a count");
                let before = counts.insert(word.clone(), count).unwrap_or_default();
                assert!(count > before, "{word} was {before} and then {count}");
            }
        }
        counts
    }

    /// Waits until all lines are counted.
    pub(crate) fn check(&self) {
        let since = Instant::now();
        let is_complete = |counts: &BTreeMap<String, u64>| {
            counts.get("all") == Some(&self.written) && counts.len() as u64 == self.written + 1
        };
        while !is_complete(&self.counts()) {
            let counts = self.counts();
            assert!(
                since.elapsed() < LIMIT,
                "{:?} of {} lines, {} words",
                counts.get("all"),
                self.written,
                counts.len()
            );
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

/// Waits until the processes have these numbers of tasks.
pub(crate) fn await_shares(processes: &[&Running], shares: &[usize]) {
    let since = Instant::now();
    let found = || processes.iter().map(|process| process.tasks().len()).collect::<Vec<_>>();
    while found() != shares {
        for (number, process) in processes.iter().enumerate() {
            // No process has that many tasks, so this returns the error that has ended the process, or a timeout.
            let ended = process.await_tasks(usize::MAX, Duration::ZERO).err();
            let ended = ended.filter(|error| error.kind() != ErrorKind::Retry);
            assert!(ended.is_none(), "process {number} has ended: {ended:?}");
        }
        assert!(since.elapsed() < LIMIT, "{:?} instead of {shares:?}", found());
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn processes_share_the_tasks_and_every_word_is_counted_once() {
    let mut words = WordCount::new();
    words.write(200);
    let one = words.start("one");
    await_shares(&[&one], &[4]);
    words.check();
    // More processes join, and take tasks over.
    let (two, three) = (words.start("two"), words.start("three"));
    words.write(200);
    await_shares(&[&one, &two, &three], &[2, 1, 1]);
    words.write(200);
    words.check();
    // One leaves, and one dies with its machine.
    one.stop_gracefully().expect("it stops");
    words.write(200);
    two.stop().expect("it stops");
    std::fs::remove_dir_all(words.directory("two")).expect("the machine is lost");
    await_shares(&[&three], &[4]);
    words.write(200);
    words.check();
    three.stop_gracefully().expect("it stops");
}

#[test]
fn a_process_that_returns_continues_what_nobody_else_has_taken_over() {
    let mut words = WordCount::new();
    for _ in 0..3 {
        words.write(100);
        let process = words.start("one");
        process.await_tasks(4, LIMIT).expect("it has all tasks");
        words.check();
        process.stop().expect("it stops");
    }
}

#[test]
fn a_program_can_choose_its_tasks() {
    let mut words = WordCount::new();
    let start = |machine, only| {
        let storage = ClusterStorage { only: Some(only), ..words.storage.clone() };
        words.open(machine, storage).and_then(StreamingContext::start).expect("it starts")
    };
    let (one, two) = (start("one", 0..3), start("two", 3..4));
    await_shares(&[&one, &two], &[3, 1]);
    assert!(two.tasks().contains_key(&3));
    words.write(100);
    words.check();
    one.stop_gracefully().and(two.stop_gracefully()).expect("they stop");
    let error = words
        .open("one", ClusterStorage { only: Some(3..5), ..words.storage.clone() })
        .expect_err("there is no task 4");
    assert!(error.to_string().contains("tasks 0 to 3"), "{error}");
}

/// Returns the error of a pipeline that must not run in several tasks.
#[track_caller]
fn refused(describe: impl Fn(DStream<'_, String>) + Send + Sync + 'static) -> String {
    opened(describe).expect_err("it is refused").to_string()
}

fn opened(describe: impl Fn(DStream<'_, String>) + Send + Sync + 'static) -> millpond::Result<StreamingContext> {
    let words = WordCount::new();
    let builder = StreamingContext::builder("words").directory(words.directory("one")).cluster(words.storage.clone());
    let lines = words.lines.clone();
    builder.open(move |graph| {
        let lines = lines.clone();
        describe(graph.source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8()));
        Ok(())
    })
}

#[test]
fn an_operator_that_would_see_the_records_of_one_task_is_refused_with_the_line_to_add() {
    let keyed = |lines: DStream<'_, String>| {
        let counts = lines.map(|line| (line, 1_u64)).fold_state("counts", 0, |total, one| total + one);
        counts.print();
    };
    let error = refused(keyed);
    assert!(error.contains("`counts` needs all records of a key") && error.contains(".shuffle(\"by-key\")"), "{error}");
    let error = refused(|lines| lines.count().print());
    assert!(error.contains("`lines.count` sees only the records that one of the 4 tasks"), "{error}");
    let error = refused(|lines| lines.map(|line| (line, 1)).reduce_by_key(|a, b| a + b).print());
    assert!(error.contains("reduce_by_key` combines only"), "{error}");
    let error = refused(|lines| lines.for_each_rdd(|_, _| Ok(())));
    assert!(error.contains(".per_task()"), "{error}");
    let error = refused(|lines| {
        let lines = lines.map(|line| (line, ()));
        lines.clone().shuffle("by-line").join(lines).print();
    });
    assert!(error.contains("join"), "{error}");
    let error = refused(|lines| {
        let lines = lines.map(|line| (line, ()));
        lines.clone().shuffle("by-line").join(lines.per_task()).print();
    });
    assert!(error.contains("Shuffle both"), "{error}");
    // The keys may be others now.
    let error = refused(|lines| {
        let shuffled = lines.map(|line| (line, 1_u64)).shuffle("by-line").map(|(line, one)| (line.len() as u64, one));
        shuffled.fold_state("lengths", 0, |total, one| total + one).print();
    });
    assert!(error.contains("`lengths`"), "{error}");
    let error = refused(|lines| {
        let queue = QueueSource::one_at_a_time(&Queue::<String>::new()).replayable();
        let queued = lines.graph().source("queue", queue);
        lines.union(queued).print();
    });
    assert!(error.contains("source `queue`") && error.contains("cannot be divided"), "{error}");
}

type Pairs<'g> = DStream<'g, (String, u64)>;

fn sums(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs.reduce_by_key(|a, b| a + b)
}

fn totals(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs.fold_state("totals", 0, |a, b| a + b)
}

#[test]
fn a_shuffle_does_not_make_the_results_of_single_tasks_complete() {
    let pipelines: [fn(Pairs<'_>) -> Pairs<'_>; 8] = [
        |pairs| sums(pairs).shuffle("s"),
        |pairs| totals(sums(pairs).filter(|(_, sum)| *sum >= 10).shuffle("s")),
        |pairs| totals(sums(pairs).shuffle("s").filter(|(_, sum)| *sum >= 10)),
        |pairs| totals(sums(pairs).flat_map_values(|sum| sum.checked_sub(10)).shuffle("s")),
        |pairs| totals(sums(pairs).filter_map(|pair| (pair.1 >= 10).then_some(pair)).shuffle("s")),
        |pairs| totals(sums(pairs).shuffle("s").map(|(key, sum)| (key.to_lowercase(), sum))),
        |pairs| totals(sums(pairs.clone()).shuffle("s").union(pairs)),
        |pairs| sums(pairs.clone()).shuffle("s").join(pairs.shuffle("t")).map_values(|(sum, _)| sum),
    ];
    for (number, pipeline) in pipelines.into_iter().enumerate() {
        let error = refused(move |lines| pipeline(lines.map(|line| (line, 1))).print());
        assert!(error.contains("`lines.map.reduce_by_key` combines only"), "{number}: {error}");
    }
    let error = refused(|lines| totals(lines.map(|line| (line, 1)).transform(|all, _| all).shuffle("s")).print());
    assert!(error.contains("`lines.map.transform` sees only"), "{error}");
}

#[test]
fn the_results_of_single_tasks_may_be_shuffled_and_combined_again() {
    let pipelines: [fn(Pairs<'_>) -> Pairs<'_>; 6] = [
        |pairs| totals(sums(pairs.per_task()).map(|(key, sum)| (key.to_lowercase(), sum)).shuffle("s")),
        |pairs| sums(sums(pairs).shuffle("s")),
        |pairs| totals(sums(pairs).shuffle("s")).filter(|(_, total)| *total >= 10),
        |pairs| sums(pairs).shuffle("s").reduce_by_key_and_window("recent", |a, b| a + b, seconds(2), seconds(1)),
        |pairs| totals(sums(pairs.clone()).shuffle("s").union(pairs.shuffle("t"))),
        |pairs| totals(sums(pairs.per_task()).filter(|(key, _)| !key.is_empty()).shuffle("s")),
    ];
    for (number, pipeline) in pipelines.into_iter().enumerate() {
        let opened = opened(move |lines| pipeline(lines.map(|line| (line, 1))).print());
        assert!(opened.is_ok(), "{number}: {opened:?}");
    }
}

#[test]
fn a_shuffle_that_would_change_results_is_refused_with_the_line_to_add() {
    fn everywhere(lines: DStream<'_, String>) -> Pairs<'_> {
        let source = PartitionedSource::new("lines", || Ok(Lines::default())).utf8();
        lines.clone().print();
        lines.graph().source_for_every_task("rules", source).map(|line| (line, 1))
    }
    let repeated = "every task of this cluster reads all of `rules`";
    for (error, words) in [
        (refused(|lines| everywhere(lines).shuffle("s").print()), repeated),
        (refused(|lines| everywhere(lines).gather("s").print()), repeated),
        (
            refused(|lines| totals(sums(lines.map(|line| (line, 1))).map_values(|sum| sum * sum).shuffle("s")).print()),
            "gets what `lines.map.reduce_by_key` has combined in each task",
        ),
        (refused(|lines| lines.publish(&millpond::Feed::new(1))), "miss the results that other processes compute"),
    ] {
        assert!(error.contains(words) && error.contains(".per_task()"), "{error}");
    }
    let opened = opened(|lines| everywhere(lines).per_task().shuffle("s").print());
    assert!(opened.is_ok(), "{opened:?}");
}

#[test]
fn each_key_has_its_initial_state_in_one_task() {
    let words = WordCount::new();
    let (lines, out) = (words.lines.clone(), words.counts.clone());
    let builder = StreamingContext::builder("words").directory(words.directory("one")).batch_interval(milliseconds(20));
    let opened = builder.cluster(words.storage.clone()).open(move |graph| {
        let lines = lines.clone();
        let lines = graph.source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8());
        let counts = lines.map(|line| (line, 1_u64)).shuffle("by-line");
        counts
            .update_state_by_key("counts", |ones, total: Option<u64>| Some(total.unwrap_or(0) + ones.sum()))
            .initial_state((0..20).map(|number| (format!("key {number}"), 5_u64)))
            .sink("out", out.sink());
        Ok(())
    });
    let running = opened.and_then(StreamingContext::start).expect("it starts");
    await_shares(&[&running], &[4]);
    let since = Instant::now();
    let seen = || (0..TASKS).all(|task| words.counts.committed(&format!("out/{task}")).len() > 1);
    while !seen() {
        assert!(since.elapsed() < LIMIT, "not every task has put out its keys");
        std::thread::sleep(Duration::from_millis(5));
    }
    running.stop_gracefully().expect("it stops");
    let mut tasks: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
    for task in 0..TASKS {
        for record in words.counts.committed(&format!("out/{task}")).iter().flat_map(|batch| &batch.records) {
            let (key, _): (String, u64) =
                serde_json::from_slice(record.value.as_deref().expect("a value")).expect("a count");
            tasks.entry(key).or_default().insert(task);
        }
    }
    let keys = (0..20).map(|number| format!("key {number}"));
    keys.for_each(|key| assert_eq!(tasks[&key].len(), 1, "{key} is in {:?}", tasks[&key]));
}

#[test]
fn tasks_that_take_turns_work_off_their_backlogs() {
    let mut words = WordCount::new();
    // Several batches for each task, and more tasks than threads.
    words.lines.write((0..500_000).map(|_| String::new()));
    words.write(100);
    let running = words.start("one");
    words.check();
    running.stop_gracefully().expect("it stops");
}
