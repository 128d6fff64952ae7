//! Finds the batch that kills every owner of its task (CL13).
//!
//! After a start, each batch with records of a partition that has had no commit is announced in the member log before it is computed,
//! and withdrawn afterwards. An announcement that stays counts against the task. So a process that dies at any other moment counts against none.
//! If a sink then refuses the batch for good, the context announces it again when it stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::control::Control;
use super::heartbeat::{ATTEMPT, Attempt};
use millpond_connector::error::ErrorKind;
use millpond_connector::log::{BatchPlan, SourcePlan};
use millpond_connector::source::partitioned::ranges::{decode_ranges, with_ranges};
use millpond_connector::time::BatchTime;

/// Maximum time that a batch waits until it is announced.
const ANNOUNCE_LIMIT: Duration = Duration::from_secs(1);
/// Maximum time that a suspect batch waits for those of other tasks.
const TURN_LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct CrashLoop {
    key: String,
    control: Arc<Control>,
    /// The partitions of which this run has committed records.
    passed: BTreeSet<String>,
    /// The announced batch.
    current: Option<Attempt>,
    /// The batches that were announced and computed, oldest first, until they are committed.
    uncommitted: Vec<Attempt>,
    /// The member log has an announcement of this run.
    is_announced: bool,
    has_turn: bool,
}

impl CrashLoop {
    pub(crate) fn new(task: u32, control: Arc<Control>) -> Self {
        CrashLoop {
            key: format!("{ATTEMPT}{task}"),
            control,
            passed: BTreeSet::new(),
            current: None,
            uncommitted: Vec::new(),
            is_announced: false,
            has_turn: false,
        }
    }

    /// Called before a batch is computed that no process has committed.
    pub(crate) fn begin(&mut self, plan: &BatchPlan) {
        let Some(process) = &self.control.process else { return };
        let input: BTreeMap<String, String> = plan.sources.iter().flat_map(partitions).collect();
        if input.keys().all(|partition| self.passed.contains(partition)) {
            return;
        }
        self.control.lock().has_announced = true;
        let earlier = self.control.lock().attempt.as_ref().map_or(0, |earlier| earlier.attempts);
        // Suspects take turns, so that the next death counts against only one of them.
        let limit = || process.runtime.before_wait(TURN_LIMIT, || process.turn.0.is_empty());
        self.has_turn = earlier > 0 && process.turn.0.send_timeout((), limit()).is_ok();
        let attempt =
            Attempt { attempts: earlier + 1, version: process.version.clone(), batch_ms: plan.last.as_ms(), input };
        self.announce(Some(&attempt), ANNOUNCE_LIMIT);
        (self.current, self.is_announced) = (Some(attempt), true);
    }

    /// Called after any batch is computed.
    pub(crate) fn passed(&mut self) {
        let Some(attempt) = self.current.take() else { return };
        self.uncommitted.push(attempt);
        self.withdraw();
        self.interrupted();
    }

    /// Only a commit ends the probation. Otherwise the next batch could kill each owner before this one commits, and never count.
    pub(crate) fn committed(&mut self, batch: BatchTime) {
        let committed = self.uncommitted.extract_if(.., |attempt| attempt.batch_ms <= batch.as_ms());
        self.passed.extend(committed.flat_map(|attempt| attempt.input.into_keys()));
        let is_passed = |earlier: &mut Attempt| earlier.input.keys().all(|partition| self.passed.contains(partition));
        let earlier = self.control.lock().attempt.take_if(is_passed);
        if earlier.is_some() && self.current.is_none() {
            self.withdraw();
        }
    }

    /// Called when the context stops. Only a failure that another owner would meet too counts against the task.
    pub(crate) fn end(&mut self, failure: Option<ErrorKind>) {
        let counts = matches!(failure, Some(ErrorKind::Program | ErrorKind::Configuration));
        // The next batch may be computing while a sink refuses an earlier one.
        let suspect = self.uncommitted.iter().chain(&self.current).max_by_key(|attempt| attempt.attempts);
        if counts && suspect.is_some() {
            self.announce(suspect, ANNOUNCE_LIMIT);
        } else if !counts && self.is_announced {
            self.withdraw();
        }
    }

    fn withdraw(&mut self) {
        let earlier = self.control.lock().attempt.clone();
        // The next suspect waits for its own announcement, which is stored after this one.
        self.announce(earlier.as_ref(), Duration::ZERO);
        self.is_announced = false;
    }

    /// Ends the batch, and leaves its announcement.
    pub(crate) fn interrupted(&mut self) {
        self.current = None;
        if let Some(process) = self.control.process.as_ref().filter(|_| std::mem::take(&mut self.has_turn)) {
            let _ = process.turn.1.try_recv();
        }
    }

    fn announce(&self, attempt: Option<&Attempt>, limit: Duration) {
        let value = attempt.and_then(|attempt| serde_json::to_vec(attempt).ok());
        self.control.process.iter().for_each(|process| process.log.append(&self.key, value.as_deref(), limit));
    }
}

impl Drop for CrashLoop {
    fn drop(&mut self) {
        self.interrupted();
    }
}

/// Describes what a batch has of each partition of a source. A source without offsets counts as one partition.
pub(crate) fn partitions(SourcePlan { source, plan }: &SourcePlan) -> Vec<(String, String)> {
    if plan.records == 0 {
        return Vec::new();
    }
    let ranges = decode_ranges(&plan.read).and_then(|ranges| with_ranges(&plan.positions, ranges)).unwrap_or_default();
    let described = ranges.into_iter().filter_map(|(position, range)| {
        let range = range.filter(|range| range.records > 0)?;
        Some((format!("`{source}` {}", position.partition), format!("at offsets {} to {}", range.start, range.end - 1)))
    });
    let described: Vec<_> = described.collect();
    if described.is_empty() {
        vec![(format!("`{source}`"), format!("with {} records", plan.records))]
    } else {
        described
    }
}
