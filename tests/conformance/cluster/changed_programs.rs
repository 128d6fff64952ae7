//! Another program continues an application with two tasks.

use std::collections::BTreeMap;
use std::ops::{Deref, Range};
use std::time::Duration;

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::PartitionedSource;
use millpond::{Builder, InCluster, Running, StateBackend};
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::MemoryFiles;
use millpond_testkit::Collection;
use tempfile::TempDir;

use super::event_time::{Click, Clicks};
use crate::support::{LIMIT, until};

pub(super) const KEYS: u64 = 40;
const PARTITIONS: u64 = 8;
const HOUR: u64 = 3_600_000;

pub(super) type Pairs<'g> = DStream<'g, Click>;
pub(super) type Program = fn(Pairs<'_>) -> Pairs<'_>;
pub(super) type Calls<'a> = &'a dyn Fn(Builder<InCluster>) -> Builder<InCluster>;

pub(super) const NO_CALLS: Calls<'_> = &|builder| builder;

fn counted<'g>(pairs: Pairs<'g>, name: &str) -> Pairs<'g> {
    pairs.fold_state(name, 0, |count, _| count + 1)
}

/// A process on a machine of its own. Dropping it is like a kill.
pub(super) struct Process {
    running: Running,
    _disk: TempDir,
}

impl Deref for Process {
    type Target = Running;

    fn deref(&self) -> &Running {
        &self.running
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.running.stop();
    }
}

pub(super) struct Application {
    id: String,
    storage: ClusterStorage,
    clicks: Clicks,
    out: Collection,
}

impl Application {
    pub(super) fn new(count: u32) -> Self {
        let storage = ClusterStorage { count, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) };
        let clicks = Clicks::of((0..PARTITIONS).map(|number| format!("clicks-{number}")));
        Application { id: format!("clicks-in-{count}"), storage, clicks, out: Collection::new() }
    }

    /// Runs a program, and stops task 0 before task 1 sends its second clicks. Returns the process of task 1 too.
    fn half_stopped(program: Program) -> (Self, Process) {
        let app = Application::new(2);
        let (first, second) = (app.start(0..1, program, NO_CALLS), app.start(1..2, program, NO_CALLS));
        app.write(1);
        until("the first clicks", || app.output("read").len() as u64 == KEYS);
        first.stop_gracefully().unwrap();
        let share = app.output_of("read", 1).len();
        app.write(2);
        until("the second clicks", || app.output_of("read", 1).len() == 2 * share);
        (app, second)
    }

    pub(super) fn stopped(program: Program) -> Self {
        let (app, second) = Application::half_stopped(program);
        second.stop_gracefully().unwrap();
        app
    }

    fn try_start(&self, tasks: Range<u32>, program: Program, calls: Calls<'_>) -> millpond::Result<Process> {
        let (disk, clicks, out) = (TempDir::new().unwrap(), self.clicks.clone(), self.out.clone());
        let builder = StreamingContext::builder(&self.id).directory(disk.path()).batch_interval(milliseconds(50));
        let builder = builder.threads(1).partitions(4).state_backend(StateBackend::Memory);
        let only = (tasks != (0..self.storage.count)).then(|| tasks.clone());
        let builder = builder.cluster(ClusterStorage { only, ..self.storage.clone() });
        let context = calls(builder).open(move |graph| {
            let clicks = clicks.clone();
            let clicks = graph.source("clicks", PartitionedSource::new("clicks", move || Ok(clicks.clone())).json());
            program(clicks.clone()).sink("out", out.sink());
            clicks.sink("read", out.sink());
            Ok(())
        });
        let process = Process { running: context.unwrap().start()?, _disk: disk };
        process.await_tasks(tasks.len(), LIMIT).map(|()| process)
    }

    pub(super) fn start(&self, tasks: Range<u32>, program: Program, calls: Calls<'_>) -> Process {
        self.try_start(tasks, program, calls).unwrap()
    }

    #[track_caller]
    pub(super) fn assert_refuses(&self, program: Program, calls: Calls<'_>, words: &str) {
        let error = self.try_start(1..2, program, calls).err().expect("it is refused").to_string();
        assert!(error.contains(words), "{error}");
    }

    /// Adds a click of every key. Each key has its partition.
    pub(super) fn write(&self, time_ms: u64) {
        (0..KEYS).for_each(|key| self.clicks.add(&format!("clicks-{}", key % PARTITIONS), (key, time_ms)));
    }

    fn output_of(&self, sink: &str, task: u32) -> Vec<Click> {
        let records = self.out.committed(&format!("{sink}/{task}")).into_iter().flat_map(|batch| batch.records);
        records.map(|record| serde_json::from_slice(&record.value.unwrap()).unwrap()).collect()
    }

    pub(super) fn output(&self, sink: &str) -> Vec<Click> {
        (0..self.storage.count).flat_map(|task| self.output_of(sink, task)).collect()
    }

    fn await_counts(&self, count: u64) {
        let wanted: BTreeMap<u64, u64> = (0..KEYS).map(|key| (key, count)).collect();
        until(&format!("counts of {count}"), || BTreeMap::from_iter(self.output("out")) == wanted);
    }

    /// Runs all tasks, until one more click has brought each key to `count`.
    pub(super) fn counts_to(&self, count: u64, program: Program, calls: Calls<'_>) -> Process {
        let process = self.start(0..self.storage.count, program, calls);
        self.write(count);
        self.await_counts(count);
        process
    }
}

const COUNTS: Program = |pairs| counted(pairs.shuffle("counts-keys"), "counts");
const TOTALS: Program = |pairs| counted(pairs.shuffle("totals-keys"), "totals");
const TO_TOTALS: Calls<'_> = &|builder| builder.renamed("counts", "totals");

#[test]
fn a_renamed_shuffle_loses_nothing_in_a_rolling_deployment_or_on_the_way_back() {
    let calls: Calls<'_> = &|builder| TO_TOTALS(builder).renamed("counts-keys", "totals-keys");
    let (app, old) = Application::half_stopped(COUNTS);
    let new = app.start(0..1, TOTALS, calls);
    app.write(3);
    app.await_counts(3);
    old.stop_gracefully().unwrap();
    drop(new);
    app.counts_to(4, TOTALS, calls).stop_gracefully().unwrap();
    app.counts_to(5, TOTALS, NO_CALLS).stop_gracefully().unwrap();
    app.assert_refuses(|pairs| TOTALS(pairs.shuffle("counts-keys")), NO_CALLS, "keeps its first name `counts-keys`");
    app.counts_to(6, COUNTS, &|builder| builder.renamed("totals", "counts"));
}

#[test]
fn the_shuffle_of_an_operator_is_renamed_with_it_and_can_be_rescaled() {
    let old = Application::stopped(COUNTS);
    old.start(0..1, TOTALS, TO_TOTALS).stop_gracefully().unwrap();
    old.write(3);
    old.start(1..2, TOTALS, TO_TOTALS).stop_gracefully().unwrap();
    let new = Application { clicks: old.clicks.clone(), ..Application::new(4) };
    new.counts_to(4, TOTALS, &|builder| TO_TOTALS(builder).rescale_from(&old.id, old.storage.clone()));
}

#[test]
fn a_task_that_first_starts_after_a_rename_was_undone_uses_the_shuffle_of_the_others() {
    let app = Application::new(2);
    app.start(1..2, COUNTS, NO_CALLS).stop_gracefully().unwrap();
    app.counts_to(1, COUNTS, &|builder| builder.renamed("totals", "counts"));
}

fn timed(pairs: Pairs<'_>) -> millpond::event::EventStream<'_, Click> {
    pairs.event_time("time", |click| click.1, Watermarks::ascending().wait_for_idle())
}

#[test]
fn a_gather_with_event_time_can_be_renamed_after_a_kill() {
    fn hours<'g>(pairs: Pairs<'g>, gather: &str) -> Pairs<'g> {
        let ones = timed(pairs).map_values(|_| 1_u64).gather(gather);
        ones.tumbling(minutes(60)).reduce("hours", |a, b| a + b).map(|((key, _), count)| (key, count)).into_stream()
    }
    let (app, old) = Application::half_stopped(|pairs| hours(pairs, "all"));
    drop(old);
    let _new = app.start(0..2, |pairs| hours(pairs, "together"), &|builder| builder.renamed("all", "together"));
    app.write(HOUR);
    app.await_counts(2);
}

fn refused_without_its_shuffle(program: Program) -> Application {
    let app = Application::stopped(program);
    let waiting = app.output("read").len() - app.output("out").len();
    let words = format!("`spread` is not in the program any more, but {waiting} records wait");
    app.assert_refuses(|pairs| pairs, NO_CALLS, &words);
    app
}

#[test]
fn a_shuffle_can_be_removed_when_it_has_run_empty() {
    let app = refused_without_its_shuffle(|pairs| pairs.shuffle("spread"));
    let bypass: Program = |pairs| pairs.clone().filter(|_| false).shuffle("spread").union(pairs);
    let accepted: Calls<'_> = &|builder| builder.accept_changed_program();
    for (round, program, calls) in [(3, bypass, accepted), (4, |pairs| pairs, NO_CALLS)] {
        let process = app.start(0..2, program, calls);
        app.write(round);
        until("all clicks", || app.output("out").len() as u64 >= round * KEYS);
        process.stop_gracefully().unwrap();
    }
    let mut out = app.output("out");
    out.sort_unstable();
    assert_eq!(out, Vec::from_iter((0..KEYS).flat_map(|key| [1, 2, 3, 4].map(|round| (key, round)))));
}

#[test]
fn watermarks_do_not_count_as_waiting_records_and_removed_drops_the_others() {
    let app = refused_without_its_shuffle(|pairs| timed(pairs).gather("spread").into_stream());
    app.start(0..2, |pairs| pairs, &|builder| builder.removed("spread"));
    Application::stopped(COUNTS).start(0..2, |pairs| pairs.shuffle("other"), &|builder| builder.removed("counts"));
}

const MOVED: &str = "the keys of `counts` are divided among the tasks in another way";

#[test]
fn a_shuffle_cannot_send_keys_away_from_their_state() {
    let own: Program = |pairs| counted(pairs.per_task(), "counts");
    let app = Application::stopped(own);
    app.assert_refuses(COUNTS, NO_CALLS, MOVED);
    app.assert_refuses(|pairs| counted(pairs.shuffle("spread").per_task(), "counts"), NO_CALLS, MOVED);
    app.assert_refuses(TOTALS, TO_TOTALS, "the keys of `totals`");
    Application::new(4).assert_refuses(COUNTS, &|builder| builder.rescale_from(&app.id, app.storage.clone()), MOVED);
    app.counts_to(3, own, NO_CALLS).stop_gracefully().unwrap();
    app.start(0..2, TOTALS, &|builder| builder.removed("counts"));
}

#[test]
fn the_shuffle_before_state_of_single_tasks_cannot_get_another_type_of_keys() {
    fn by<K: millpond::rdd::Key>(pairs: Pairs<'_>, key: fn(&Click) -> K) -> Pairs<'_> {
        counted(pairs.key_by(key).shuffle("spread").map(|(_, click)| click).per_task(), "counts")
    }
    let app = Application::new(2);
    app.counts_to(1, |pairs| by(pairs, |click| click.0), NO_CALLS).stop_gracefully().unwrap();
    app.assert_refuses(|pairs| by(pairs, |click| click.0.to_string()), NO_CALLS, MOVED);
    app.assert_refuses(|pairs| by(pairs, |click| (click.0, true)), NO_CALLS, MOVED);
    app.counts_to(2, |pairs| by(pairs, |click| click.0), NO_CALLS);
}

#[test]
fn keys_cannot_stay_away_from_their_state_but_may_reach_it_through_another_shuffle() {
    let app = Application::stopped(COUNTS);
    app.assert_refuses(|pairs| counted(pairs.per_task(), "counts"), &|builder| builder.removed("counts-keys"), MOVED);
    let again: Program = |pairs| counted(pairs.shuffle("counts-keys").shuffle("again"), "counts");
    app.counts_to(3, again, &|builder| builder.accept_changed_program());
}

#[test]
fn other_steps_around_a_shuffle_are_refused_while_records_wait_in_it() {
    let app = Application::stopped(COUNTS);
    let filtered: Program = |pairs| COUNTS(pairs.filter(|_| true));
    app.assert_refuses(filtered, NO_CALLS, "the steps before or after shuffle `counts-keys` have changed");
    app.counts_to(3, filtered, &|builder| builder.accept_changed_program());
}

#[test]
fn other_steps_are_refused_while_records_wait_for_a_task_that_has_never_run() {
    let (app, old): (_, Program) = (Application::new(2), |pairs| pairs.gather("all"));
    let second = app.start(1..2, old, NO_CALLS);
    app.write(1);
    until("the clicks of task 1", || !app.output("read").is_empty());
    second.stop_gracefully().unwrap();
    app.assert_refuses(|pairs| pairs.filter(|_| true).gather("all"), NO_CALLS, "records wait in it for task 0");
}

#[test]
fn a_process_does_not_join_a_living_member_with_an_older_protocol() {
    let app = Application::new(2);
    let members = app.storage.tasks.members(&app.id).unwrap();
    let beat = |timeout_ms: u64| {
        let heartbeat = format!(r#"{{"address":"pod-7","rules":3,"timeout_ms":{timeout_ms},"task_count":2}}"#);
        members.append("member/old", Some(heartbeat.as_bytes()), Duration::ZERO);
    };
    beat(HOUR);
    std::thread::scope(|scope| {
        let words = "process pod-7 of this application runs an older version of Millpond";
        let start = scope.spawn(|| app.assert_refuses(COUNTS, NO_CALLS, words));
        until("the refusal", || {
            beat(HOUR);
            start.is_finished()
        });
    });
    // It is killed, and its last heartbeat is still valid when the next process starts.
    beat(1_000);
    app.counts_to(1, COUNTS, NO_CALLS);
}
