//! A cluster whose store loses or damages objects, and whose program is replaced at a bad moment.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use millpond::prelude::*;
use millpond::source::PartitionedSource;
use millpond::{Builder, InCluster, Running};
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::FileStore;
use millpond_testkit::Collection;

use super::faulty_store::Objects;
use super::tasks::Lines;
use crate::support::LIMIT;

/// Two tasks, each of which adds up its numbers.
struct Sums {
    place: tempfile::TempDir,
    objects: Objects,
    storage: ClusterStorage,
    lines: Lines,
    out: Collection,
    rounds: u64,
}

#[track_caller]
fn until(what: &str, holds: impl Fn() -> bool) {
    let since = Instant::now();
    while !holds() {
        assert!(since.elapsed() < LIMIT, "waited in vain for {what}");
        std::thread::sleep(milliseconds(10));
    }
}

#[track_caller]
fn await_parked(process: &Running, task: usize, why: &str) {
    until(why, || process.status().tasks[task].parked.as_ref().is_some_and(|parked| parked.contains(why)));
}

impl Sums {
    fn new() -> Self {
        let objects = Objects::default();
        let storage = ClusterStorage { count: 2, ..ClusterStorage::new(MemoryTasks::new(), objects.clone()) };
        let place = tempfile::tempdir().expect("a directory");
        let sums = Sums { place, objects, storage, lines: Lines::default(), out: Collection::new(), rounds: 0 };
        sums.write(["0", "0"]);
        sums
    }

    fn write(&self, lines: [&str; 2]) {
        self.lines.write(lines.map(String::from));
    }

    fn builder(&self, machine: &str, version: &str) -> Builder<InCluster> {
        let mut storage = self.storage.clone();
        storage.member.program_version = Some(version.into());
        StreamingContext::builder("sums")
            .directory(self.place.path().join(machine))
            .batch_interval(milliseconds(100))
            .checkpoint_interval(seconds(3600))
            .threads(1)
            .cluster(storage)
    }

    /// The output has the version. Version `more` keeps more state, and takes what is no number for 0.
    fn run(&self, builder: Builder<InCluster>, version: &'static str) -> Running {
        let (lines, out) = (self.lines.clone(), self.out.clone());
        let context = builder.open(move |graph| {
            let lines = lines.clone();
            let parse =
                move |line: String| line.parse().ok().or((version == "more").then_some(0_u64)).expect("a number");
            let lines = graph.source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8());
            let numbers = lines.map(move |line| (0_u8, parse(line))).per_task();
            if version == "more" {
                numbers.clone().fold_state("lines-seen", 0_u64, |count, _| count + 1).sink("seen", out.sink());
            }
            let sums = numbers.fold_state("sums", 0, |sum, number| sum + number);
            sums.map(move |(_, sum)| (version.to_owned(), sum)).sink("out", out.sink());
            Ok(())
        });
        context.and_then(|context| context.start()).expect("it starts")
    }

    fn start(&self, machine: &str, version: &'static str) -> Running {
        self.run(self.builder(machine, version), version)
    }

    /// Gives each task a number, and waits for the right sums of `tasks`.
    #[track_caller]
    fn add(&mut self, tasks: &[u32]) {
        self.write(["1", "1"]);
        self.rounds += 1;
        let sum = |task| {
            let last = self.out.committed(&format!("out/{task}")).into_iter().flat_map(|batch| batch.records).last()?;
            Some(serde_json::from_slice::<(String, u64)>(&last.value?).expect("a sum").1)
        };
        until("the sums", || tasks.iter().all(|task| sum(task) == Some(self.rounds)));
    }

    /// Runs a process for one round, and stops it gracefully.
    #[track_caller]
    fn round(&mut self, machine: &str, version: &'static str) {
        let process = self.start(machine, version);
        self.add(&Vec::from_iter(self.storage.only.clone().unwrap_or(0..2)));
        process.stop_gracefully().expect("it stops");
    }

    fn paths(&self) -> Vec<PathBuf> {
        self.objects.list(&mut |_| false).expect("a list").into_iter().map(|file| file.path).collect()
    }

    /// Replaces an object, or deletes it if nothing is left of it.
    fn damage(&self, path: &std::path::Path, how: Damage) {
        let mut content = Vec::new();
        self.objects
            .open(path, 0..1 << 30)
            .expect("opened")
            .expect("it exists")
            .read_to_end(&mut content)
            .expect("read");
        if !content.is_empty() {
            how(&mut content);
            self.objects.delete(path).expect("deleted");
        }
        if !content.is_empty() {
            let _ = self.objects.write_once(path, &content).expect("written");
        }
    }
}

type Damage = fn(&mut Vec<u8>);
const FLIP: Damage = |content| content[0] ^= 1;
const DAMAGES: [Damage; 3] = [Vec::clear, |content| _ = content.pop(), FLIP];

fn is_description(path: &std::path::Path) -> bool {
    path.extension().is_some_and(|extension| extension == "checkpoint")
}

#[test]
fn the_machine_with_the_directory_replaces_lost_and_damaged_objects() {
    for how in DAMAGES {
        let mut sums = Sums::new();
        sums.round("one", "1");
        sums.paths().iter().filter(|path| !is_description(path)).for_each(|path| sums.damage(path, how));
        sums.round("one", "1");
        // Another version cannot fall back to an older checkpoint.
        sums.round("two", "2");
    }
}

#[test]
fn an_owner_notices_that_the_store_was_emptied() {
    let mut sums = Sums::new();
    sums.round("one", "1");
    let process = sums.start("one", "1");
    sums.add(&[0, 1]);
    sums.paths().iter().for_each(|path| sums.objects.delete(path).expect("deleted"));
    process.stop_gracefully().expect("it stops");
    sums.round("two", "2");
}

#[test]
fn a_damaged_checkpoint_gives_way_to_the_one_before_it() {
    for (how, of_description) in DAMAGES.into_iter().zip([false, true, false]) {
        let mut sums = Sums::new();
        sums.round("one", "1");
        let before = sums.paths();
        sums.round("one", "1");
        let new =
            sums.paths().into_iter().filter(|path| !before.contains(path) && is_description(path) == of_description);
        assert!(new.map(|path| sums.damage(&path, how)).count() >= 2);
        sums.round("two", "1");
    }
}

#[test]
fn a_task_that_cannot_be_restored_is_parked_alone_until_its_objects_are_back() {
    let mut sums = Sums::new();
    sums.storage.only = Some(1..2);
    sums.round("one", "1");
    let paths = sums.paths();
    paths.iter().for_each(|path| sums.damage(path, FLIP));
    sums.storage.only = None;
    let processes = [sums.start("two", "1"), sums.start("three", "1")];
    await_parked(&processes[0], 1, "is damaged");
    sums.add(&[0]);
    paths.iter().for_each(|path| sums.damage(path, FLIP));
    sums.add(&[0, 1]);
    processes.iter().for_each(|process| process.stop().expect("no process has ended"));
}

#[test]
fn another_version_continues_the_tasks_of_one_that_was_killed() {
    for version in ["2", "more"] {
        let mut sums = Sums::new();
        let old = sums.start("one", "1");
        sums.add(&[0, 1]);
        old.stop().expect("it stops");
        let new = sums.start("two", version);
        sums.add(&[0, 1]);
        new.stop_gracefully().expect("it has not ended");
    }
}

#[test]
fn an_old_process_keeps_its_task_if_it_cannot_take_another_one_back() {
    let mut sums = Sums::new();
    let old = sums.start("one", "1");
    sums.add(&[0, 1]);
    let new = sums.start("two", "more");
    new.await_tasks(1, LIMIT).expect("it gets a task");
    sums.add(&[0, 1]);
    new.stop_gracefully().expect("it stops");
    await_parked(&old, 1, "lines-seen");
    sums.add(&[0]);
    old.stop_gracefully().expect("it has not ended");
    sums.round("two", "more");
}

#[test]
fn a_stop_fails_unless_its_checkpoint_is_uploaded() {
    let mut sums = Sums::new();
    let old = sums.start("one", "1");
    sums.add(&[0, 1]);
    sums.objects.is_away.store(true, Ordering::SeqCst);
    let error = old.stop_gracefully().expect_err("the store is away");
    assert!(error.to_string().contains("last checkpoint"), "{error}");
    sums.objects.is_away.store(false, Ordering::SeqCst);
    sums.round("one", "1");
    sums.round("two", "2");
}

#[test]
fn a_corrected_program_continues_on_another_machine_after_a_bad_record() {
    let mut sums = Sums::new();
    let old = sums.start("one", "1");
    sums.add(&[0, 1]);
    sums.write(["oops", "0"]);
    assert!(old.await_termination().is_err_and(|error| error.to_string().contains("a number")));
    sums.round("two", "more");
}

#[test]
fn a_standby_takes_over_while_the_store_is_away() {
    let mut sums = Sums::new();
    sums.storage.member.standbys = 1;
    sums.storage.member.heartbeat_timeout = Some(seconds(10));
    sums.storage.only = Some(0..1);
    let one = sums.start("one", "1");
    sums.storage.only = Some(1..2);
    let two = sums.start("two", "1");
    sums.add(&[0, 1]);
    until("a standby", || !two.status().tasks[0].standbys.is_empty());
    sums.objects.is_away.store(true, Ordering::SeqCst);
    one.stop().expect("it stops");
    sums.add(&[0, 1]);
    two.stop().expect("it stops");
}

#[test]
fn a_process_is_ready_once_it_can_write_to_the_store_of_the_others_and_all_tasks_run() {
    let mut sums = Sums::new();
    let lacks = |process: &Running, what: &str| {
        until(what, || process.await_ready(Duration::ZERO).expect_err("not ready").to_string().contains(what));
        assert_eq!(process.console().respond(&millpond::console::Request::get("/readyz")).status, 503);
    };
    sums.storage.count = 1;
    sums.objects.is_away.store(true, Ordering::SeqCst);
    let [owner, spare] = ["one", "two"].map(|machine| sums.start(machine, "1"));
    lacks(&spare, "the object store is away");
    sums.objects.is_away.store(false, Ordering::SeqCst);
    spare.await_ready(LIMIT).expect("it is ready without a task");
    assert!(owner.tasks()[&0].progress().batches > 0);
    sums.storage.checkpoints = std::sync::Arc::new(Objects::default());
    let unmounted = sums.start("three", "1");
    lacks(&unmounted, "mounted");
    [unmounted, spare, owner].iter().for_each(|process| process.stop().expect("it stops"));
}

#[test]
fn a_version_that_does_not_fit_the_state_is_handed_no_task() {
    let mut sums = Sums::new();
    sums.round("one", "more");
    let old = sums.start("one", "more");
    old.await_tasks(2, LIMIT).expect("it runs");
    let (tasks, unfit) = (old.tasks(), sums.start("two", "less"));
    until("the reason", || unfit.await_ready(Duration::ZERO).expect_err("unfit").to_string().contains("lines-seen"));
    (0..30).for_each(|_| sums.add(&[0, 1]));
    assert!(tasks.values().all(|task| matches!(task.await_termination_for(Duration::ZERO), Ok(false))));
    unfit.stop().expect("it stops");
    let fit = sums.run(sums.builder("two", "less").removed("lines-seen"), "less");
    fit.await_tasks(1, LIMIT).expect("it gets a task");
    sums.add(&[0, 1]);
    [fit, old].iter().for_each(|process| process.stop().expect("it stops"));
}

#[test]
fn the_last_upload_is_not_throttled() {
    let mut sums = Sums::new();
    let builder = sums.builder("one", "1").checkpoint_interval(milliseconds(100)).upload_bytes_per_second(1024);
    let process = sums.run(builder, "1");
    (0..3).for_each(|_| sums.add(&[0, 1]));
    process.stop_gracefully().expect("it stops");
    sums.round("two", "2");
}
