//! What the state machine is given, and what it answers.

use millpond_connector::time::BatchTime;

/// Settings that are fixed at startup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    pub(crate) zero: BatchTime,
    pub(crate) interval_ms: u64,
    /// A multiple of the interval.
    pub(crate) checkpoint_interval_ms: u64,
    /// How much earlier all full checkpoints are. The tasks of a cluster differ in it, or all would write and upload at once.
    pub(crate) checkpoint_lead_ms: u64,
    /// How long batches may have been computed since the last freeze before the next one.
    pub(crate) unsaved_limit_ms: u64,
    /// Maximum number of attempts per batch, including recoveries, before it fails permanently.
    pub(crate) max_attempts: u32,
    /// Maximum number of consecutive recoveries without a commit.
    pub(crate) max_recoveries: u32,
    /// Whether the recoveries of an outage are exempt from that.
    pub(crate) waits: bool,
    /// Each plan is a request to a store, so an idle pipeline makes fewer.
    pub(crate) pays_per_plan: bool,
    /// Whether batches computed during a commit are committed together afterwards.
    pub(crate) shares_commits: bool,
}

/// A planned batch, or range of batches, identified by its last time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Planned {
    pub(crate) first: BatchTime,
    pub(crate) last: BatchTime,
    pub(crate) records: u64,
    /// The largest number of blocks that it has from one source.
    pub(crate) blocks: usize,
}

impl Planned {
    pub(crate) fn of(plan: &millpond_connector::log::BatchPlan) -> Self {
        let blocks = plan.sources.iter().map(|source| source.plan.blocks.len()).max().unwrap_or(0);
        Planned { first: plan.first, last: plan.last, records: plan.records(), blocks }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The current time in ms.
    Tick(u64),
    /// The answer to [`Command::Plan`] if no source has input. [`Event::Woken`] follows when that may have changed.
    Idle,
    /// Like `Tick`, and the next batch may be needed.
    Woken(u64),
    /// Like `Tick`, and a source has records that need not wait for the end of the interval.
    Backlog(u64),
    /// A plan is durable. `waiting`: a source still has records that are in no plan.
    Planned { plan: Planned, waiting: bool },
    /// A batch has been computed and its output has been sent to the committer.
    Computed { batch: BatchTime, took_ms: u64, over_limit: bool, has_result: bool },
    /// The result of that batch is durable.
    Sealed,
    /// A graceful stop has planned the outcomes of all open calls, or waits no longer for them.
    CallsEnded,
    /// The changed state after `batch` has been frozen.
    Frozen { batch: BatchTime },
    /// Every sink has committed the batch.
    Committed { batch: BatchTime },
    /// Frozen state has been written to disk as a checkpoint.
    Written { batch: BatchTime },
    /// A failure that was not retried in place.
    Failed(Failure),
    /// A function or a decoder has asked for this batch to be computed later.
    Postponed { batch: BatchTime },
    /// The time of [`Command::Rest`] or [`Command::Wait`] has passed.
    Rested,
    /// The state of the newest checkpoint is open again, and the sinks' cursors have been read.
    Recovered { snapshot: BatchTime, committed: BatchTime },
    /// Stop after processing all received records.
    StopGracefully,
    /// Whether a source still has records that are in no plan; reported after `StopReceiving`.
    Waiting(bool),
    /// A graceful stop needs its remaining time for the last checkpoint. The plans up to `kept` cannot be withdrawn.
    StopIsLate { kept: BatchTime },
    /// The plans after this batch are gone for good.
    Withdrawn { after: BatchTime },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The batch that caused the failure, if a function of the program failed; `None` for other failures, such as disk
    /// or broker.
    pub(crate) batch: Option<BatchTime>,
    /// Number of attempts in place.
    pub(crate) attempts: u32,
    /// Whether retrying cannot help.
    pub(crate) hopeless: bool,
    /// A server or space on a disk is away.
    pub(crate) is_outage: bool,
    /// The program has limited the wait for it.
    pub(crate) is_limited: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// Plan the batches from `time`. The plan may include following batches up to `until` if there is no input before.
    Plan {
        time: BatchTime,
        until: BatchTime,
    },
    Compute {
        batch: BatchTime,
    },
    /// Make the result of a computed batch durable.
    Seal {
        batch: BatchTime,
    },
    Commit {
        batch: BatchTime,
    },
    Freeze {
        batch: BatchTime,
    },
    /// Write frozen state to disk and publish a checkpoint: a full one, or the changes since the last one.
    Write {
        batch: BatchTime,
        full: bool,
    },
    /// Make the sources stop receiving and hand over their remaining records.
    StopReceiving,
    /// Drop the state in memory, open the newest checkpoint and read the sinks' cursors.
    Recover,
    /// Report [`Event::Rested`] after this time.
    Rest(std::time::Duration),
    /// Give up the batches that are not committed, keep serving state, and report [`Event::Rested`] after this time.
    Wait(std::time::Duration),
    /// Withdraw the plans after this batch, as far as nobody has seen them. None of them is being computed or committed.
    Withdraw {
        after: BatchTime,
    },
    /// Stop the context. `failed`: because of the last failure.
    Finish {
        failed: bool,
    },
}
