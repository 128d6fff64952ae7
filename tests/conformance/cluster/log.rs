//! In a cluster, the local log is a cache: batches do not wait for it, and a start does not trust it.

use std::sync::{Arc, Mutex};

use millpond::{ErrorKind, Result, Running, seconds};
use millpond_connector::Error;
use millpond_connector::log::{BatchLog, Done, LogEntry};
use millpond_connector::source::BlockId;
use millpond_engine::testing::TestHooks;

use super::lost_machines::Machines;

#[derive(Clone, Copy, PartialEq)]
enum Disk {
    Works,
    /// Nothing is written any more. A caller that would have to wait gets an error, so that the test does not hang.
    Stalls,
    /// The next entry is refused.
    IsFullOnce,
}

struct Troubled {
    log: Arc<dyn BatchLog>,
    disk: Arc<Mutex<Disk>>,
}

impl BatchLog for Troubled {
    fn recover(&self, visit: &mut dyn FnMut(BlockId, LogEntry) -> Result<()>) -> Result<()> {
        self.log.recover(visit)
    }

    fn append(&self, entry: &LogEntry) -> Result<BlockId> {
        let mut disk = self.disk.lock().expect("no panic");
        match *disk {
            Disk::Works => self.log.append(entry),
            Disk::Stalls => Err(Error::new(ErrorKind::Restore, "a batch waits for the disk")),
            Disk::IsFullOnce => {
                *disk = Disk::Works;
                Err(Error::new(ErrorKind::Retry, "the test made the disk full"))
            }
        }
    }

    fn submit(&self, entry: LogEntry, done: Done) {
        if *self.disk.lock().expect("no panic") != Disk::Stalls {
            done(self.append(&entry));
        }
    }

    fn read(&self, position: BlockId) -> Result<LogEntry> {
        self.log.read(position)
    }

    fn release(&self, position: BlockId) -> Result<()> {
        self.log.release(position)
    }

    fn end(&self) -> BlockId {
        self.log.end()
    }

    fn close(&self) -> Result<()> {
        self.log.close()
    }
}

/// Commits three batches, and three more after `trouble` has begun. Then the process ends, and starts again in its directory.
fn continues_after(trouble: Disk, checkpoint_s: u64) {
    let (machines, disk) = (Machines::new(), Arc::new(Mutex::new(Disk::Works)));
    let of_log = disk.clone();
    let hooks =
        TestHooks { log: Some(Box::new(|log| Arc::new(Troubled { log, disk: of_log }))), ..TestHooks::default() };
    let builder = machines.builder("one").checkpoint_interval(seconds(checkpoint_s));
    let running = machines.open(builder.test_hooks(hooks)).expect("it starts");
    let commit_three = |running: &Running| machines.ticks(running, 3);
    commit_three(&running);
    *disk.lock().expect("no panic") = trouble;
    commit_three(&running);
    running.stop().expect("it stops");

    let running = machines.start("one");
    commit_three(&running);
    running.stop().expect("it stops");
    machines.check(9);
}

#[test]
fn batches_commit_while_the_disk_stalls_and_a_restart_fetches_their_plans() {
    for checkpoint_s in [1, 5, 60] {
        continues_after(Disk::Stalls, checkpoint_s);
    }
}

#[test]
fn a_log_that_lacks_one_plan_is_made_again() {
    for checkpoint_s in [1, 5, 60] {
        continues_after(Disk::IsFullOnce, checkpoint_s);
    }
}
