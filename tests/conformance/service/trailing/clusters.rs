//! The output of a task waits through takeovers.

use millpond::source::PartitionedSource;
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};

use super::*;
use crate::cluster::event_time::Clicks;

struct Tasks {
    app: App,
    clicks: Clicks,
    database: Database,
}

impl Tasks {
    fn new() -> Self {
        Tasks { app: App::new(), clicks: Clicks::of(["a".into()]), database: Database::away() }
    }

    /// Both sinks get the sum of each key. `seen` does not trail.
    fn start(&self, builder: Builder<millpond::InCluster>, machine: &str, seen: &Database) -> Running {
        let (clicks, database, seen) = (self.clicks.clone(), self.database.clone(), seen.clone());
        let builder =
            builder.directory(self.app.path(machine)).state_backend(StateBackend::Memory).threads(1).partitions(2);
        let context =
            builder.batch_interval(milliseconds(50)).checkpoint_interval(milliseconds(500)).open(move |graph| {
                let clicks = clicks.clone();
                let pairs = graph
                    .source("in", PartitionedSource::new("clicks", move || Ok(clicks.clone())).json::<(u64, u64)>());
                let sums =
                    pairs.shuffle("by-key").map_with_state("sums", |_, key: &u64, one, sum: &mut State<'_, u64>| {
                        sum.update(sum.get().unwrap_or(&0) + one?);
                        Some((*key, *sum.get()?))
                    });
                sums.clone().sink("out", trailing(database.sink()));
                sums.sink("seen", seen.sink());
                Ok(())
            });
        context.unwrap().start().unwrap()
    }

    /// Adds 1 to each of eight keys, and waits for the commit.
    fn round(&self, seen: &Database, number: usize) {
        (0..8).for_each(|key| self.clicks.add("a", (key, 1)));
        until("a commit", || sums(seen, "seen").len() >= 8 * number);
    }
}

fn storage(count: u32, followers: usize) -> ClusterStorage {
    let mut storage = ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new());
    (storage.count, storage.member.followers) = (count, followers);
    storage
}

fn sums(database: &Database, sink: &str) -> Vec<(u64, u64)> {
    (0..3).flat_map(|task| database.rows(&format!("{sink}/{task}"))).collect()
}

#[test]
fn a_follower_and_a_new_machine_deliver_what_the_owner_has_left() {
    let (tasks, storage, seen) = (Tasks::new(), storage(2, 1), Database::default());
    let start = |machine| tasks.start(StreamingContext::builder("sums").cluster(storage.clone()), machine, &seen);
    let (first, second) = (start("first"), start("second"));
    until("followers", || {
        first.tasks().len() == 1 && first.status().tasks.iter().all(|task| task.followers.len() == 1)
    });
    tasks.round(&seen, 1);
    first.stop().unwrap();
    tasks.round(&seen, 2);
    tasks.database.faults().is_away = false;
    until("the first output", || sums(&tasks.database, "out").len() >= 16);
    tasks.database.faults().is_away = true;
    tasks.round(&seen, 3);
    second.stop().unwrap();
    let last = start("last");
    tasks.round(&seen, 4);
    tasks.database.faults().is_away = false;
    until("all output", || sums(&tasks.database, "out").len() >= 32);
    last.stop_gracefully().unwrap();
    assert_eq!((sums(&tasks.database, "out"), sums(&seen, "seen").len()), (sums(&seen, "seen"), 32));
}

#[test]
fn a_rescale_is_refused_until_the_output_has_arrived() {
    let (mut tasks, old, new, seen) = (Tasks::new(), storage(2, 0), storage(3, 0), Database::default());
    let before = || StreamingContext::builder("two").cluster(old.clone());
    let after = || StreamingContext::builder("three").cluster(new.clone()).rescale_from("two", old.clone());
    let running = tasks.start(before(), "old", &seen);
    tasks.round(&seen, 1);
    running.stop_gracefully().unwrap();
    let refused = tasks.start(after(), "refused", &Database::default());
    assert_has(&refused.await_tasks(3, LIMIT).unwrap_err().to_string(), &["trailing sink `out` may lack output"]);
    let _ = refused.stop();

    tasks.database.faults().is_away = false;
    let running = tasks.start(before(), "old", &seen);
    running.await_tasks(2, LIMIT).and_then(|()| running.stop_gracefully()).unwrap();
    assert_eq!(sums(&std::mem::take(&mut tasks.database), "out").len(), 8);
    let seen = Database::default();
    let running = tasks.start(after(), "new", &seen);
    tasks.round(&seen, 1);
    running.stop_gracefully().unwrap();
    assert_eq!(BTreeSet::from_iter(sums(&tasks.database, "out")), (0..8).map(|key| (key, 2)).collect());
}
