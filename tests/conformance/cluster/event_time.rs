//! Event time and `gather` in an application with three tasks. Each runs in a context of its own, in real time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use millpond::event::{EventStream, Watermarks};
use millpond::prelude::*;
use millpond::source::{OwnedRecord, PartitionedLog, PartitionedSource};
use millpond_connector::cluster::{ClusterStorage, MemoryTasks, Task};
use millpond_connector::files::MemoryFiles;
use millpond_testkit::Collection;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use crate::support::LIMIT;
use millpond::extend::OneTask;

const TASKS: u32 = 3;

/// A key, and a time in ms.
pub(crate) type Click = (u64, u64);

#[derive(Clone)]
pub(crate) struct Clicks(Arc<Mutex<BTreeMap<String, Vec<Click>>>>);

impl Clicks {
    pub(crate) fn of(partitions: impl IntoIterator<Item = String>) -> Self {
        Clicks(Arc::new(Mutex::new(partitions.into_iter().map(|name| (name, Vec::new())).collect())))
    }

    pub(crate) fn add(&self, partition: &str, click: Click) {
        self.0.lock().unwrap().get_mut(partition).unwrap().push(click);
    }
}

impl PartitionedLog for Clicks {
    fn partitions(&mut self) -> millpond::Result<Vec<String>> {
        Ok(self.0.lock().unwrap().keys().cloned().collect())
    }

    fn fetch(&mut self, partition: &str, from: i64, max: usize, wait: Duration) -> millpond::Result<Vec<OwnedRecord>> {
        // Dozens of idle readers that ask every millisecond would starve the tasks.
        if self.ends(partition)?.end <= from {
            std::thread::sleep(wait.min(Duration::from_millis(10)));
        }
        let record =
            |(offset, click)| OwnedRecord { offset, value: serde_json::to_vec(click).ok(), ..OwnedRecord::default() };
        let clicks = self.0.lock().unwrap()[partition].clone();
        Ok((0..).zip(&clicks).skip(from as usize).take(max).map(record).collect())
    }

    fn ends(&mut self, partition: &str) -> millpond::Result<Range<i64>> {
        Ok(0..self.0.lock().unwrap()[partition].len() as i64)
    }
}

fn partition_of(number: u32) -> String {
    let task = Task { application: "clicks".into(), number, count: TASKS };
    (0..100).map(|number| format!("clicks-{number}")).find(|name| task.has_name(name)).unwrap()
}

type Pipeline = fn(DStream<'_, Click>, &Collection);

/// Tasks 0 and 1 have a partition each, and task 2 has none.
struct Application {
    running: BTreeMap<u32, (Running, TempDir)>,
    storage: ClusterStorage,
    clicks: Clicks,
    out: Collection,
    pipeline: Pipeline,
}

impl Application {
    fn new(pipeline: Pipeline) -> Self {
        let storage = ClusterStorage { count: TASKS, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) };
        let clicks = Clicks::of([0, 1].map(partition_of));
        Application { running: BTreeMap::new(), storage, clicks, out: Collection::new(), pipeline }
    }

    fn open(&self, task: u32, machine: &TempDir) -> millpond::Result<StreamingContext> {
        let builder = StreamingContext::builder("clicks").directory(machine.path()).batch_interval(milliseconds(20));
        let builder = builder.state_backend(millpond::StateBackend::Memory);
        builder.threads(1).partitions(2).one_task(self.storage.of_task("clicks", task)).open(|graph| {
            let clicks = self.clicks.clone();
            let source = PartitionedSource::new("clicks", move || Ok(clicks.clone())).json();
            (self.pipeline)(graph.source("clicks", source), &self.out);
            Ok(())
        })
    }

    /// Starts tasks on new machines.
    fn start(&mut self, tasks: Range<u32>) {
        for task in tasks {
            let machine = TempDir::new().unwrap();
            self.running.insert(task, (self.open(task, &machine).unwrap().start().unwrap(), machine));
        }
    }

    /// Ends tasks without a checkpoint, and deletes their directories.
    fn lose(&mut self, tasks: Range<u32>) {
        for task in tasks {
            let (running, _machine) = self.running.remove(&task).unwrap();
            running.stop().unwrap();
        }
    }

    /// Adds a click at each of these times for each of 10 keys.
    fn write(&self, task: u32, times_ms: &[u64]) {
        let clicks = times_ms.iter().flat_map(|time_ms| (0..10).map(|key| (key, *time_ms)));
        self.clicks.0.lock().unwrap().entry(partition_of(task)).or_default().extend(clicks);
    }

    fn output<T: DeserializeOwned + Ord>(&self, sink: &str, tasks: Range<u32>) -> Vec<T> {
        let records =
            tasks.flat_map(|task| self.out.committed(&format!("{sink}/{task}"))).flat_map(|batch| batch.records);
        let mut output: Vec<T> =
            records.map(|record| serde_json::from_slice(&record.value.unwrap()).unwrap()).collect();
        output.sort();
        output
    }

    fn wait(&self, what: &str, is_done: impl Fn() -> bool) {
        let since = Instant::now();
        while !is_done() {
            assert!(since.elapsed() < LIMIT, "waited for {what}");
            for (running, _) in self.running.values() {
                running.await_termination_for(milliseconds(2)).unwrap();
            }
        }
    }

    /// Waits until a sink has `count` records, and returns them.
    fn results(&self, sink: &str, count: usize) -> Vec<(u64, u64)> {
        self.wait(sink, || self.output::<(u64, u64)>(sink, 0..TASKS).len() >= count);
        self.output(sink, 0..TASKS)
    }

    /// Waits until each running task has committed this often.
    fn commits(&self, count: usize) {
        let newest = |task: &u32| self.out.cursor(&format!("out/{task}")).map(|cursor| cursor.batch);
        for _ in 0..count {
            let before: Vec<_> = self.running.keys().map(|task| (task, newest(task))).collect();
            self.wait("a commit", || before.iter().all(|(task, before)| newest(task) > *before));
        }
    }
}

const HOUR: u64 = 3_600_000;

fn timed(clicks: DStream<'_, Click>, idle_ms: Option<u64>) -> EventStream<'_, (u64, u64)> {
    let watermarks = Watermarks::ascending().keep_pace();
    let watermarks = idle_ms.map_or(watermarks.wait_for_idle(), |ms| watermarks.idle_after(milliseconds(ms)));
    clicks.event_time("time", |click| click.1, watermarks).map_values(|_| 1)
}

/// Puts out the hour and the sum of each key, and the late records.
fn per_hour(clicks: EventStream<'_, (u64, u64)>, out: &Collection) {
    let (sums, late) = clicks.tumbling(minutes(60)).reduce("sums", |a, b| a + b).split_late::<(u64, u64)>();
    sums.map(|((_, window), sum)| (window.start_ms / HOUR, sum)).sink("out", out.sink());
    late.map(|late| (late.time_ms, late.watermark_ms)).sink("late", out.sink());
}

#[test]
fn cl19_a_dead_task_delays_windows_and_a_task_without_partitions_does_not() {
    let mut app = Application::new(|clicks, out| per_hour(timed(clicks, None).shuffle("by-key"), out));
    app.write(0, &[1, HOUR]);
    app.write(1, &[2, 3, HOUR]);
    app.start(0..3);
    assert_eq!(app.results("out", 10), [(0, 3); 10]);
    app.lose(1..2);
    app.write(1, &[HOUR + 1, HOUR + 2, 2 * HOUR]);
    app.write(0, &[9 * HOUR]);
    app.commits(20);
    app.start(1..2);
    assert_eq!(app.results("out", 20), [[(0, 3); 10], [(1, 4); 10]].concat());
    // The task returns to a backlog in the shuffle, and to none in its own partition.
    app.lose(1..2);
    app.commits(20);
    app.start(1..2);
    app.commits(10);
    // A replay must find the same watermarks, or the digests differ.
    app.lose(0..3);
    app.write(0, &[7]);
    app.start(0..3);
    assert_eq!(app.results("late", 10), [(7, 2 * HOUR); 10]);
    assert_eq!(app.results("out", 20).len(), 20);
}

#[test]
fn cl19_an_idle_task_is_passed_over_only_while_it_lives() {
    let mut app = Application::new(|clicks, out| per_hour(timed(clicks, Some(100)).shuffle("by-key"), out));
    app.write(0, &[1, HOUR]);
    app.start(0..3);
    assert_eq!(app.results("out", 10), [(0, 1); 10], "task 1 is idle");
    app.lose(1..2);
    app.commits(20);
    app.write(1, &[HOUR + 1]);
    app.write(0, &[2 * HOUR]);
    app.commits(20);
    app.start(1..2);
    assert_eq!(app.results("out", 20), [[(0, 1); 10], [(1, 2); 10]].concat());
}

#[test]
fn et26_a_task_is_not_passed_over_while_it_has_a_partition_that_it_does_not_know() {
    let mut app = Application::new(|clicks, out| per_hour(timed(clicks, None).shuffle("by-key"), out));
    (0..2).for_each(|task| app.write(task, &[1, HOUR]));
    app.start(0..3);
    assert_eq!(app.results("out", 10), [(0, 2); 10]);
    app.write(2, &[HOUR + 1]);
    // Tasks whose batches have the same time do not plan them at the same instant.
    app.commits(3);
    (0..3).for_each(|task| app.write(task, &[2 * HOUR]));
    assert_eq!(app.results("out", 20), [[(0, 2); 10], [(1, 3); 10]].concat());
}

#[test]
fn et6_et25_neither_a_pause_nor_a_wrong_clock_makes_records_of_tasks_late() {
    let mut app = Application::new(|clicks, out| {
        let marks = Watermarks::ascending().idle_after(milliseconds(100)).stand_still();
        per_hour(
            clicks.event_time("time", |click| click.1, marks).map_values(|_| 1).gather("all").shuffle("by-key"),
            out,
        );
    });
    app.clicks.add(&partition_of(0), (0, 99 * HOUR));
    app.write(0, &[1, 2 * HOUR - 3, 2 * HOUR - 2]);
    app.start(0..3);
    assert_eq!(app.results("out", 10), [(0, 1); 10]);
    app.commits(20);
    app.lose(0..3);
    app.write(0, &[2 * HOUR - 1, 2 * HOUR]);
    app.start(0..3);
    assert_eq!(app.results("out", 20), [[(0, 1); 10], [(1, 3); 10]].concat());
}

#[test]
fn if_all_tasks_are_idle_the_last_windows_close_in_every_stage() {
    let mut app = Application::new(|clicks, out| {
        let of_keys =
            timed(clicks, Some(100)).shuffle("by-key").tumbling(milliseconds(200)).reduce("first", |a, b| a + b);
        let ordered = of_keys.gather("all").map(|(_, sum)| (0_u64, sum)).in_time_order("ordered");
        per_hour(ordered.shuffle("again"), out);
    });
    app.write(0, &[HOUR - 900, HOUR - 300]);
    app.write(1, &[HOUR - 500]);
    app.start(0..3);
    assert_eq!(app.results("out", 1), [(0, 30)]);
}

#[test]
fn an_idle_task_with_an_open_window_holds_the_next_stage_back() {
    let mut app = Application::new(|clicks, out| {
        let of_task = timed(clicks, Some(100)).per_task().tumbling(minutes(60)).reduce("first", |a, b| a + b);
        per_hour(of_task.map(|((key, _), sum)| (key, sum)).shuffle("by-key"), out);
    });
    app.write(0, &[1, 5 * HOUR]);
    app.write(1, &[HOUR - 600]);
    app.start(0..3);
    assert_eq!(app.results("out", 10), [(0, 2); 10]);
}

#[test]
fn duplicates_and_partners_from_different_tasks_meet() {
    let mut app = Application::new(|clicks, out| {
        let marks = Watermarks::ascending().keep_pace();
        let right = clicks.clone().event_time("right-time", |click| click.1, marks).shuffle("right");
        let left = timed(clicks, None).shuffle("left").drop_duplicates_within("once", |click| click.0, seconds(1));
        per_hour(left.join_between("pairs", right, seconds(1), seconds(1)).map_values(|(_, time_ms)| time_ms), out);
    });
    app.write(0, &[100, HOUR]);
    app.write(1, &[20, HOUR]);
    app.start(0..3);
    assert_eq!(app.results("out", 10), [(0, 120); 10]);
}

#[test]
fn duplicates_by_another_id_than_the_key_of_the_shuffle_stop_the_task() {
    let mut app = Application::new(|clicks, out| {
        let shuffled = timed(clicks, None).shuffle("by-key");
        shuffled.drop_duplicates_within("once", |click| click.0 + 1, seconds(1)).sink("out", out.sink());
    });
    app.start(0..1);
    app.clicks.0.lock().unwrap().insert(partition_of(0), (0..100).map(|key| (key, 1)).collect());
    let error = app.running[&0].0.await_termination_for(LIMIT).unwrap_err().to_string();
    assert!(error.contains("`once` needs all records with the same id"), "{error}");
}

#[test]
fn after_gather_only_the_first_task_has_results() {
    let mut app = Application::new(|clicks, out| {
        let all = clicks.gather("all");
        all.clone().count().sink("counts", out.sink());
        all.clone().count_by_window("recent", milliseconds(40), milliseconds(20)).sink("windows", out.sink());
        all.clone().for_each_rdd({
            let task = all.graph().task_number();
            move |_, _| if task == 0 { Ok(()) } else { Err("called in another task".into()) }
        });
        let sums = all
            .fold_state("sums", 0, |sum, time_ms| sum + time_ms)
            .initial_state((0..10_u64).map(|key| (key, 100_u64)));
        sums.filter(|(_, sum)| *sum == 103).sink("out", out.sink());
    });
    app.write(0, &[1]);
    app.write(1, &[2]);
    app.start(0..3);
    assert_eq!(app.results("out", 10), (0..10).map(|key| (key, 103)).collect::<Vec<_>>());
    app.commits(2);
    assert_eq!(app.output::<u64>("counts", 0..1).iter().sum::<u64>(), 20);
    assert!(app.output::<u64>("counts", 1..3).is_empty() && app.output::<u64>("windows", 1..3).is_empty());
}

#[test]
fn operators_over_event_time_that_would_see_one_share_are_refused() {
    let refused = |pipeline: Pipeline, expected: &str| {
        let error = Application::new(pipeline).open(0, &TempDir::new().unwrap()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    };
    refused(|clicks, out| per_hour(timed(clicks, None), out), "`sums` needs all records of a key");
    refused(|clicks, out| per_hour(timed(clicks, None).shuffle("by-key").map(|(a, b)| (b, a)), out), ".shuffle(");
    refused(|clicks, out| per_hour(timed(clicks.shuffle("by-key"), None), out), "directly on what graph.source()");
    refused(|clicks, _| clicks.count().gather("all").print(), ".gather(\"all\") before it");
    refused(|clicks, _| clicks.clone().gather("all").join(clicks.shuffle("by-key")).print(), "Shuffle both");
}
