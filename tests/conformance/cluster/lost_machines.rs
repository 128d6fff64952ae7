//! State that outlives its machine, with the task log and the uploaded checkpoints in memory. `tests/cluster` does the same
//! with Kafka, an object store and SIGKILL.
//!
//! A machine is a directory here. It is lost when the directory is deleted. There is one task; `tasks.rs` has several.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use millpond::sink::{Cursor, Encoded, FileSink, Guarantee, Json, Records, Sink, SinkStart, SourcePositions};
use millpond::source::Queue;
use millpond::{BatchTime, Builder, ErrorKind, Graph, Result, Running, StreamingContext, seconds};
use millpond_connector::cluster::{ClusterStorage, MemoryTasks, Task, Tasks};
use millpond_connector::files::FileStore;

use super::faulty_store::{Objects, SlowRead};
use crate::support::{Bench, LIMIT, queue_of, source, until, words};
use millpond::extend::OneTask;

/// Machines that share a task log and an object store.
pub(crate) struct Machines {
    bench: Bench,
    log: MemoryTasks,
    objects: Objects,
    input: Queue<String>,
}

/// The application of a [`Bench`].
const APPLICATION: &str = "conformance";

const INPUT: &str = "a,b | a | · | b,c,a | c | a,a | b | · | c,b | a | b,b | c";

impl Machines {
    pub(crate) fn new() -> Self {
        let (log, objects) = (MemoryTasks::new(), Objects::default());
        Machines { bench: Bench::new(), log, objects, input: queue_of(words(INPUT)) }
    }

    fn storage(&self) -> ClusterStorage {
        ClusterStorage::new(self.log.clone(), self.objects.clone())
    }

    fn directory(&self, machine: &str) -> PathBuf {
        self.bench.directory.path().join(machine)
    }

    /// Returns a builder for a machine without a cluster.
    fn alone(&self, machine: &str) -> Builder {
        self.bench.builder().directory(self.directory(machine)).checkpoint_interval(seconds(2))
    }

    pub(crate) fn builder(&self, machine: &str) -> Builder {
        self.alone(machine).one_task(self.storage().of_task(APPLICATION, 0))
    }

    /// Counts words, in total and over a window.
    fn pipeline(&self) -> impl FnOnce(&Graph<'_>) -> Result<()> + use<'_> {
        |graph| {
            let words = graph.source("in", source(&self.input)).map(|word| (word, 1_u64));
            words
                .clone()
                .reduce_by_key_and_window("window", |a, b| a + b, seconds(3), seconds(1))
                .sink("recent", self.bench.collection.sink());
            words.fold_state("counts", 0, |total, one| total + one).sink("out", self.bench.collection.sink());
            Ok(())
        }
    }

    pub(crate) fn open(&self, builder: Builder) -> Result<Running> {
        builder.open(self.pipeline())?.start()
    }

    pub(crate) fn start(&self, machine: &str) -> Running {
        self.open(self.builder(machine)).expect("it starts")
    }

    pub(crate) fn ticks(&self, running: &Running, count: u64) {
        (0..count).for_each(|_| self.bench.tick(running));
    }

    /// Deletes the directory of a machine.
    fn lose(&self, machine: &str) {
        std::fs::remove_dir_all(self.directory(machine)).expect("the directory is deleted");
    }

    /// Returns the output of both sinks, batch by batch.
    fn outputs(&self, batches: u64) -> Vec<Vec<Vec<(String, u64)>>> {
        let sorted = |sink| crate::support::sorted(self.bench.outputs(sink, batches));
        vec![sorted("out"), sorted("recent")]
    }

    /// Compares the output with that of one machine that nothing happened to.
    pub(crate) fn check(&self, batches: u64) {
        let undisturbed = Machines::new();
        let running = undisturbed.open(undisturbed.alone("only")).expect("it starts");
        undisturbed.ticks(&running, batches);
        running.stop().expect("it stops");
        assert_eq!(self.outputs(batches), undisturbed.outputs(batches));
    }

    /// Waits until a checkpoint of the running application is named by the log.
    fn await_upload(&self, running: &Running) {
        let uploads = || {
            running
                .prometheus()
                .lines()
                .any(|line| line.starts_with("millpond_uploaded_checkpoint") && !line.ends_with(" 0"))
        };
        let since = std::time::Instant::now();
        while !uploads() {
            assert!(since.elapsed() < LIMIT, "no checkpoint was uploaded");
            std::thread::sleep(Duration::from_millis(5));
        }
        self.bench.tick(running);
    }

    /// Returns the positions of the records that the task log still has.
    fn positions(&self) -> Vec<u64> {
        let mut positions = Vec::new();
        let read = self.log.log(&Task::only(APPLICATION)).read(&mut |position, _| {
            positions.push(position);
            Ok(())
        });
        read.map(|()| positions).expect("the log is read")
    }
}

#[test]
fn each_crash_may_cost_the_machine() {
    for every in [1, 2, 3, 5] {
        let machines = Machines::new();
        machines.bench.tick_with_crashes(12, every, || {
            let _ = std::fs::remove_dir_all(machines.directory("pod"));
            machines.builder("pod").open(machines.pipeline())
        });
        machines.check(12);
    }
}

#[test]
fn cl3_what_commits_between_the_fetch_and_the_fence_is_not_lost() {
    let machines = Machines::new();
    let replaced = machines.start("one");
    machines.ticks(&replaced, 2);
    let fetched = machines.builder("two").open(machines.pipeline()).expect("it opens");
    machines.ticks(&replaced, 2);
    replaced.stop().expect("it stops");
    let running = fetched.start().expect("it starts");
    machines.ticks(&running, 3);
    running.stop().expect("it stops");
    machines.check(7);
}

#[test]
fn cl6_a_checkpoint_that_is_deleted_during_the_fetch_gives_way_to_a_newer_one() {
    let machines = Machines::new();
    let replaced = machines.start("one");
    machines.ticks(&replaced, 2);
    machines.await_upload(&replaced);
    let ((begun, reading), (resume, resumed)) = (mpsc::channel(), mpsc::channel());
    let slow_read = Arc::new(Mutex::new(Some(SlowRead { begun, resumed })));
    let slow = Objects { slow_read, ..machines.objects.clone() };
    let storage = ClusterStorage::new(machines.log.clone(), slow).of_task(APPLICATION, 0);
    let fetched = std::thread::scope(|scope| {
        let fetching = scope.spawn(|| machines.alone("two").one_task(storage).open(machines.pipeline()));
        let path = reading.recv_timeout(LIMIT).expect("the fetch begins");
        while machines.objects.open(&path, 0..1).expect("it answers").is_some() && !fetching.is_finished() {
            machines.bench.tick(&replaced);
        }
        // Further uploads could make the copy too old again, which is the next test.
        replaced.stop().expect("it stops");
        resume.send(()).expect("the read waits");
        fetching.join().expect("no panic").expect("it opens")
    });
    let running = fetched.start().expect("it starts");
    machines.ticks(&running, 2);
    let batches = running.progress().committed.as_ms() / 1000;
    running.stop().expect("it stops");
    machines.check(batches);
}

#[test]
fn cl6_a_copy_that_the_owner_has_outrun_is_refused_and_fetched_again() {
    let machines = Machines::new();
    let replaced = machines.start("one");
    machines.ticks(&replaced, 2);
    machines.await_upload(&replaced);
    let fetched = machines.builder("two").open(machines.pipeline()).expect("it opens");
    machines.ticks(&replaced, 2);
    let needed = machines.positions().pop();
    until("the deletion of results", || {
        machines.bench.tick(&replaced);
        machines.positions().first() > needed.as_ref()
    });
    replaced.stop().expect("it stops");
    let error = fetched.start().expect_err("it is refused");
    assert_eq!(error.kind(), ErrorKind::Retry, "{error}");
    let running = machines.start("two");
    machines.ticks(&running, 2);
    let batches = running.progress().committed.as_ms() / 1000;
    running.stop().expect("it stops");
    machines.check(batches);
}

#[test]
fn cl4_a_directory_that_comes_back_continues_what_others_have_done() {
    let machines = Machines::new();
    for (machine, count) in [("one", 3), ("two", 2), ("one", 2), ("one", 1), ("two", 3)] {
        let running = machines.start(machine);
        machines.ticks(&running, count);
        running.stop().expect("it stops");
    }
    machines.check(11);
}

#[test]
fn cl1_a_process_that_was_replaced_stops_and_says_so() {
    let machines = Machines::new();
    // A sink of its own would notice too.
    let start = |machine| {
        let opened = machines.builder(machine).open(|graph| {
            graph.source("in", source(&machines.input)).for_each_rdd(|words, _| {
                words.count()?;
                Ok(())
            });
            Ok(())
        });
        opened.and_then(StreamingContext::start).expect("it starts")
    };
    let replaced = start("one");
    machines.ticks(&replaced, 3);
    let successor = start("two");
    machines.bench.clock.advance(seconds(1));
    let error = replaced.await_termination_for(LIMIT).expect_err("it was replaced");
    assert!(error.to_string().contains("another process has taken over application `conformance`"), "{error}");
    successor.await_committed(BatchTime::from_ms(4000), LIMIT).expect("the successor goes on");
    machines.ticks(&successor, 2);
    successor.stop().expect("it stops");
}

#[test]
fn an_application_that_ran_on_one_machine_moves_in_with_its_state() {
    let machines = Machines::new();
    let alone = machines.open(machines.alone("one")).expect("it starts");
    machines.ticks(&alone, 3);
    alone.stop().expect("it stops");
    let running = machines.start("one");
    machines.await_upload(&running);
    machines.ticks(&running, 2);
    let batches = running.progress().committed.as_ms() / 1000;
    running.stop().expect("it stops");
    machines.lose("one");
    let running = machines.start("two");
    machines.ticks(&running, 2);
    running.stop().expect("it stops");
    machines.check(batches + 2);
}

#[test]
fn a_time_without_a_cluster_leaves_no_gap() {
    let machines = Machines::new();
    for (is_alone, count) in [(false, 3), (true, 3), (false, 1)] {
        let builder = if is_alone { machines.alone("one") } else { machines.builder("one") };
        let running = machines.open(builder).expect("it starts");
        machines.ticks(&running, count);
        if (is_alone, count) == (false, 1) {
            machines.await_upload(&running);
        }
        running.stop().expect("it stops");
    }
    machines.lose("one");
    let running = machines.start("two");
    machines.ticks(&running, 1);
    let batches = running.progress().committed.as_ms() / 1000;
    running.stop().expect("it stops");
    machines.check(batches);
}

#[test]
fn state_that_was_never_uploaded_is_not_taken_for_none() {
    let machines = Machines::new();
    let alone = machines.open(machines.alone("one")).expect("it starts");
    machines.ticks(&alone, 3);
    alone.stop().expect("it stops");
    machines.objects.is_away.store(true, Ordering::Relaxed);
    let running = machines.start("one");
    machines.ticks(&running, 2);
    running.stop().expect("it stops");
    let error = machines.open(machines.builder("two")).expect_err("there is no state to continue");
    assert!(error.to_string().contains("which has not uploaded its state yet"), "{error}");
    // The first machine has it all.
    machines.objects.is_away.store(false, Ordering::Relaxed);
    let running = machines.start("one");
    machines.ticks(&running, 1);
    running.stop().expect("it stops");
    machines.check(6);
}

#[test]
fn an_object_store_that_is_away_costs_nothing_but_the_age_of_the_newest_checkpoint() {
    let machines = Machines::new();
    let running = machines.start("one");
    machines.ticks(&running, 1);
    machines.objects.is_away.store(true, Ordering::Relaxed);
    machines.ticks(&running, 6);
    running.stop().expect("it stops");
    machines.objects.is_away.store(false, Ordering::Relaxed);
    let running = machines.start("two");
    machines.ticks(&running, 3);
    running.stop().expect("it stops");
    machines.check(10);
}

#[test]
fn after_a_graceful_stop_another_machine_has_nothing_to_compute_again() {
    let machines = Machines::new();
    let running = machines.start("one");
    machines.ticks(&running, 3);
    running.stop_gracefully().expect("it stops");
    // So a changed program may continue too.
    let running = machines.builder("two").open(|graph| {
        let words = graph.source("in", source(&machines.input)).map(|word| (word, 1_u64));
        words.fold_state("counts", 0, |total, one| total + 10 * one).sink("out", machines.bench.collection.sink());
        Ok(())
    });
    let running = running.and_then(StreamingContext::start);
    assert!(running.is_err_and(|error| error.to_string().contains("`window`")), "its state would be lost");
    let running = machines.start("two");
    assert_eq!(running.progress().snapshot, running.progress().planned);
    running.stop().expect("it stops");
}

#[test]
fn cl14_a_changed_program_commits_nothing_before_its_checkpoint_is_uploaded_however_often_it_starts() {
    let machines = Machines::new();
    let running = machines.start("one");
    machines.ticks(&running, 12);
    running.stop_gracefully().expect("it stops");
    let open_changed = |machine| {
        let opened = machines.builder(machine).open(|graph| {
            graph.source("more", source(&machines.input)).sink("copies", machines.bench.collection.sink());
            machines.pipeline()(graph)
        });
        opened.expect("it opens")
    };
    let set_away = |is_away| machines.objects.is_away.store(is_away, Ordering::Relaxed);
    set_away(true);
    for _ in 0..2 {
        let error = open_changed("one").start().expect_err("no other machine could compute its batches again");
        assert_eq!(error.kind(), ErrorKind::Retry, "{error}");
    }
    // After the first batch, a start owes no upload: neither in that directory, nor in the one whose upload has failed.
    for (machine, is_away) in [("two", false), ("two", true), ("one", true)] {
        set_away(false);
        let opened = open_changed(machine);
        set_away(is_away);
        let running = opened.start().expect("it starts");
        machines.ticks(&running, 2);
        running.stop().expect("it stops");
    }
    machines.check(18);
}

#[test]
fn old_checkpoints_and_plans_are_deleted() {
    let machines = Machines::new();
    let running = machines.start("one");
    for _ in 0..8 {
        machines.ticks(&running, 3);
        machines.await_upload(&running);
    }
    // Two checkpoints are kept, with the plans since the older one, and one more may be on its way.
    let since = std::time::Instant::now();
    while machines.positions().len() > 20 {
        assert!(since.elapsed() < LIMIT, "{} records", machines.positions().len());
        machines.bench.tick(&running);
    }
    let checkpoints = machines.objects.files.list(&mut |path| path.extension().is_none_or(|end| end != "checkpoint"));
    assert!(checkpoints.expect("a list").len() <= 4);
    running.stop().expect("it stops");
}

#[test]
fn what_another_machine_could_not_continue_is_refused() {
    let machines = Machines::new();
    let said = |opened: Result<StreamingContext>| opened.expect_err("it is refused").to_string();
    let pushed = said(machines.builder("one").open(|graph| {
        let (_pusher, pushes) = millpond::source::channel::<String>();
        let lines = graph.source("pushed", pushes);
        lines.sink("out", machines.bench.collection.sink());
        Ok(())
    }));
    assert!(pushed.contains("source `pushed`") && pushed.contains("Kafka topic"), "{pushed}");
    let files = said(machines.builder("one").open(|graph| {
        graph.source("in", source(&machines.input)).sink("files", FileSink::text(machines.directory("out")));
        Ok(())
    }));
    assert!(files.contains("sink `files`") && files.contains("on the disk of this machine"), "{files}");
    assert!(files.contains("ObjectSink::text("), "{files}");
}

#[test]
fn a_directory_with_other_state_is_not_replaced() {
    let machines = Machines::new();
    let running = machines.start("one");
    machines.ticks(&running, 2);
    running.stop().expect("it stops");
    let other = Machines::new();
    let running = other.open(other.alone("two")).expect("it starts");
    other.ticks(&running, 2);
    running.stop().expect("it stops");
    let error =
        other.open(other.alone("two").one_task(machines.storage().of_task(APPLICATION, 0))).expect_err("it is refused");
    assert!(error.to_string().contains("holds other state"), "{error}");
    let running = other.open(other.alone("two")).expect("its state is still there");
    other.ticks(&running, 2);
    running.stop().expect("it stops");
    other.check(4);
}

/// Returns whether a record of a task log belongs to a result, by its version.
pub(crate) fn is_result(record: &[u8]) -> bool {
    record.starts_with(&6_u32.to_le_bytes())
}

/// A sink on another server, which looks at the task log whenever it commits.
struct Witness {
    log: MemoryTasks,
    cursor: Option<Cursor>,
    /// Number of commits, and of records at each.
    seen: Arc<Mutex<Vec<u64>>>,
}

impl Sink for Witness {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn describe(&self) -> String {
        "a witness".into()
    }

    fn read_cursor(&mut self, _: &SinkStart) -> Result<Option<Cursor>> {
        Ok(self.cursor.clone())
    }

    fn fence(&mut self, _: &SinkStart) -> Result<Option<Cursor>> {
        Ok(self.cursor.clone())
    }

    fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
        Ok(())
    }

    fn write(&mut self, _: BatchTime, _: Records) -> Result<()> {
        Ok(())
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.cursor = Some(cursor.clone());
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        let mut records = 0;
        self.log.log(&Task::only(APPLICATION)).read(&mut |_, record| {
            records += u64::from(!is_result(record));
            Ok(())
        })?;
        self.seen.lock().expect("nobody panicked").push(records);
        Ok(())
    }

    fn abort(&mut self) -> Result<()> {
        Ok(())
    }
}

#[test]
fn cl18_the_plan_commits_before_the_output() {
    let machines = Machines::new();
    let seen: Arc<Mutex<Vec<u64>>> = Arc::default();
    let witness = Witness { log: machines.log.clone(), cursor: None, seen: seen.clone() };
    let opened = machines.builder("one").open(|graph| {
        graph.source("in", source(&machines.input)).sink("out", Encoded(witness, Json));
        Ok(())
    });
    let running = opened.and_then(StreamingContext::start).expect("it starts");
    machines.ticks(&running, 4);
    running.stop().expect("it stops");
    // The first commit introduces the sink, with the record of a process that joins.
    assert_eq!(*seen.lock().expect("nobody panicked"), [1, 2, 3, 4, 5]);
}
