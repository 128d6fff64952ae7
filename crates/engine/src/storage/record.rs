//! The records of the task log (crates/engine/FORMAT.md, "In a cluster").

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;

use super::legacy;
use super::legacy::answers::Pieces;
use super::names::batch_of;
use crate::compute::answers::Answers;
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::cluster::{Task, TaskLog};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::{BatchPlan, LogEntry};
use millpond_connector::sink::Records;
use millpond_connector::time::BatchTime;

const VERSION: u32 = 5;
/// The version of a record that is only an entry of the result of the next plan.
const RESULT_VERSION: u32 = 6;
/// A search from the end reads this many positions first, and this many times more in each further round.
const WINDOW: u64 = 16;

/// What a process tells its successors. Each record contains everything but the plans, so the newest one is enough.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TaskRecord {
    pub(crate) deployment: [u8; 16],
    /// The start of the process that wrote it.
    pub(crate) run: [u8; 16],
    /// Rises with each owner.
    pub(crate) epoch: u64,
    /// A batch that all sinks had committed before. Those on other servers commit after the record (CL18). In the last record of a
    /// graceful stop it is the last batch, if the sinks have left nothing for later.
    pub(crate) committed: BatchTime,
    /// The uploaded checkpoints, oldest first. None if the state has not been uploaded yet.
    pub(crate) checkpoints: Vec<String>,
    /// The application that continues this one, which has ended for good.
    pub(crate) successor: Option<String>,
    /// The plan of the batch that the record was committed with. A process that takes over writes a record without one.
    pub(crate) plan: Option<BatchPlan>,
}

/// Appends an entry of a result to the output for the task log. The record of its plan must follow the last one.
pub(crate) fn push_result(records: &mut Records, task_id: &str, entry: &[u8]) {
    records.push(Some(task_id.as_bytes()), Some(&[&RESULT_VERSION.to_le_bytes(), entry].concat()));
}

/// Returns the entry of a result, if a record of the task log is one.
pub(crate) fn as_result(record: &[u8]) -> Option<&[u8]> {
    record.strip_prefix(&RESULT_VERSION.to_le_bytes())
}

/// Returns a piece of answers, if a record of the task log is one.
pub(crate) fn as_answers(record: &[u8]) -> Option<&[u8]> {
    record.strip_prefix(&legacy::answers::RECORD_VERSION.to_le_bytes())
}

impl TaskRecord {
    /// Appends the record to the output for the task log. Its key is the id of the task.
    pub(crate) fn push_to(&self, records: &mut Records, task_id: &str) {
        records.push(Some(task_id.as_bytes()), Some(&self.encode()));
    }

    /// Returns output that has only this record.
    pub(crate) fn alone(&self, task_id: &str) -> Records {
        let mut records = Records::new();
        self.push_to(&mut records, task_id);
        records
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        out.u32(VERSION);
        out.fixed(&self.deployment);
        out.fixed(&self.run);
        out.u64(self.epoch);
        out.u64(self.committed.as_ms());
        out.list(&self.checkpoints, |out, name| out.text(name));
        out.list(self.successor.as_slice(), |out, successor| out.text(successor));
        if let Some(plan) = self.plan.clone().map(LogEntry::Plan) {
            out.u8(plan.kind());
            out.rest(&plan.encode());
        }
        out.into_bytes()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<TaskRecord> {
        let mut bytes = Reader::new("a record of the task log", bytes);
        match bytes.u32()? {
            VERSION => Ok(TaskRecord {
                deployment: bytes.fixed()?,
                run: bytes.fixed()?,
                epoch: bytes.u64()?,
                committed: BatchTime::from_ms(bytes.u64()?),
                checkpoints: bytes.list(Reader::text)?,
                successor: bytes.optional(Reader::text)?,
                plan: bytes.rest().split_first().map_or(Ok(None), |(kind, plan)| decode_plan(*kind, plan))?,
            }),
            version @ 1..=3 => legacy::task_record::read(version, &mut bytes),
            version => Err(bytes.unknown("version", version)),
        }
    }
}

/// Decodes the log entry at the end of a record.
pub(crate) fn decode_plan(kind: u8, bytes: &[u8]) -> Result<Option<BatchPlan>> {
    match LogEntry::decode(kind, bytes)? {
        LogEntry::Plan(plan) => Ok(Some(plan)),
        _ => Err(Reader::new("a record of the task log", bytes).broken("it ends with another entry than a plan")),
    }
}

/// What the task log contains, or its last part. It keeps no results, only their positions.
#[derive(Debug, Default)]
pub(crate) struct TaskHistory {
    /// The newest record, without its plan.
    pub(crate) newest: Option<TaskRecord>,
    /// All runs that have written to it, oldest first.
    pub(crate) runs: Vec<[u8; 16]>,
    /// The plans, oldest first, each with the position at which its result or its record begins.
    pub(crate) plans: Vec<(u64, BatchPlan)>,
    /// The run that has recorded the newest plan.
    pub(crate) planned_by: Option<[u8; 16]>,
    /// Of the plans that have any.
    pub(crate) answers: BTreeMap<BatchTime, Answers>,
    pieces: Pieces,
    /// The position at which the next record has begun, if a result or answers precede it.
    begun: Option<u64>,
}

impl TaskHistory {
    pub(crate) fn read(log: &dyn TaskLog) -> Result<TaskHistory> {
        let mut history = TaskHistory::default();
        log.read(&mut |position, record| history.add(position, record))?;
        Ok(history)
    }

    /// Like [`read`](Self::read), after all open transactions are decided.
    pub(crate) fn read_final(log: &dyn TaskLog) -> Result<TaskHistory> {
        let mut history = TaskHistory::default();
        log.read_final(&mut |position, record| history.add(position, record))?;
        Ok(history)
    }

    /// Reads from the end, until `is_enough` says so. `is_final` waits until all open transactions are decided.
    pub(crate) fn read_back(
        log: &dyn TaskLog,
        is_final: bool,
        is_enough: impl Fn(&TaskHistory) -> bool,
    ) -> Result<TaskHistory> {
        let mut window = WINDOW;
        loop {
            let (mut history, is_whole) = (TaskHistory::default(), Cell::new(true));
            let first = |all: Range<u64>| {
                is_whole.set(all.end.saturating_sub(window) <= all.start);
                all.end.saturating_sub(window)
            };
            log.read_part(is_final, &first, &mut |position, record| history.add(position, record))?;
            if is_whole.get() || is_enough(&history) {
                return Ok(history);
            }
            window = window.saturating_mul(WINDOW);
        }
    }

    /// Reads only as much as [`newest`](Self::newest) needs.
    pub(crate) fn read_newest(log: &dyn TaskLog) -> Result<TaskHistory> {
        TaskHistory::read_back(log, false, |history| history.newest.is_some())
    }

    /// Reads what follows the newest uploaded checkpoint. Of an earlier release, it reads all, for the traces of its plans.
    pub(crate) fn read_recent(log: &dyn TaskLog) -> Result<TaskHistory> {
        TaskHistory::read_back(log, false, |history| {
            let uploaded = history.newest_checkpoint().and_then(|name| batch_of(&name));
            history.plans.first().is_some_and(|(_, plan)| Some(plan.last) <= uploaded && plan.earlier.is_none())
        })
    }

    /// Returns the position of the first plan after a batch, and reads no further.
    pub(crate) fn position_after(log: &dyn TaskLog, batch: BatchTime) -> Result<Option<u64>> {
        let mut history = TaskHistory::default();
        let found =
            |history: &TaskHistory| history.plans.last().filter(|(_, plan)| plan.last > batch).map(|(at, _)| *at);
        let outcome = log.read(&mut |position, record| {
            history.add(position, record)?;
            found(&history).map_or(Ok(()), |_| Err(Error::new(ErrorKind::Stopped, "the plan is found")))
        });
        found(&history).map_or(outcome.map(|()| None), |position| Ok(Some(position)))
    }

    /// Adds the next record.
    pub(crate) fn add(&mut self, position: u64, record: &[u8]) -> Result<()> {
        let position = *self.begun.get_or_insert(position);
        if let Some(piece) = as_answers(record) {
            self.answers.extend(self.pieces.add(piece)?);
            return Ok(());
        }
        if as_result(record).is_some() {
            return Ok(());
        }
        let mut record = TaskRecord::decode(record)?;
        self.begun = None;
        if self.newest.as_ref().is_some_and(|newest| newest.deployment != record.deployment) {
            // Another deployment has begun anew: nothing of the earlier one counts.
            *self = TaskHistory::default();
        }
        if !self.runs.contains(&record.run) {
            self.runs.push(record.run);
        }
        if let Some(plan) = record.plan.take() {
            self.plans.push((position, plan));
            self.planned_by = Some(record.run);
        }
        self.newest = Some(record);
        Ok(())
    }

    /// Refuses to run a task that another application has continued.
    pub(crate) fn check_not_continued(&self, task: &Task) -> Result<()> {
        let Some(successor) = self.newest.as_ref().and_then(|newest| newest.successor.as_ref()) else { return Ok(()) };
        Err(Error::configuration(format!(
            "application `{successor}` has continued {task}, which cannot run again. To go back, start a third one that rescales from \
             `{successor}`. If that has never committed, start this program with its id, its cluster and its rescale_from"
        )))
    }

    /// Returns whether the newest record is the last one of a graceful stop.
    pub(crate) fn ends_gracefully(&self) -> bool {
        let planned = self.end().map(|(batch, _)| batch);
        self.newest.as_ref().is_some_and(|newest| planned.is_some_and(|planned| newest.committed >= planned))
    }

    /// Returns the name of the newest uploaded checkpoint.
    pub(crate) fn newest_checkpoint(&self) -> Option<String> {
        self.newest.as_ref()?.checkpoints.last().cloned()
    }

    /// Returns the newest planned batch and the hash over all plans up to it.
    pub(crate) fn end(&self) -> Option<(BatchTime, u64)> {
        self.plans.last().map(|(_, plan)| (plan.last, plan.chain))
    }

    /// Returns the uploaded checkpoints, oldest first. None if their plans do not lead to `batch`, because the application has
    /// run without a cluster since.
    pub(crate) fn checkpoints_before(&self, batch: BatchTime) -> Vec<String> {
        let Some(newest) = &self.newest else { return Vec::new() };
        let uploaded = newest.checkpoints.iter().filter_map(|name| batch_of(name));
        let covered = uploaded.chain(self.end().map(|(planned, _)| planned)).max();
        if covered.is_some_and(|covered| covered >= batch) { newest.checkpoints.clone() } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(batch: Option<u64>) -> TaskRecord {
        let plan = |ms| BatchPlan {
            first: BatchTime::from_ms(ms),
            last: BatchTime::from_ms(ms),
            chain: ms + 1,
            ..BatchPlan::default()
        };
        TaskRecord {
            deployment: [1; 16],
            run: [2; 16],
            checkpoints: vec!["a".into()],
            plan: batch.map(plan),
            ..TaskRecord::default()
        }
    }

    #[test]
    fn a_record_of_version_1_is_read() {
        let bytes = [[1, 0, 0, 0].as_slice(), &[1; 16], &[2; 16], &[1, 0, 0, 0, 1, 0, 0, 0, b'a']].concat();
        assert_eq!(TaskRecord::decode(&bytes).ok(), Some(record(None)));
    }

    #[test]
    fn a_record_comes_back_as_written_and_cut_or_newer_ones_are_errors() {
        let sealed = TaskRecord { successor: Some("more".into()), ..record(None) };
        for record in [record(None), sealed, TaskRecord { epoch: 3, ..record(Some(7)) }] {
            assert_eq!(TaskRecord::decode(&record.encode()).ok(), Some(record));
        }
        let whole = record(None).encode();
        for length in 0..whole.len() {
            assert!(TaskRecord::decode(&whole[..length]).is_err(), "{length} bytes");
        }
        let newer = [[9, 0, 0, 0].as_slice(), &whole[4..]].concat();
        assert!(TaskRecord::decode(&newer).is_err_and(|error| error.to_string().contains("was written by a newer")));
    }

    #[test]
    fn a_history_has_the_newest_record_and_begins_anew_with_another_deployment() {
        let mut history = TaskHistory::default();
        let records = [record(Some(7)), TaskRecord { run: [3; 16], ..record(Some(8)) }, record(None)];
        for (position, record) in (5..).zip(&records) {
            history.add(position, &record.encode()).expect("a record");
        }
        assert_eq!(
            (history.runs.as_slice(), history.end()),
            ([[2; 16], [3; 16]].as_slice(), Some((BatchTime::from_ms(8), 9)))
        );
        assert_eq!(history.newest, Some(record(None)));
        history.add(8, &TaskRecord { deployment: [9; 16], ..record(None) }.encode()).expect("a record");
        assert_eq!((history.runs.len(), history.end()), (1, None));
    }

    #[test]
    fn only_the_last_record_of_a_stop_ends_a_history_gracefully() {
        let committed = |ms, record| TaskRecord { committed: BatchTime::from_ms(ms), ..record };
        let (mut history, claim) = (TaskHistory::default(), record(None));
        for (record, is_graceful) in
            [(committed(7, record(Some(8))), false), (committed(8, record(None)), true), (claim, false)]
        {
            history.add(0, &record.encode()).expect("a record");
            assert_eq!(history.ends_gracefully(), is_graceful);
        }
    }

    #[test]
    fn a_plan_begins_with_its_result_whose_entries_have_version_6() {
        let (mut history, mut records) = (TaskHistory::default(), Records::new());
        record(Some(7)).push_to(&mut records, "task");
        ["piece", "seal"].iter().for_each(|entry| push_result(&mut records, "task", entry.as_bytes()));
        record(Some(8)).push_to(&mut records, "task");
        let stored = Vec::from_iter(records.iter().filter_map(|record| record.value()));
        assert_eq!(stored[1], b"\x06\0\0\0piece");
        (5..).zip(stored).for_each(|(position, record)| history.add(position, record).expect("a record"));
        assert_eq!(Vec::from_iter(history.plans.iter().map(|(position, _)| *position)), [5, 6]);
    }

    #[test]
    fn a_seal_of_version_3_has_its_successor() {
        let texts = [1, 0, 0, 0, 1, 0, 0, 0, b'a', 1, 0, 0, 0, b'b'];
        let bytes = [[3, 0, 0, 0].as_slice(), &[1; 16], &[2; 16], &[0; 24], &texts].concat();
        assert_eq!(TaskRecord::decode(&bytes).ok(), Some(TaskRecord { successor: Some("b".into()), ..record(None) }));
    }
}
