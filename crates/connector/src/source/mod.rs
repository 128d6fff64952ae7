//! The [`Source`] trait, and what a source and the engine exchange.
//!
//! The engine calls a source from a single thread: `start` once, `plan` for each batch, `read` for each planned batch
//! (again after a crash), `release`, and `stop`. A source that receives data on its own threads buffers it until a plan
//! takes it.
//!
//! A source needs only the first seven methods of [`Source`]. Two further traits are optional: [`Pacing`] helps the engine to choose
//! when to plan, and [`Admin`] serves checks, changed programs and the commands of operators. Most sources need not implement any of
//! them: [`PartitionedSource`] does it for logs with partitions and offsets, and `ReceiverSource` for data that arrives only once.

mod admin;
mod boxed;
mod chunks;
mod decode;
mod events;
mod inherit;
#[expect(missing_docs, reason = "only Millpond's own crates use it")]
pub mod lookup;
mod origin;
mod output;
mod pacing;
#[expect(missing_docs, reason = "only Millpond's own crates use it")]
pub mod parsed_later;
#[expect(missing_docs, reason = "only Millpond's own crates use it")]
pub mod partitioned;
mod planned;
mod record;
mod relay;
mod seek;
pub mod server_waits;
mod status;
mod table;

pub use crate::chunk::{chunk, chunk_len};
pub use crate::plan::{BlockId, PartitionPosition, Plan, PlanRequest};
pub use crate::queue::{Queue, QueueSource};
pub use crate::receiver::{
    ChannelSource, Push, PushAll, Pusher, Receiver, ReceiverHandle, ReceiverSource, Through, channel,
};
pub use crate::socket::{SocketReceiver, SocketSource};
pub use admin::Admin;
pub use chunks::{Chunks, OnMalformed, without_record};
pub use decode::{Decode, DecodeWith, Json, Raw, Utf8, WrongSetting};
pub use events::{SourceEvent, SourceEvents};
pub use inherit::FormerPositions;
pub use inherit::by_partition;
pub use origin::{ColumnDefinition, ColumnKind, ColumnValue, Origin, OriginTable, TableDefinition, TextRow};
pub use output::{FedRecord, MalformedRecord, RecordId, RequestDigest, SourceOutput};
pub use pacing::{Backlog, NextTime, Pacing, Prefetch, Use};
pub use partitioned::{PartitionedLog, PartitionedSource};
pub use planned::PlannedBatches;
pub use record::{OwnedRecord, RecordDetails, RecordRef};
pub use relay::{Relay, RelayWriter};
pub use seek::SeekTo;
pub use status::{PartitionStatus, PassedOver, SourceStatus};
pub use table::{KeyedChange, RowEdit, Stamp, TableChange, TableEdit};

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use crate::error::{Error, ErrorKind, Result};
use crate::log::BlockLog;
use crate::task::Task;
use crate::time::BatchTime;

/// What a source can do after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Replay {
    /// Reads a planned range again, like Kafka and files.
    ByPosition,
    /// Receives each record only once, like sockets and pushes. Its blocks are logged before they count as received.
    FromLog,
    /// Neither. A crash loses what was received but not committed, so exactly-once output is refused.
    None,
}

/// How the input of a source is divided among the tasks of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Division {
    /// Any task can get records at any time, as with files.
    #[default]
    Records,
    /// Each task has some partitions, and [`Source::read`] returns all of them for every batch. Event time does not wait for records
    /// of a task that has none.
    Partitions,
    /// Like `Partitions`. The records are pairs with a `String` as key, and the task of each is the murmur2 hash of its key modulo the number of tasks, as in Kafka.
    Keys,
}

/// What to do if records that should be read are gone, because of retention or because their topic or file was deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DataLoss {
    /// Stop with an error that names the lost records.
    #[default]
    Stop,
    /// Report the loss to the log and to listeners, and continue with the remaining records.
    Skip,
}

/// The facts about a source that never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// For how long the engine remembers the [`ids`](SourcePartition::ids) of records, to drop repetitions. In a cluster, only
    /// the first task may get records with ids. With `None`, ids are not asked for.
    pub deduplicates_for: Option<Duration>,
    /// The records are pushes that have gone through a server, so `processed` has to wait for its end.
    pub relays_pushes: bool,
    /// How [`Source::divide`] divides the input.
    pub division: Division,
    /// A plan has whole transactions, however large they are, so the engine may have to compute its batch in pieces.
    pub has_transactions: bool,
}

/// Has the default methods of the optional traits.
struct Defaults;

impl Defaults {
    /// Allocates nothing, because the type has no size.
    fn get() -> &'static mut Defaults {
        Box::leak(Box::new(Defaults))
    }
}

impl Pacing for Defaults {}

impl Admin for Defaults {}

/// Reads a stream of records from an external system.
///
/// Check settings and connect in [`start`](Source::start), not in the constructor, because tests replace sources by
/// name.
pub trait Source: Send + 'static {
    /// The type of the decoded records.
    type Item: Send + 'static;

    /// Returns the kind of source for the graph's fingerprint and for messages, such as `kafka` or `files`.
    fn kind(&self) -> &'static str;

    /// Returns what identifies the input besides the source's name, such as a directory or topics. It is part of the
    /// graph's fingerprint: if it changes, this is a different source.
    fn identity(&self) -> String;

    /// Says where it reads, for the console. It must have no secret. Default: its identity.
    fn describe(&self) -> String {
        self.identity()
    }

    /// Returns what the source can do after a crash.
    fn replay(&self) -> Replay;

    /// Connects and starts to receive. Waits for an unavailable server here, but no longer than the source's settings
    /// allow.
    ///
    /// # Errors
    /// [`ErrorKind::Configuration`] for invalid settings. [`ErrorKind::Retry`] if the server remains unavailable.
    fn start(&mut self, start: SourceStart) -> Result<()>;

    /// Plans a batch: everything received so far, up to the request's limit. Must be fast, because it runs between
    /// batches. The engine makes the plan durable before it reads the records.
    ///
    /// # Errors
    /// [`ErrorKind::Program`] if nothing was taken; the engine asks again. After any other error or a panic, the
    /// context stops, and the next start continues after the newest plan.
    fn plan(&mut self, request: &PlanRequest) -> Result<Plan>;

    /// Returns the planned records, one element per partition of the batch's `Rdd`. For the same plan it must always
    /// return the same records in the same order and partitions, even in a later process.
    ///
    /// # Errors
    /// The range is gone. The error says how many records are lost, and where.
    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<Self::Item>>>>;

    /// Allows the source to discard buffers of batches up to `committed`. They are committed, and this process will not
    /// read them again.
    fn release(&mut self, committed: BatchTime);

    /// Returns the facts about the source that never change.
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    /// Returns whether this plan would have no records and no new positions, so that its batch can be left out. If so, the source
    /// must call `waker` when that may have changed. One that has to look for input calls it at once, and is asked again for the
    /// next batch. Default: false, and every batch is planned.
    ///
    /// # Errors
    /// Same as [`plan`](Source::plan).
    fn is_idle(&mut self, request: &PlanRequest, waker: &Waker) -> Result<bool> {
        let _ = (request, waker);
        Ok(false)
    }

    /// Returns what waits to be planned. Called several times for each batch, so it must be fast. By default, nothing waits.
    fn backlog(&self) -> Backlog {
        Backlog::default()
    }

    /// Returns what the source knows about its input, for metrics and the console. Called about once per second, so it
    /// must be fast. By default, nothing is known.
    fn status(&self) -> SourceStatus {
        SourceStatus::default()
    }

    /// Stops receiving, but keeps what was received: `plan` returns the rest and then empty plans, and `read` still
    /// works. This is the first step of a graceful stop. May take up to `limit`; records not handed over by then are
    /// left behind.
    ///
    /// # Errors
    /// The source did not stop within the limit. The graceful stop continues with what was handed over, and then
    /// returns this error.
    fn stop_receiving(&mut self, limit: Duration) -> Result<()> {
        let _ = limit;
        Ok(())
    }

    /// Releases all resources. Called last.
    fn stop(&mut self) {}

    /// Decodes test input with this source's own decoder, one partition per element of `parts`.
    ///
    /// # Errors
    /// The source does not support test input, which is the default.
    fn feed(&self, records: Vec<FedRecord>) -> Result<Arc<dyn SourcePartition<Self::Item>>> {
        let _ = records;
        Err(Error::new(
            ErrorKind::Configuration,
            format!("a `{}` source does not support test input: it has no decoder", self.kind()),
        ))
    }

    /// Limits the source to the share of a task. Called before all other methods, if the application has several tasks, each with
    /// its own copy of this source. Every record must belong to exactly one of them.
    ///
    /// # Errors
    /// The input cannot be divided, which is the default.
    fn divide(&mut self, task: &Task) -> Result<()> {
        let what = format!("a `{}` source cannot be divided among the {} tasks of a cluster", self.kind(), task.count);
        Err(Error::new(ErrorKind::Configuration, what))
    }

    /// Returns whether the share of this task has a partition, by its name in a plan's positions. When an application changes its
    /// number of tasks, each new task continues at the positions of its partitions, whichever task has read them before.
    ///
    /// # Errors
    /// The positions cannot be dealt out anew, which is the default.
    fn reads(&self, partition: &str) -> Result<bool> {
        let what = format!("a `{}` source cannot continue with another number of tasks", self.kind());
        Err(Error::configuration(format!("{what}: no task can take over its position `{partition}`")))
    }

    /// Returns the positions with which this task continues an application that had other tasks. Default: those that it
    /// [`reads`](Source::reads).
    ///
    /// # Errors
    /// The positions cannot be dealt out anew.
    fn inherit(&self, former: FormerPositions<'_>) -> Result<Vec<PartitionPosition>> {
        inherit::by_partition(former, &|partition| self.reads(partition))
    }

    /// Returns `self`, if the source implements [`Pacing`].
    fn pacing(&mut self) -> &mut dyn Pacing {
        Defaults::get()
    }

    /// Returns `self`, if the source implements [`Admin`].
    fn admin(&mut self) -> &mut dyn Admin {
        Defaults::get()
    }
}

/// What the engine passes to a source when it starts.
pub struct SourceStart {
    /// Name of the source in the program.
    pub name: String,
    /// Name of the application, as passed to `StreamingContext::builder`.
    pub application: String,
    /// The position of each partition after the newest plan. `None` at the very first start.
    pub positions: Option<Vec<PartitionPosition>>,
    /// For [`Replay::FromLog`]: logged blocks that are in no plan yet, oldest first.
    pub unplanned: Vec<BlockId>,
    /// The log, for sources that log the content of their records.
    pub blocks: BlockLog,
    /// Time of the directory's first start. Does not change at restarts.
    pub first_start: BatchTime,
    /// The batch interval.
    pub batch_interval: std::time::Duration,
    /// The engine's clock.
    pub clock: Arc<dyn crate::clock::Clock>,
    /// Notifies the engine of new input, errors and status changes.
    pub events: SourceEvents,
}

/// One partition of a batch's input. It may be computed more than once, because failed tasks are repeated.
pub trait SourcePartition<T>: Send + Sync {
    /// Passes the records to `out` in order, in chunks of up to [`chunk_len`] records, together with malformed records.
    ///
    /// # Errors
    /// Any error of `out`, returned immediately. `out` also fails at a malformed record if the policy is to stop.
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()>;

    /// Returns the ids of the records that have one, in order. See [`Capabilities::deduplicates_for`]. Default: none.
    ///
    /// # Errors
    /// The records cannot be read.
    fn ids(&self) -> Result<Vec<RecordId>> {
        Ok(Vec::new())
    }

    /// Like [`compute`](SourcePartition::compute), without repetitions. `repeated` has a flag for each of the [`ids`](SourcePartition::ids).
    ///
    /// # Errors
    /// Like `compute`. The default fails if there are ids.
    fn compute_without(&self, repeated: &[bool], out: &mut dyn SourceOutput<T>) -> Result<()> {
        match repeated {
            [] => self.compute(out),
            _ => Err(Error::new(ErrorKind::Program, "a source partition that has ids must implement compute_without")),
        }
    }

    /// Returns the number of records, including malformed ones.
    fn records(&self) -> u64;

    /// Returns the name of the partition of the input that the records are from. Event time follows each one. By default it is
    /// empty, for input without partitions.
    fn input_partition(&self) -> String {
        String::new()
    }

    /// Returns whether the input had nothing more in this partition when the batch was planned, as far as the source knows. The plan
    /// must determine this, because a replay has to give the same answer. Default: true.
    fn is_caught_up(&self) -> bool {
        true
    }
}
