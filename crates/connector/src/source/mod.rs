//! The [`Source`] trait, and what a source and the engine exchange.
//!
//! The engine calls a source from a single thread: `start` once, `plan` for each batch, `read` for each planned batch
//! (again after a crash), `release`, and `stop`. A source that receives data on its own threads buffers it until a plan
//! takes it.

mod boxed;
mod chunks;
mod decode;
mod events;
mod inherit;
#[doc(hidden)]
pub mod lookup;
mod output;
#[doc(hidden)]
pub mod parsed_later;
#[doc(hidden)]
pub mod partitioned;
mod planned;
mod record;
mod relay;
mod seek;
#[doc(hidden)]
pub mod server_waits;
mod status;
mod table;

pub use crate::chunk::{chunk, chunk_len};
pub use crate::plan::{BlockId, PartitionPosition, Plan, PlanRequest};
pub use chunks::{Chunks, OnMalformed, without_record};
pub use decode::{Decode, DecodeWith, Json, Raw, Utf8, WrongSetting};
pub use events::{SourceEvent, SourceEvents};
pub use inherit::FormerPositions;
#[doc(hidden)]
pub use inherit::by_partition;
pub use output::{FedRecord, MalformedRecord, RecordId, SourceOutput};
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Division {
    /// Any task can get records at any time, as with files.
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

/// The argument of [`Source::expect_use`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub enum Use<'a> {
    /// Other records of the source are joined with this one of its tables.
    JoinedTable(&'a str),
    /// A plan may take only the records of this many ms.
    Aligned(u64),
    /// The program has `accept_changed_program()` for this start.
    AcceptedChange,
}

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

    /// Returns what the source can do after a crash.
    fn replay(&self) -> Replay;

    /// Returns for how long the engine remembers the [`ids`](SourcePartition::ids) of records, to drop repetitions. In a cluster, only
    /// the first task may get records with ids. Default: `None`, and ids are not asked for.
    fn deduplicates_for(&self) -> Option<Duration> {
        None
    }

    /// Notes that the application runs in a cluster, with any number of tasks, so other machines may read its plans again. Called
    /// before the source starts. Default: does nothing.
    fn join_cluster(&mut self) {}

    /// Asks the server for all that the source needs there, such as topics and rights, and changes nothing. Default: nothing.
    ///
    /// # Errors
    /// The server cannot be reached, or refuses the login.
    fn needs(&self, _application: &str) -> Result<Vec<crate::Need>> {
        Ok(Vec::new())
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

    /// Fails if a start at these positions would. A new version calls this while the old one runs, so it must disturb nothing.
    #[doc(hidden)]
    fn check_start(&self, _positions: &[PartitionPosition]) -> Result<()> {
        Ok(())
    }

    /// Returns whether the records are pushes that have gone through a server, so that `processed` has to wait for its end.
    #[doc(hidden)]
    fn relays_pushes(&self) -> bool {
        false
    }

    /// Returns the position with which a partition continues elsewhere. [`start`](Source::start) then gets it in place of `position`.
    ///
    /// # Errors
    /// The source cannot seek, which is the default.
    fn seek(&self, position: &[u8], to: SeekTo) -> Result<Vec<u8>> {
        let _ = (position, to);
        Err(Error::configuration(format!("a `{}` source of this kind cannot seek", self.kind())))
    }

    /// Returns how [`divide`](Source::divide) divides the input. Default: [`Division::Records`].
    fn division(&self) -> Division {
        Division::Records
    }

    /// Begins to fetch the batch that will be read first, if the source can read it again. Called before
    /// [`start`](Source::start), while sinks settle what the last process left open. Must not wait for a server. The start
    /// may still be refused; the source is dropped then.
    ///
    /// The default does nothing, and [`read`](Source::read) fetches the batch.
    fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        let _ = prefetch;
    }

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

    /// Returns when the oldest pending record arrived, if the source knows. Called when several batches are due at
    /// once, for example after downtime; `request` is for the newest of them. The record then belongs to the first of
    /// these batches that is not earlier. With `None`, the default, all pending records belong to the newest batch.
    ///
    /// # Errors
    /// Same as [`plan`](Source::plan).
    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        let _ = request;
        Ok(None)
    }

    /// Returns the planned records, one element per partition of the batch's `Rdd`. For the same plan it must always
    /// return the same records in the same order and partitions, even in a later process.
    ///
    /// # Errors
    /// The range is gone. The error says how many records are lost, and where.
    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<Self::Item>>>>;

    /// Allows the source to discard buffers of batches up to `committed`. They are committed, and this process will not
    /// read them again.
    fn release(&mut self, committed: BatchTime);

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

    /// Announces that watermarks follow the partitions of this source. Called before [`start`](Source::start). Returns whether the
    /// source makes surveys: it asks its server for partitions and records that it does not know of. Default: false.
    ///
    /// If so, set [`Plan::watermark_ms`] to the time of a batch once the plan lists every partition that existed when that batch was
    /// planned, and none is [caught up](SourcePartition::is_caught_up) before the end that it had then. Set it to 0 in other plans.
    /// The records of a batch advance the watermark only when a plan has confirmed the batch in this way.
    fn survey_partitions(&mut self) -> bool {
        false
    }

    /// Returns whether plans have all that the input had at the first call since [`start`](Source::start). If the source feeds a table,
    /// the streams that are joined with it wait until then. Called before and after each plan, so it must be fast. Default: true.
    fn is_loaded(&mut self) -> bool {
        true
    }

    /// Makes the next call of [`is_loaded`](Source::is_loaded) count as the first, after it has returned true. A versioned table
    /// learns in this way up to which moment it is complete. Must be fast.
    ///
    /// The default returns false, and the table is then complete whenever nothing is [pending](Source::has_pending).
    fn reload(&mut self) -> bool {
        false
    }

    /// Says how the pipeline uses the source. Called before [`start`](Source::start).
    #[doc(hidden)]
    fn expect_use(&mut self, _: Use<'_>) {}

    /// Returns a lower bound for the timestamps of the records that are not planned yet. With `align_sources`, sources that are far
    /// ahead of others wait. Must be fast.
    ///
    /// `None`, the default: everything is planned, or the records have no timestamps.
    fn next_time(&self) -> Option<NextTime> {
        None
    }

    /// Announces the limits of the next plan, and returns whether it would get more records if it were made later, because they are
    /// being fetched. The engine may wait for them. Must be fast. By default, it does not wait.
    fn is_fetching(&self, request: &PlanRequest) -> bool {
        let _ = request;
        false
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

    /// Returns whether records are ready that only the engine's limits have kept out of earlier plans. The source may then be planned
    /// between two multiples of the interval, so it must return false if it limits its own rate. Must be fast. Default: false.
    fn is_behind(&self) -> bool {
        false
    }

    /// Like [`pending_since`](Source::pending_since), for records that wait in this process, and `newest` if none does. If the next
    /// plan is for an earlier batch, it takes only what has arrived by its time.
    #[doc(hidden)]
    fn follow_arrivals(&mut self, _newest: BatchTime) -> Option<BatchTime> {
        None
    }

    /// Returns whether the source may be planned between two multiples of the interval, for the backlog of another one.
    #[doc(hidden)]
    fn can_hurry(&self) -> bool {
        self.is_behind()
    }

    /// Returns whether a start without this plan would still find its records. A first plan may also fix where the source begins.
    #[doc(hidden)]
    fn can_plan_again(&self, plan: &Plan, is_first: bool) -> bool {
        let _ = plan;
        !is_first
    }

    /// Returns whether a source of several tables has yet to copy this one after `positions`. A program may then add it.
    fn lacks_table(&self, _table: &str, _positions: &[PartitionPosition]) -> bool {
        false
    }

    /// Gets each plan that the last process has withdrawn, after the start.
    #[doc(hidden)]
    fn was_withdrawn(&mut self, _plan: &Plan) {}

    /// Returns whether a batch has failed for input that a person can correct where it is.
    #[doc(hidden)]
    fn awaits_correction(&self) -> bool {
        false
    }

    /// Returns whether received records are waiting to be planned. A graceful stop plans batches until there are none.
    fn has_pending(&self) -> bool {
        false
    }

    /// Returns what the source knows about its input, for metrics and the console. Called about once per second, so it
    /// must be fast. By default, nothing is known.
    fn status(&self) -> SourceStatus {
        SourceStatus::default()
    }

    /// Returns the files that the source does not read, for metrics and the console. Called like
    /// [`status`](Source::status), so it must be fast. By default, there are none.
    fn passed_over(&self) -> PassedOver {
        PassedOver::default()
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
}

/// A lower bound for the timestamps of a source's next records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NextTime {
    /// Lowest expected timestamp over all partitions, in ms since the Unix epoch. 0 if unknown.
    pub earliest_ms: u64,
    /// The partition with this timestamp has no fetched record. If memory is full, the engine lifts the limit for the others, so that it
    /// can be fetched.
    pub is_awaited: bool,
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

/// The argument of [`Source::prefetch`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Prefetch<'a> {
    /// The source's name in the graph.
    pub name: &'a str,
    /// The application's id.
    pub application: &'a str,
    /// The source's part of the first plan that has to be read again, if there is one.
    pub plan: Option<&'a Plan>,
}

impl<'a> Prefetch<'a> {
    /// Creates the argument, for tests of a source.
    ///
    /// ```
    /// use millpond_connector::source::{Plan, Prefetch};
    ///
    /// let plan = Plan { records: 100, ..Plan::default() };
    /// let prefetch = Prefetch::new("orders", "billing", Some(&plan));
    /// assert_eq!(prefetch.plan.map(|plan| plan.records), Some(100));
    /// ```
    pub fn new(name: &'a str, application: &'a str, plan: Option<&'a Plan>) -> Self {
        Prefetch { name, application, plan }
    }
}

/// One partition of a batch's input. It may be computed more than once, because failed tasks are repeated.
pub trait SourcePartition<T>: Send + Sync {
    /// Passes the records to `out` in order, in chunks of up to [`chunk_len`] records, together with malformed records.
    ///
    /// # Errors
    /// Any error of `out`, returned immediately. `out` also fails at a malformed record if the policy is to stop.
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()>;

    /// Returns the ids of the records that have one, in order. See [`Source::deduplicates_for`]. Default: none.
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
