//! The part of a keyed operator's batch that does not depend on its types: the watermark, the schedule and the reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use millpond_connector::error::Result;
use millpond_connector::incidents::{Incident, Incidents};
use millpond_connector::{Legacy, controls};
use millpond_state::{Operator, Partition, Slot};

use super::agenda::Agenda;
use super::floors::{Floors, Span};
use super::inputs::{Advanced, Inputs};
use super::keyed::Noted;
use super::late::Lates;
use super::logic::Holds;
use super::progress::Progress;
use super::reading::{Reading, Report};
use super::watermarks::InSilence;
use crate::compute::exec::{EventTime, Task};
use crate::operators::state::{Entries, PartitionKeys, Row, Times};

/// What the tasks of one batch share.
pub(super) struct EventBatch {
    pub(super) holds: Holds,
    pub(super) inputs: Inputs,
    /// The application has several tasks.
    pub(super) has_tasks: bool,
    /// With several tasks, unless the batch was missed: the progress of the inputs.
    pub(super) progress: Option<Operator<Progress>>,
    /// Where this operator reports its watermark.
    pub(super) own: Arc<Reading>,
    pub(super) ends: Operator<Row>,
    pub(super) noted: Operator<Noted>,
    pub(super) floors: Arc<Floors>,
    pub(super) lates: Arc<Lates>,
    /// How far behind the watermark a later window still takes records.
    pub(super) slack_ms: u64,
    /// See [`Rules::table_ms`](super::logic::Rules::table_ms).
    pub(super) table_ms: Option<u64>,
    /// Only a record can move the watermark.
    pub(super) stands_still: Arc<AtomicBool>,
}

/// One task's pass over its partition.
pub(super) struct Pass {
    partition: usize,
    ends: Times,
    rows: Partition<Noted>,
    row: Slot,
    /// The agenda has its waiting buckets until the pass is finished.
    noted: Noted,
    advanced: Advanced,
    pub(super) agenda: Agenda,
    /// The watermark before the batch.
    pub(super) before_ms: u64,
    /// What that would have been without pacing, if it is less.
    pub(super) unpaced_ms: Option<u64>,
}

impl EventBatch {
    /// Locks the rows of a partition and advances its watermark. Lock the states of its keys first.
    pub(super) fn begin(&self, partition: usize, task: &Task) -> Result<Pass> {
        let env = &self.inputs.env;
        let (ends, _) = Times::of(&self.ends, &self.inputs.salts, partition, env)?;
        let mut rows = self.noted.partition(partition);
        let (hash, key) = PartitionKeys::new(&self.inputs.salts, partition, env).key(&0_u8)?;
        let row = rows.slot(hash, &key);
        rows.load_misses()?;
        let mut noted = rows.get(row).cloned().unwrap_or_default();

        // Nothing is due at 0, so it can stand for a watermark that does not exist yet.
        let mut before_ms = noted.watermark_ms.unwrap_or(0);
        let (advanced, unpaced_ms) = self.advance(&mut noted, partition, task)?;
        if controls::broken("break-late-by-new-watermark") {
            before_ms = noted.watermark_ms.unwrap_or(0);
        }
        let agenda = Agenda {
            watermark_ms: self.table_ms.or(noted.watermark_ms).unwrap_or(0),
            waiting: std::mem::take(&mut noted.waiting),
            due: BTreeMap::new(),
            later: Entries::default(),
        };
        Ok(Pass { partition, ends, rows, row, noted, advanced, agenda, before_ms, unpaced_ms })
    }

    /// Returns the time that both the watermark and the table have passed, and the watermarks of the keys.
    pub(super) fn span(&self, pass: &Pass) -> Result<(u64, Span)> {
        let (before_ms, after_ms) = (pass.before_ms, pass.agenda.watermark_ms);
        let passed_ms = pass.noted.watermark_ms.min(self.table_ms).unwrap_or(0);
        let floors = self.floors.above(pass.partition, before_ms)?;
        Ok((passed_ms, Span { before_ms, after_ms, is_by_table: self.table_ms.is_some(), floors }))
    }

    /// Reports the watermark and the numbers of late records, which are up to `behind_ms` behind it.
    pub(super) fn report_late(&self, pass: &Pass, task: &Task, late: u64, late_by_pacing: u64, behind_ms: u64) {
        let operator = self.lates.operator.clone();
        if late > 0 && !self.lates.are_split() {
            let detail = self.inputs.describe_late(behind_ms, late_by_pacing);
            Incidents::here().at(operator.clone()).note(Incident::LateRecords, late, detail);
        }
        let held_back_by = if self.table_ms.is_some() && self.table_ms < pass.advanced.watermark_ms {
            Some("its table".into())
        } else {
            pass.advanced.held_back_by.clone()
        };
        task.event_time(EventTime {
            operator,
            watermark_ms: pass.ended_ms().or(pass.noted.watermark_ms),
            held_back_by,
            late,
            late_by_pacing,
        });
    }

    /// Reports to the operators after this one, and stores the watermark.
    pub(super) fn finish(&self, pass: &mut Pass) {
        let mut noted = std::mem::take(&mut pass.noted);
        noted.waiting = std::mem::take(&mut pass.agenda.waiting);
        self.own.report(pass.partition, self.report(&noted, &pass.advanced));
        if controls::broken("break-watermark-not-kept") {
            (noted.watermark_ms, noted.marks) = (None, Vec::new());
        }
        pass.rows.put(pass.row, Some(noted));
    }

    /// Advances the watermark over this batch. Also returns what it would have been before without pacing, if that is less.
    fn advance(&self, noted: &mut Noted, partition: usize, task: &Task) -> Result<(Advanced, Option<u64>)> {
        let (inputs, before_ms) = (&self.inputs, noted.watermark_ms);
        let pace_ms = if inputs.in_silence == InSilence::KeepsPace { inputs.env.interval_ms } else { 0 };
        inputs.with_guards(partition, task, |guards| {
            let advanced = match &self.progress {
                Some(state) => {
                    inputs.update(state, partition, task, |progress| Ok(progress.advance(inputs, guards, pace_ms)))?
                }
                None if self.has_tasks => Advanced::default(),
                None => inputs.advance(&mut noted.marks, guards)?,
            };
            let own_ms =
                advanced.watermark_ms.map(|ms| ms.saturating_sub(self.slack_ms).min(self.table_ms.unwrap_or(u64::MAX)));
            noted.watermark_ms = before_ms.max(own_ms);
            let (unpaced_ms, report) = (guards.unpaced_ms, advanced.report);
            let is_settled = noted.watermark_ms == before_ms && advanced.watermark_ms >= report.watermark_ms;
            self.stands_still
                .store(report.is_idle && pace_ms == 0 && is_settled && self.table_ms.is_none(), Ordering::Relaxed);
            guards.note_pace(report.is_idle && pace_ms > 0, before_ms, report.watermark_ms, noted.watermark_ms);
            Ok((advanced, unpaced_ms))
        })
    }

    /// Returns how far the operators after this one may go. With one task, they also see the sources themselves.
    fn report(&self, noted: &Noted, advanced: &Advanced) -> Report {
        let holds = self.holds != Holds::Nothing;
        let watermark_ms = if holds { noted.watermark_ms } else { noted.watermark_ms.max(advanced.watermark_ms) };
        // What it holds has results even if no further record arrives.
        let is_by_tasks = self.inputs.legacy.operators.waiting_keys_hold_by_tasks;
        let is_awaited = !noted.waiting.is_empty() && if is_by_tasks { self.has_tasks } else { holds };
        let report = Report { watermark_ms, is_idle: advanced.report.is_idle && !is_awaited, ..advanced.report };
        // No record that waits for a table is older than that.
        match self.table_ms {
            None => report,
            Some(_) if !self.has_tasks => Report { watermark_ms: self.table_ms, is_idle: false, ..report },
            Some(table_ms) => Report {
                watermark_ms: watermark_ms.min(self.table_ms),
                as_of_ms: report.as_of_ms.min(table_ms),
                ..report
            },
        }
    }
}

impl Pass {
    pub(super) fn ended_ms(&self) -> Option<u64> {
        self.advanced.ended_ms
    }

    /// Takes the encoded keys out of a bucket.
    pub(super) fn take_keys(&mut self, bucket: u64, legacy: &Legacy) -> Result<Vec<u8>> {
        if legacy.operators.taken_buckets_are_forgotten {
            self.agenda.waiting.remove(&bucket);
        }
        self.ends.take(0, bucket)
    }

    /// Stores the keys that are due in later batches.
    pub(super) fn enter_later(&mut self) -> Result<()> {
        self.ends.enter(0, std::mem::take(&mut self.agenda.later))
    }

    pub(super) fn commit(mut self) -> Result<()> {
        self.ends.into_rows().commit_task()?;
        Ok(self.rows.commit_task()?)
    }
}
