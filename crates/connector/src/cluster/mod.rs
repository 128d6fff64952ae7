//! What an application keeps outside of its machines, so that processes on several of them can share it.
//!
//! An application is divided into [`Task`]s. The engine writes one record per batch to the [`TaskLog`] of a task, in the same
//! transaction as the batch's output. A record contains the plan of the batch, the run that computed it, and the uploaded
//! checkpoints. Connectors see it as bytes.

mod memory;

pub use crate::task::{Peers, Task, task_of_record_key};
pub use memory::MemoryTasks;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::error::Result;
use crate::files::FileStore;
use crate::plan::PartitionPosition;
use crate::sink::Sink;
use crate::source::Source;

/// Maximum time that a task waits for an open transaction in a partition that only its owner writes. Its fence has ended all earlier
/// ones, so this is that of a rival. If the rival has failed, only another fence ends it before its timeout.
pub const RIVAL_LIMIT: Duration = Duration::from_secs(10);

/// Gives each task its log, and spreads the tasks over the processes.
///
/// Implemented over Kafka in `millpond-kafka`, and in memory for tests.
pub trait Tasks: Send + Sync + 'static {
    /// Returns the log of a task. Does not connect.
    fn log(&self, task: &Task) -> Arc<dyn TaskLog>;

    /// Creates what an application needs, unless it exists.
    ///
    /// # Errors
    /// Fails if the system cannot be reached, or if the application has another number of tasks.
    fn create(&self, application: &str, tasks: u32) -> Result<()>;

    /// Returns the number of tasks of another application, or `None` if it is not in this system. The default finds none.
    ///
    /// # Errors
    /// Fails if the system cannot be reached.
    fn count(&self, application: &str) -> Result<Option<u32>> {
        let _ = application;
        Ok(None)
    }

    /// Connects to the log in which the processes say what they do.
    ///
    /// # Errors
    /// Fails if the system cannot be reached, or if the application does not exist.
    fn members(&self, application: &str) -> Result<Arc<dyn MemberLog>>;

    /// Joins the group that spreads the tasks over the processes.
    ///
    /// # Errors
    /// Fails if the settings are invalid.
    fn join(&self, application: &str, tasks: u32) -> Result<Box<dyn Membership>>;

    /// Returns the time after which the group assigns the tasks of a dead process to others. Default: 6 seconds. After twice that
    /// time, a task without an owner is taken without an assignment.
    fn session_timeout(&self) -> Duration {
        Duration::from_secs(6)
    }
}

/// The membership of a process in the group that shares an application. Dropping it leaves the group.
///
/// The group only proposes who runs a task. The owner is the process that has fenced the [sink](TaskLog::sink) of its log last.
pub trait Membership: Send {
    /// Returns the tasks that this process should run. Does not wait.
    ///
    /// # Errors
    /// An error from which the membership cannot recover. It recovers from lost connections by itself.
    fn assignment(&mut self) -> Result<BTreeSet<u32>>;
}

/// Carries the heartbeats of all processes, in one order for all readers. It keeps at least the newest value of each key.
///
/// No result depends on it: a record that is late or lost can only delay a takeover, or cause a needless one.
pub trait MemberLog: Send + Sync + 'static {
    /// Appends a value, or deletes a key. Waits up to `limit` until the record is stored.
    fn append(&self, key: &str, value: Option<&[u8]>, limit: Duration);

    /// Returns a reader that begins with the oldest record.
    fn tail(&self) -> Result<Box<dyn Tail>>;
}

/// Reads the committed records of a log as they arrive.
pub trait Tail: Send {
    /// Waits up to `limit` for the next record. Returns `None` if there is none, also while the system cannot be reached.
    fn next(&mut self, limit: Duration) -> Result<Option<TailRecord>>;

    /// Returns whether the reader has returned all records that existed when it was opened.
    fn has_reached_end(&self) -> bool;
}

/// A record from a [`Tail`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TailRecord {
    /// The key.
    pub key: Vec<u8>,
    /// The value. It is empty if the key was deleted.
    pub value: Vec<u8>,
    /// When a [`MemberLog`] stored the record, by the clock of its server, in ms since the Unix epoch.
    pub time_ms: u64,
}

/// Stores the records of one task, in order, where every machine can read them.
pub trait TaskLog: Send + Sync + 'static {
    /// Describes the log for messages, for example `Kafka topic word-count.millpond-tasks`.
    fn describe(&self) -> String;

    /// Passes the committed records to `visit`, oldest first, with their positions. Does not disturb a running process, and
    /// does not wait for its open transactions.
    fn read(&self, visit: &mut Visit<'_>) -> Result<()>;

    /// Like [`read`](Self::read), but waits until all open transactions are decided. After a fence, no record of an earlier
    /// process can follow. After [`RIVAL_LIMIT`], it fails with an error that is retried.
    fn read_final(&self, visit: &mut Visit<'_>) -> Result<()> {
        self.read(visit)
    }

    /// Like [`read`](Self::read), or like [`read_final`](Self::read_final) if `is_final`. It may leave out the records before the
    /// position that `first` chooses from the range of all. The default leaves out none, and does not call `first`.
    fn read_part(&self, is_final: bool, first: &dyn Fn(Range<u64>) -> u64, visit: &mut Visit<'_>) -> Result<()> {
        let _ = first;
        if is_final { self.read_final(visit) } else { self.read(visit) }
    }

    /// Returns a reader that begins with the oldest record.
    fn tail(&self) -> Result<Box<dyn Tail>>;

    /// Returns a sink that appends the value of each record to the log, in one transaction with the output to the same
    /// system. Its `fence` shuts out all other processes that run the task.
    fn sink(&self) -> Box<dyn Sink>;

    /// Deletes the records before a position. They may stay if the system does not support it.
    fn delete_before(&self, position: u64) -> Result<()>;

    /// Returns a way from each task to every other one.
    fn shuffle(&self, name: &str) -> Shuffle;

    /// Passes the records of a shuffle to this task to `visit`, from these positions of its source to the end. Waits until all
    /// open transactions are decided.
    fn read_shuffled(
        &self,
        name: &str,
        positions: &[PartitionPosition],
        visit: &mut dyn FnMut(Shuffled) -> Result<()>,
    ) -> Result<()>;

    /// Deletes the records of a shuffle to this task that are before these positions of its source.
    fn delete_shuffled(&self, name: &str, positions: &[PartitionPosition]) -> Result<()>;
}

/// The two ends of a shuffle between the tasks of an application, as one of the tasks sees them.
pub struct Shuffle {
    /// Sends records to the tasks. The first byte of a record's key is its shard, and each task has a range of the 256 shards:
    /// see [`task_of_shard`].
    pub sink: Box<dyn Sink>,
    /// Receives what all tasks have sent to this one.
    pub source: Box<dyn Source<Item = Shuffled>>,
}

/// A record that a task has received from another one, or from itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shuffled {
    /// The key, with the shard as its first byte.
    pub key: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
}

/// Number of shards that keys are divided into.
pub const SHARDS: u16 = 256;

/// Returns the task that has a shard.
///
/// ```
/// use millpond_connector::cluster::task_of_shard;
///
/// assert_eq!([0, 85, 86, 255].map(|shard| task_of_shard(shard, 3)), [0, 0, 1, 2]);
/// ```
pub fn task_of_shard(shard: u8, tasks: u32) -> u32 {
    u32::from(shard) * tasks / u32::from(SHARDS)
}

/// Receives the position and the bytes of a record.
pub type Visit<'a> = dyn FnMut(u64, &[u8]) -> Result<()> + 'a;

/// What the processes of an application share, and how many tasks it has.
#[derive(Clone)]
pub struct ClusterStorage {
    /// The logs of the tasks, and the group of processes.
    pub tasks: Arc<dyn Tasks>,
    /// The uploaded checkpoints.
    pub checkpoints: Arc<dyn FileStore>,
    /// Number of tasks, from 1 to 256. Fixed at the first start of the application.
    pub count: u32,
    /// The tasks that this process runs. `None`: the group spreads them over the processes.
    pub only: Option<Range<u32>>,
    /// How this process works with the others.
    pub member: MemberSettings,
}

/// How a process works with the others. The methods of `millpond::Cluster` explain the fields.
#[derive(Clone, Debug)]
pub struct MemberSettings {
    /// Where clients reach this process.
    pub address: Option<String>,
    /// Number of other processes that compute each task too.
    pub followers: usize,
    /// Number of further processes that fetch the checkpoints of each task.
    pub standbys: usize,
    /// Time without a heartbeat after which this process counts as dead. `None`: the default.
    pub heartbeat_timeout: Option<Duration>,
    /// Maximum time that a process that stops waits until others have taken its tasks over.
    pub handover_timeout: Duration,
    /// Time after which the directory of a task that runs elsewhere is deleted.
    pub directory_retention: Duration,
    /// Identifies the program. `None`: a hash of the executable.
    pub program_version: Option<String>,
}

impl Default for MemberSettings {
    fn default() -> Self {
        MemberSettings {
            address: None,
            followers: 0,
            standbys: 0,
            heartbeat_timeout: None,
            handover_timeout: Duration::from_secs(15),
            directory_retention: Duration::from_secs(600),
            program_version: None,
        }
    }
}

impl ClusterStorage {
    /// Creates the storage of an application with a single task.
    pub fn new(tasks: impl Tasks, checkpoints: impl FileStore) -> Self {
        ClusterStorage {
            tasks: Arc::new(tasks),
            checkpoints: Arc::new(checkpoints),
            count: 1,
            only: None,
            member: MemberSettings::default(),
        }
    }

    /// Returns the storage of one task.
    pub fn of_task(&self, application: &str, number: u32) -> TaskStorage {
        let task = Task { application: application.to_owned(), number, count: self.count };
        TaskStorage { log: self.tasks.log(&task), checkpoints: self.checkpoints.clone(), task }
    }
}

impl std::fmt::Debug for ClusterStorage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterStorage")
            .field("checkpoints", &self.checkpoints.root())
            .field("count", &self.count)
            .field("only", &self.only)
            .finish_non_exhaustive()
    }
}

/// Where a task keeps what outlives its machine.
#[derive(Clone)]
pub struct TaskStorage {
    /// The task that this storage belongs to.
    pub task: Task,
    /// The plans of the batches.
    pub log: Arc<dyn TaskLog>,
    /// The uploaded checkpoints, also those of the other tasks.
    pub checkpoints: Arc<dyn FileStore>,
}

impl std::fmt::Debug for TaskStorage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let TaskStorage { task, checkpoints, .. } = self;
        f.debug_struct("TaskStorage")
            .field("task", task)
            .field("checkpoints", &checkpoints.root())
            .finish_non_exhaustive()
    }
}

/// What `Builder::cluster` accepts: `millpond::Cluster`, or a storage of your own.
pub trait IntoClusterStorage {
    /// Does not connect.
    ///
    /// # Errors
    /// [`ErrorKind::Configuration`](crate::ErrorKind::Configuration) for invalid settings.
    fn into_storage(self) -> Result<ClusterStorage>;
}

impl IntoClusterStorage for ClusterStorage {
    fn into_storage(self) -> Result<ClusterStorage> {
        Ok(self)
    }
}
