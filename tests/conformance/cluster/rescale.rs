//! An application continues one with another number of tasks. `tests/cluster` does the same with Kafka.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::sink::{Cursor, Guarantee, Records, Sink, SinkStart, SourcePositions};
use millpond::source::PartitionedSource;
use millpond::{Builder, ErrorKind, InCluster, Running, StateBackend, StreamingContext};
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::MemoryFiles;
use millpond_testkit::{CollectingSink, Collection};
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use super::event_time::{Click, Clicks};
use crate::support::{LIMIT, until};

const KEYS: u64 = 40;
const PARTITIONS: u64 = 8;
const HOUR: u64 = 3_600_000;

type Pipeline = fn(DStream<'_, Click>, &Collection);

/// State by key, a state in task 0, and windows of event time.
fn mergeable(clicks: DStream<'_, Click>, out: &Collection) {
    let number = |_, key: &u64, time_ms: Option<u64>, seen: &mut State<'_, u64>| {
        seen.update(seen.get().copied().unwrap_or(0) + 1);
        Some((*key, time_ms?, *seen.get()?))
    };
    clicks.clone().shuffle("by-key").map_with_state("numbers", number).sink("numbered", out.sink());
    clicks.clone().map(|_| ((), 1_u64)).gather("all").fold_state("total", 0, |a, b| a + b).sink("totals", out.sink());
    let timed = clicks.event_time("time", |click| click.1, Watermarks::ascending().wait_for_idle());
    let hours = timed.map_values(|_| 1_u64).shuffle("timed").tumbling(minutes(60)).reduce("hours", |a, b| a + b);
    hours.map(|((key, window), count)| (key, window.start_ms, count)).into_stream().sink("per-hour", out.sink());
}

/// Also a window by arrival, whose panes have the records of all keys in a partition.
fn with_window(clicks: DStream<'_, Click>, out: &Collection) {
    mergeable(clicks.clone(), out);
    let recent = clicks.shuffle("for-window").group_by_key_and_window("recent", minutes(10), seconds(1));
    recent.map_values(|times| times.len() as u64).sink("recent-out", out.sink());
}

/// Stops what a failed test has left running, which would slow down the others.
#[derive(Default)]
struct Started(Mutex<Vec<Running>>);

impl Drop for Started {
    fn drop(&mut self) {
        self.0.get_mut().unwrap().iter().for_each(|running| drop(running.stop()));
    }
}

struct Application {
    started: Started,
    id: String,
    storage: ClusterStorage,
    clicks: Clicks,
    out: Collection,
    pipeline: Pipeline,
    before: Option<(String, ClusterStorage)>,
    place: TempDir,
}

impl Application {
    fn new(count: u32, pipeline: Pipeline) -> Self {
        let storage = ClusterStorage { count, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) };
        let clicks = Clicks::of((0..PARTITIONS).map(|number| format!("clicks-{number}")));
        let (id, place) = (format!("clicks-in-{count}"), TempDir::new().unwrap());
        Application {
            started: Started::default(),
            id,
            storage,
            clicks,
            out: Collection::new(),
            pipeline,
            before: None,
            place,
        }
    }

    fn successor(&self, count: u32) -> Self {
        let before = Some((self.id.clone(), self.storage.clone()));
        Application { clicks: self.clicks.clone(), before, ..Application::new(count, self.pipeline) }
    }

    fn builder(&self, tasks: Range<u32>, machine: &str) -> Builder<InCluster> {
        let builder = StreamingContext::builder(&self.id).directory(self.place.path().join(machine));
        // Each backend reads the checkpoints of the other.
        let backend = if self.storage.count == 4 { StateBackend::default() } else { StateBackend::Memory };
        // A window needs every batch. With shorter ones, six tasks on a busy core fall behind for good.
        let builder = builder.batch_interval(milliseconds(200)).threads(2).partitions(4).state_backend(backend);
        let builder = builder.cluster(ClusterStorage { only: Some(tasks), ..self.storage.clone() });
        self.before.iter().fold(builder, |builder, (id, storage)| builder.rescale_from(id, storage.clone()))
    }

    fn open(&self, tasks: Range<u32>, machine: &str) -> millpond::Result<StreamingContext> {
        let (clicks, out, pipeline) = (self.clicks.clone(), self.out.clone(), self.pipeline);
        self.builder(tasks, machine).open(move |graph| {
            let clicks = clicks.clone();
            pipeline(graph.source("clicks", PartitionedSource::new("clicks", move || Ok(clicks.clone())).json()), &out);
            Ok(())
        })
    }

    fn start(&self, tasks: Range<u32>, machine: &str) -> Running {
        let running = self.open(tasks.clone(), machine).unwrap().start().unwrap();
        self.started.0.lock().unwrap().push(running.clone());
        running.await_tasks(tasks.len(), LIMIT).unwrap();
        running
    }

    fn start_all(&self, machine: &str) -> Running {
        self.start(0..self.storage.count, machine)
    }

    /// Returns the error with which the first task ends.
    fn refusal(&self) -> String {
        let running = self.open(0..1, "refused").unwrap().start().unwrap();
        running.await_tasks(1, LIMIT).expect_err("it is refused").to_string()
    }

    /// Adds a click of every key. Each key has its partition.
    fn write(&self, time_ms: u64) {
        (0..KEYS).for_each(|key| self.clicks.add(&format!("clicks-{}", key % PARTITIONS), (key, time_ms)));
    }

    fn output<T: DeserializeOwned>(&self, sink: &str) -> Vec<T> {
        let name = |task| if self.storage.count == 1 { sink.to_owned() } else { format!("{sink}/{task}") };
        let batches = (0..self.storage.count).flat_map(|task| self.out.committed(&name(task)));
        batches
            .flat_map(|batch| batch.records)
            .map(|record| serde_json::from_slice(&record.value.unwrap()).unwrap())
            .collect()
    }
}

/// Runs an application, and stops it while records are on their way to all tasks but the last.
fn stopped(count: u32, pipeline: Pipeline) -> Application {
    let old = Application::new(count, pipeline);
    let (others, last) = ((count > 1).then(|| old.start(0..count - 1, "one")), old.start(count - 1..count, "two"));
    old.write(1);
    until("the first clicks", || old.output::<(u64, u64, u64)>("numbered").len() as u64 == KEYS);
    others.into_iter().for_each(|others| others.stop_gracefully().unwrap());
    old.write(2);
    // A count of records would include what the others have sent in their last batches.
    until("further clicks", || old.output::<(u64, u64, u64)>("numbered").len() as u64 > KEYS);
    last.stop_gracefully().unwrap();
    old
}

/// Lets the successor continue, lose its machine, and close the first hour.
fn continued(old: &Application, count: u32) -> Application {
    let new = old.successor(count);
    new.write(3);
    new.start_all("lost").stop().unwrap();
    let running = new.start_all("three");
    new.write(HOUR);
    let numbered = || [old.output::<(u64, u64, u64)>("numbered"), new.output("numbered")].concat();
    until("all clicks", || numbered().len() as u64 >= 4 * KEYS);
    until("the total", || new.output::<((), u64)>("totals").last().is_some_and(|(_, total)| *total >= 4 * KEYS));
    until("the first hour", || new.output::<(u64, u64, u64)>("per-hour").len() as u64 >= KEYS);
    running.stop_gracefully().unwrap();

    let (mut numbered, mut per_hour) = (numbered(), new.output::<(u64, u64, u64)>("per-hour"));
    numbered.sort_unstable();
    per_hour.sort_unstable();
    let in_order = (0..KEYS).flat_map(|key| [(key, 1, 1), (key, 2, 2), (key, 3, 3), (key, HOUR, 4)]);
    assert_eq!(numbered, in_order.collect::<Vec<_>>());
    assert_eq!(per_hour, (0..KEYS).map(|key| (key, 0, 3)).collect::<Vec<_>>());
    assert_eq!(new.output::<((), u64)>("totals").last(), Some(&((), 4 * KEYS)));
    new
}

#[test]
fn one_task_becomes_several() {
    continued(&stopped(1, mergeable), 3);
}

#[test]
fn several_tasks_become_one_with_the_same_program_when_their_shuffles_are_empty() {
    let old = stopped(3, with_window);
    let error = old.successor(1).refusal();
    assert!(error.contains("records wait in shuffle") && error.contains("draining"), "{error}");
    let running = old.start_all("three");
    until("all clicks", || old.output::<(u64, u64, u64)>("numbered").len() as u64 == 2 * KEYS);
    until("the total", || old.output::<((), u64)>("totals").last() == Some(&((), 2 * KEYS)));
    until("a slide", || BTreeMap::from_iter(old.output("recent-out")) == (0..KEYS).map(|key| (key, 2_u64)).collect());
    running.stop_gracefully().unwrap();
    let pipeline: Pipeline = |clicks, out| {
        with_window(clicks.clone(), out);
        clicks.sink("added", out.sink());
    };
    let error = Application { pipeline, ..old.successor(1) }.refusal();
    assert!(error.contains("`added`") && error.contains("in a later deployment"), "{error}");

    let new = continued(&old, 1);
    new.start_all("three");
    until("a slide", || BTreeMap::from_iter(new.output("recent-out")) == (0..KEYS).map(|key| (key, 4_u64)).collect());
}

#[test]
fn the_entries_of_a_map_follow_their_key() {
    fn with_maps(clicks: DStream<'_, Click>, out: &Collection) {
        mergeable(clicks.clone(), out);
        let add = |_, key: &u64, time_ms: u64, seen: &mut millpond::collections::Map<u64, u64>| {
            (0..40).for_each(|number| _ = seen.insert(time_ms * 100 + number, time_ms));
            (time_ms == HOUR).then(|| (*key, seen.iter().map(|(_, time_ms)| time_ms).sum::<u64>()))
        };
        clicks.shuffle("for-maps").map_with_collection("seen", add).sink("sums", out.sink());
    }
    let new = continued(&stopped(1, with_maps), 2);
    let running = new.start_all("three");
    until("all sums", || new.output::<(u64, u64)>("sums").len() as u64 >= KEYS);
    running.stop_gracefully().unwrap();
    assert_eq!(BTreeMap::from_iter(new.output("sums")), (0..KEYS).map(|key| (key, 40 * (HOUR + 6))).collect());
}

#[test]
fn tasks_are_merged_where_their_partitions_end() {
    continued(&stopped(4, mergeable), 3);
}

#[test]
fn tasks_are_divided_inside_of_their_partitions_and_the_old_ones_cannot_run_again() {
    let old = stopped(3, with_window);
    let new = continued(&old, 6);
    let running = new.start_all("three");
    let recent = || new.output::<(u64, u64)>("recent-out").into_iter().collect::<BTreeMap<_, _>>();
    // Later tasks overwrite earlier ones here, so a key that two of them have shows its old count in one.
    until("a slide", || recent() == (0..KEYS).map(|key| (key, 4)).collect());
    running.stop_gracefully().unwrap();

    let error = old.refusal();
    assert!(error.contains("application `clicks-in-6` has continued task 0 of 3"), "{error}");
    let error = old.successor(9).refusal();
    assert!(error.contains("Rescale from `clicks-in-6` instead"), "{error}");
}

#[test]
fn windows_are_merged_for_a_number_of_tasks_that_is_no_multiple() {
    let new = continued(&stopped(3, with_window), 2);
    new.start_all("three");
    until("a slide", || BTreeMap::from_iter(new.output("recent-out")) == (0..KEYS).map(|key| (key, 4_u64)).collect());
}

#[test]
fn the_records_of_a_plain_window_follow_their_keys() {
    fn with_records(clicks: DStream<'_, Click>, out: &Collection) {
        mergeable(clicks.clone(), out);
        let shuffled = clicks.map(|(key, time_ms)| ((key.to_string(), key), time_ms)).shuffle("for-window");
        let recent = shuffled.map_values(|_| 1_u64).window("recent", minutes(10), seconds(1));
        recent.reduce_by_key(|a, b| a + b).map(|((_, key), count)| (key, count)).sink("recent-out", out.sink());
    }
    for (before, after) in [(1, 2), (3, 2)] {
        let new = continued(&stopped(before, with_records), after);
        new.start_all("three");
        until("a slide", || {
            BTreeMap::from_iter(new.output("recent-out")) == (0..KEYS).map(|key| (key, 4_u64)).collect()
        });
    }
}

#[test]
fn a_refusal_leaves_the_old_application_as_it_was() {
    let old = Application::new(2, with_window);
    assert!(old.successor(4).refusal().contains("has never run"));
    let running = old.start_all("one");
    old.write(1);
    until("the clicks", || old.output::<(u64, u64, u64)>("numbered").len() as u64 == KEYS);
    let error = old.successor(4).refusal();
    assert!(error.contains("still runs, or was not stopped gracefully"), "{error}");
    running.stop_gracefully().unwrap();

    let error = Application { pipeline: mergeable, ..old.successor(4) }.refusal();
    assert!(
        error.contains("the state of `recent` cannot be divided") && error.contains(".removed(\"recent\")"),
        "{error}"
    );
    let error = Application { out: old.out.clone(), ..old.successor(4) }.refusal();
    assert!(error.contains("sink `numbered` has the output of another application"), "{error}");

    let files = &old.storage.checkpoints;
    let tables = files.list(&mut |path| path.extension().is_some_and(|ending| ending == "checkpoint")).unwrap();
    tables.iter().for_each(|table| files.delete(&table.path).unwrap());
    assert!(old.successor(4).refusal().contains("Was it deleted?"));
    old.start_all("one").stop().unwrap();
}

#[test]
fn an_application_that_has_begun_on_its_own_cannot_continue_another() {
    let (old, mut new) = (Application::new(2, mergeable), Application::new(4, mergeable));
    new.start(0..1, "one").stop().unwrap();
    new.before = Some((old.id, old.storage));
    assert!(new.refusal().contains("has been started without this call"));
}

#[test]
fn a_task_cannot_begin_without_state_beside_one_that_has_continued_another_application() {
    let mut new = stopped(2, mergeable).successor(4);
    new.start(1..2, "one").stop_gracefully().unwrap();
    let before = new.before.take();
    let error = new.refusal();
    assert!(error.contains(".rescale_from(\"clicks-in-2\", ..)"), "{error}");
    // A task that has its state needs the call no more.
    new.start(1..2, "two").stop().unwrap();
    new.before = before;
    new.start(0..1, "refused").stop().unwrap();
}

#[test]
fn output_that_a_sink_has_left_for_the_next_owner_is_not_abandoned() {
    static IS_AWAY: AtomicBool = AtomicBool::new(true);
    let old = Application::new(1, |clicks, out| {
        clicks.sink_value("out", Unfinished(out.sink(), &IS_AWAY), |click| click.0.to_string());
    });
    old.start_all("one").stop_gracefully().unwrap();
    assert!(old.successor(2).refusal().contains("was not stopped gracefully"));
    IS_AWAY.store(false, Ordering::Relaxed);
    old.start_all("one").stop_gracefully().unwrap();
    old.successor(2).start(0..1, "two").stop().unwrap();
}

/// A sink that cannot finish while its store is away.
struct Unfinished(CollectingSink, &'static AtomicBool);

impl Sink for Unfinished {
    fn guarantee(&self) -> Guarantee {
        self.0.guarantee()
    }
    fn describe(&self) -> String {
        self.0.describe()
    }
    fn read_cursor(&mut self, start: &SinkStart) -> millpond::Result<Option<Cursor>> {
        self.0.read_cursor(start)
    }
    fn fence(&mut self, start: &SinkStart) -> millpond::Result<Option<Cursor>> {
        self.0.fence(start)
    }
    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> millpond::Result<()> {
        self.0.begin(batch, positions)
    }
    fn write(&mut self, batch: BatchTime, records: Records) -> millpond::Result<()> {
        self.0.write(batch, records)
    }
    fn prepare(&mut self, cursor: &Cursor) -> millpond::Result<()> {
        self.0.prepare(cursor)
    }
    fn commit(&mut self) -> millpond::Result<()> {
        self.0.commit()
    }
    fn abort(&mut self) -> millpond::Result<()> {
        self.0.abort()
    }
    fn finish(&mut self) -> millpond::Result<()> {
        if self.1.load(Ordering::Relaxed) {
            Err(millpond::Error::new(ErrorKind::Retry, "the store is away"))
        } else {
            Ok(())
        }
    }
}

#[test]
fn state_that_each_task_has_for_itself_is_refused() {
    let old = Application::new(2, |clicks, out| {
        clicks.per_task().fold_state("own", 0, |sum, time_ms| sum + time_ms).sink("out", out.sink());
    });
    let running = old.start_all("one");
    old.write(1);
    until("the clicks", || old.output::<Click>("out").len() as u64 == KEYS);
    running.stop_gracefully().unwrap();
    for count in [4, 1] {
        let error = old.successor(count).refusal();
        assert!(error.contains("the state of `own` cannot be divided"), "{error}");
    }
}
