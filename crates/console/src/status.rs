//! What an application tells its console: plain data, taken at one moment.
//!
//! Times are milliseconds since the Unix epoch, by the application's clock; durations are milliseconds as well.

use serde::{Deserialize, Serialize};

/// The state of an application at one moment.
///
/// The fields are facts. What they mean for a reader, such as rates and the slowest stage, is in
/// [`Summary`](crate::Summary).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Name of the application.
    pub application: String,
    /// Where the application is in its life.
    pub phase: Phase,
    /// When this status was taken.
    pub now_ms: u64,
    /// When the process opened the application's directory.
    pub started_ms: u64,
    /// When the application's driver last did something. It does so at least once per batch interval.
    pub active_ms: u64,
    /// Every input partition has a durable position: records produced from now on cannot be missed.
    pub ready: bool,
    /// The interval between two batches.
    pub batch_interval_ms: u64,
    /// How far checkpoints, commits and plans are.
    pub cursors: Cursors,
    /// Batches that are due and not committed.
    pub missed_batches: u64,
    /// Number of batches that are planned and not committed. A restart would compute them again.
    pub uncommitted_batches: u64,
    /// Their input records.
    pub uncommitted_records: u64,
    /// The longest time that a batch has taken from its plan to its commit in the last ten minutes.
    pub worst_delay_ms: u64,
    /// The stage whose function is running.
    pub running: Option<String>,
    /// What has given no sign of life for so long that only a restart helps. It fails `/livez`.
    pub hang: Option<String>,
    /// By how much batch time is ahead of the real time, if that is worth a warning.
    pub lead_ms: Option<u64>,
    /// Estimated time from the start of a new process to the next result if this one were killed now.
    pub crash_cost_ms: u64,
    /// Sources, the program's functions, operators and sinks, each after those it reads from.
    pub stages: Vec<Stage>,
    /// The newest completed batches, the oldest first.
    pub batches: Vec<Batch>,
    /// The newest checkpoints, the oldest first.
    pub checkpoints: Vec<Checkpoint>,
    /// The input partitions.
    pub partitions: Vec<Partition>,
    /// The operators that keep state.
    pub state: Vec<StateOfOperator>,
    /// The operators over event time.
    pub event_times: Vec<EventTime>,
    /// Memory used for state.
    pub memory: Memory,
    /// What the application waits for at this moment.
    pub waits: Vec<Wait>,
    /// Errors and malformed records, grouped by place and text, the newest first.
    pub problems: Vec<Problem>,
    /// The records that have left the pipeline since the start, other than through a filter or a sink.
    pub drops: Vec<Dropped>,
    /// The newest records that were left out because they fail, the newest first.
    pub dead_letters: Vec<DeadLetter>,
    /// The incidents since the start.
    pub incidents: Vec<ShownIncident>,
    /// The sources that pass over files.
    pub passed_over: Vec<PassedOverFiles>,
    /// The largest and the busiest keys.
    pub notable_keys: Vec<NotableKey>,
    /// Starts of the process and recoveries inside it, the newest first.
    pub starts: Vec<Start>,
    /// Why the application has stopped, if an error stopped it.
    pub failure: Option<String>,
}

/// Where an application is in its life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Recovers from its directory.
    #[default]
    Starting,
    /// Processes batches.
    Running,
    /// Finishes what it has received.
    Stopping,
    /// Has stopped.
    Stopped,
}

/// The three cursors of an application, as batch times. `checkpoint <= committed <= planned` always holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cursors {
    /// The newest batch whose state is in a checkpoint.
    pub checkpoint_ms: u64,
    /// The newest batch that every sink has committed.
    pub committed_ms: u64,
    /// The newest batch whose plan is durable.
    pub planned_ms: u64,
}

/// A source, a function, an operator or a sink.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stage {
    /// The name that the program gave it. A function has its own name in Python, and its file and line in Rust.
    pub name: String,
    /// What it is: `kafka source`, `map_with_state`.
    pub kind: String,
    /// Its place in the pipeline.
    pub role: Role,
    /// Names of the stages that it reads from.
    pub upstream: Vec<String>,
    /// Where a source reads, or a sink writes.
    pub place: String,
    /// Records that it has received since the start, if they are counted.
    pub records_in: Option<u64>,
    /// Records that it has passed on since the start, if they are counted.
    pub records_out: Option<u64>,
}

/// The place of a stage in the pipeline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Brings records in.
    Source,
    /// Computes.
    #[default]
    Operator,
    /// Takes results out.
    Sink,
}

/// A completed batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Batch {
    /// The batch time.
    pub time_ms: u64,
    /// Number of input records.
    pub records: u64,
    /// Time from the durable plan to the first task.
    pub waited_ms: u64,
    /// Time for which tasks ran.
    pub computed_ms: u64,
    /// Time from the last task until every sink had committed.
    pub committed_in_ms: u64,
    /// How long each operator and each sink was busy. Not sent to the page, which gets the slowest of them.
    #[serde(skip)]
    pub busy: Vec<Busy>,
    /// Records of each source, by its name. Not sent either.
    #[serde(skip)]
    pub inputs: Vec<(String, u64)>,
    /// The operator or sink that was busy for longest, with its time.
    pub slowest: Option<Busy>,
    /// When every sink had committed.
    pub end_ms: u64,
    /// Records that were available and in no batch when this one was planned, if every source knows.
    pub records_behind: Option<u64>,
    /// Why the batch failed, if it did.
    pub failure: Option<String>,
}

/// How long an operator or a sink was busy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Busy {
    /// The name of its stage. In a `transform`, that of the operator follows after a dot.
    pub name: String,
    /// Its time, summed over all threads.
    pub busy_ms: f64,
    /// Number of records that it received.
    pub records: u64,
}

/// A checkpoint. It is written while the next batches are computed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Checkpoint {
    /// The newest batch that it contains.
    pub batch_ms: u64,
    /// How long it took to write.
    pub took_ms: u64,
    /// Bytes written.
    pub bytes: u64,
}

/// A partition of a source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Partition {
    /// Name of the source.
    pub source: String,
    /// Name of the partition, such as `payments/2`.
    pub partition: String,
    /// Records that are available and in no batch yet, if the source knows.
    pub records_behind: Option<u64>,
    /// Age of the oldest of them, if the source knows.
    pub behind_ms: Option<u64>,
}

/// The files that a source does not read, or may not have read exactly once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PassedOverFiles {
    /// Name of the source.
    pub source: String,
    /// Number of files that are not read at present.
    pub count: u64,
    /// Names and reasons of some files of either kind.
    pub examples: Vec<(String, String)>,
    /// Number of files since the start with which records may have been lost or doubled.
    pub incidents: u64,
}

/// One of the largest or busiest keys of an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NotableKey {
    /// Name of the operator.
    pub operator: String,
    /// The beginning of the key, as JSON.
    pub key: String,
    /// About how much it has.
    pub amount: u64,
    /// `records` in one batch, `entries` or `bytes`.
    pub unit: String,
}

/// The state that an operator keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StateOfOperator {
    /// Name of the operator.
    pub operator: String,
    /// Number of keys.
    pub keys: u64,
    /// Decoded bytes in memory, if known.
    pub memory_bytes: Option<u64>,
    /// Bytes on disk, if known.
    pub disk_bytes: Option<u64>,
}

/// How far event time is in an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventTime {
    /// Name of the operator.
    pub operator: String,
    /// The watermark. `None` until there is one.
    pub watermark_ms: Option<u64>,
    /// The partition of the input that it waits for; empty if all are idle.
    pub held_back_by: String,
    /// Number of late records since the start.
    pub late_records: u64,
    /// The records of its newest batches with input.
    pub recent_records: u64,
    /// How many of them it has dropped as late.
    pub recently_dropped: u64,
    /// When the first and the last records came that have not advanced the watermark, since it last moved.
    pub standing_ms: Option<[u64; 2]>,
}

/// Memory used for state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// Bytes in use.
    pub used_bytes: u64,
    /// The limit that the program has set.
    pub limit_bytes: u64,
}

/// Something that the application cannot continue without.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wait {
    /// Name of the source or sink that waits; empty if the whole application does.
    pub stage: String,
    /// What it waits for: `broker localhost:9092`, `space on the disk of /var/lib/counts`.
    pub what: String,
    /// Since when.
    pub since_ms: u64,
}

/// An error or a malformed record, with all others of the same place and text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// What kind of problem it is.
    pub kind: ProblemKind,
    /// Name of the source, operator or sink; empty if it concerns the whole application.
    pub stage: String,
    /// The error. Never the content of a record.
    pub text: String,
    /// For malformed records, where the newest of them were read: `payments/2, offset 88120331`.
    pub example: String,
    /// How often it happened.
    pub count: u64,
    /// When it happened first.
    pub first_ms: u64,
    /// When it happened last.
    pub last_ms: u64,
}

/// The kind of a [`Problem`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    /// Something failed. The application tries again, or has stopped.
    #[default]
    Error,
    /// A record could not be decoded and was skipped.
    Malformed,
    /// Input was gone before it was read.
    Lost,
}

/// Records that a stage has dropped or set aside for one reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dropped {
    /// Name of the stage.
    pub stage: String,
    /// Why: `late`, `malformed`.
    pub reason: String,
    /// How many.
    pub records: u64,
}

/// A record that was left out because it fails. Neither its content nor its error is here, because an error can quote it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeadLetter {
    /// The time of its batch.
    pub at_ms: u64,
    /// Where it was read.
    pub origin: String,
    /// The stage that has failed or refused it.
    pub stage: String,
    /// The sinks that get it.
    pub destinations: Vec<String>,
}

/// An incident, such as late records, with its count since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShownIncident {
    /// Its stable name.
    pub name: String,
    /// The source, operator or sink.
    pub place: String,
    /// How often it has occurred.
    pub count: u64,
    /// What happened the first time.
    pub detail: String,
    /// The way out.
    pub remedy: String,
}

/// A start of the process, or a recovery inside it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Start {
    /// When it began.
    pub at_ms: u64,
    /// Whether the process recovered from an error, instead of starting.
    pub recovered: bool,
    /// Why: `the process was started`, or the error that was recovered from.
    pub why: String,
    /// Batches that were applied or computed, if known.
    pub replayed_batches: Option<u64>,
    /// How long it took.
    pub took_ms: u64,
}

impl Status {
    /// Returns for how long the oldest batch that is due has waited for its commit.
    pub fn overdue_ms(&self) -> u64 {
        let since_look_ms = self.now_ms.saturating_sub(self.active_ms);
        self.missed_batches.checked_sub(1).map_or(0, |missed| missed * self.batch_interval_ms + since_look_ms)
    }

    /// Returns whether the engine has left out the last batches, because nothing is to do.
    pub(crate) fn is_idle(&self) -> bool {
        self.phase != Phase::Starting
            && self.waits.is_empty()
            && self.missed_batches == 0
            && self.active_ms > self.cursors.committed_ms + self.batch_interval_ms
    }

    /// Returns the stage that an operator belongs to: itself, or for `top.transform.map` the stage `top`.
    pub(crate) fn stage_of(&self, name: &str) -> Option<usize> {
        let is_in = |stage: &str| name.strip_prefix(stage).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        let stages = self.stages.iter().enumerate().filter(|(_, stage)| is_in(&stage.name));
        stages.max_by_key(|(_, stage)| stage.name.len()).map(|(index, _)| index)
    }

    /// Returns the stage that a message is about. A function goes before the output that it was computed for.
    pub fn stage_in(&self, message: &str) -> Option<&str> {
        let from_operator = message.find("operator `").map_or(message, |at| &message[at..]);
        let index = from_operator.split('`').skip(1).step_by(2).find_map(|name| self.stage_of(name))?;
        Some(&self.stages[index].name)
    }
}
