//! What all keyed operators over event time have in common: the watermark, late records, and which keys are due.
//!
//! A batch first adds its records, which are late or not by the watermark before it. Then it completes the keys that are due at the
//! watermark after it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use super::agenda::Agenda;
use super::floors::{Floors, Span};
use super::rules::{Call, CallOf, Holds, Made, Rules};
use crate::exec::blame::for_key;
use millpond_connector::codec;
use millpond_connector::controls;
use millpond_connector::doubt::{Doubt, Doubts};
use millpond_connector::error::Result;
use millpond_connector::rules::Rules as Release;
use millpond_connector::source::chunk_len;
use millpond_state::{KeyBytes, Measure, Operator, PartitionGuard, Slot};
use serde::{Deserialize, Serialize};

/// A larger result is left out of its dead letter, which has to fit into a record of Kafka.
const SHOWN_BYTES: usize = 256 << 10;

use super::inputs::{Advanced, Inputs};
use super::late::{Late, Lates};
use super::mark::Mark;
use super::progress::Progress;
use super::reading::{Reading, Report};
use super::watermarks::InSilence;
use crate::exec::{Effect, EventTime, Task, Trial};
use crate::rdd::{Bucket, Compute, Feed, Key, Keyed, Out, Value};
use crate::stream::state::{
    ComputeOnce, Entered, Entries, KeyedBatch, PageTable, PartitionKeys, Row, Times, for_each_due, for_each_looked_up,
};

/// The state of a key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct OfKey<S> {
    pub(super) state: S,
    pub(super) entered: Entered,
}

/// What a partition remembers besides its keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Noted {
    pub(super) watermark_ms: Option<u64>,
    /// The watermarks of the sources, by name.
    pub(super) marks: Vec<(String, Mark)>,
    /// The buckets of keys that are due later, each with the first of their times.
    pub(super) waiting: BTreeMap<u64, u64>,
}

/// The tables of the timelines that an operator uses.
pub(super) type Paged<A, B> = (OnceLock<Arc<PageTable<A>>>, OnceLock<Arc<PageTable<B>>>);

/// Takes the late records of a partition.
pub(super) type KeepLate<T> = Box<dyn Fn(usize, Vec<Late<T>>) + Send + Sync>;

pub(super) struct EventRdd<K, V, R: Rules<V>> {
    pub(super) batch: KeyedBatch<K, (u64, V), OfKey<R::State>>,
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
    pub(super) late: Option<KeepLate<(K, V)>>,
    pub(super) lates: Arc<Lates>,
    pub(super) rules: Arc<R>,
    pub(super) pages: Arc<Paged<R::First, R::Second>>,
    /// How far behind the watermark a later window still takes records.
    pub(super) slack_ms: u64,
    /// See [`Rules::table_ms`].
    pub(super) table_ms: Option<u64>,
    /// Only a record can move the watermark.
    pub(super) stands_still: Arc<AtomicBool>,
}

/// Passes results on in chunks.
struct Output<'a, 'o, K, U> {
    chunk: Vec<(u64, (K, U))>,
    out: &'a mut Out<'o, (u64, (K, U))>,
    task: &'a Task,
    label: &'a Arc<str>,
}

impl<K, U> Output<'_, '_, K, U> {
    fn add(&mut self, made: &mut Made<U>, mut key: impl FnMut() -> Result<K>) -> Result<()> {
        for (time_ms, one) in made.drain(..) {
            self.chunk.push((time_ms, (key()?, one)));
        }
        self.pass_on_if_full()
    }

    #[inline]
    fn pass_on_if_full(&mut self) -> Result<()> {
        if self.chunk.len() >= chunk_len::<(u64, (K, U))>() { self.pass_on() } else { Ok(()) }
    }

    fn pass_on(&mut self) -> Result<()> {
        if !self.chunk.is_empty() {
            (self.out)(std::mem::take(&mut self.chunk))?;
            self.task.enter(self.label);
        }
        Ok(())
    }
}

impl<K: Key, V: Send + 'static, R: Rules<V>> EventRdd<K, V, R> {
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
                None => inputs.advance(&mut noted.marks, guards),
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
        let holds = self.rules.holds() != Holds::Nothing;
        let watermark_ms = if holds { noted.watermark_ms } else { noted.watermark_ms.max(advanced.watermark_ms) };
        // What it holds has results even if no further record arrives.
        let is_awaited =
            !noted.waiting.is_empty() && if Release::of_batch() < Release::Third { self.has_tasks } else { holds };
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

    /// Adds the records to the states of their keys. Returns the late ones.
    fn add(
        &self,
        state: &mut PartitionGuard<OfKey<R::State>>,
        buckets: Vec<Bucket<Keyed<K, (u64, V)>>>,
        (passed_ms, span): (u64, &Span),
        call: &mut CallOf<R, V>,
        agenda: &mut Agenda<'_>,
        output: &mut Output<'_, '_, K, R::Output>,
    ) -> Result<Vec<Late<(K, V)>>> {
        let (mut late, watch) = (Vec::new(), output.task.watch());
        for_each_looked_up(state, buckets, |state, Keyed { key, value: (time_ms, value), .. }, slot| {
            (call.before_ms, call.after_ms) = span.of_key(state.key(slot));
            let watermark_ms = call.before_ms;
            if R::can_be_late(&value)
                && self.rules.is_late(state.get(slot).map(|of_key| &of_key.state), time_ms, watermark_ms)
            {
                late.push(Late { record: (key, value), time_ms, watermark_ms });
                return Ok(());
            }
            let passed = if time_ms < passed_ms {
                R::pass(state.get(slot).map(|of_key| &of_key.state), time_ms, value)
            } else {
                Err(value)
            };
            let value = match passed {
                Ok(result) => {
                    output.chunk.push((time_ms, (key, result)));
                    return output.pass_on_if_full();
                }
                Err(value) => value,
            };
            call.select(state.key(slot));
            let of_key = state.get_mut(slot).get_or_insert_with(OfKey::default);
            watch.go_on()?;
            for_key(&key, || self.rules.add(&mut of_key.state, time_ms, value, call));
            if let Some(due_ms) = self.rules.due_ms(&of_key.state).filter(|due_ms| of_key.entered.add(*due_ms)) {
                agenda.enter(due_ms, state.key(slot));
            }
            note_size(state, slot, call.paged());
            if !call.out.is_empty() {
                let mut key = Some(key);
                output.add(&mut call.out, || key.take().map_or_else(|| codec::decode(state.key(slot)), Ok))?;
            }
            Ok(())
        })?;
        Ok(late)
    }

    /// Returns the time for which a key needs another entry. Removes a state that is empty.
    fn next_entry_ms(&self, of_key: &mut Option<OfKey<R::State>>) -> Option<u64> {
        let known = of_key.as_mut()?;
        let due_ms = self.rules.due_ms(&known.state);
        if due_ms.is_none() && known.entered.is_empty() && self.rules.is_empty(&known.state) {
            *of_key = None;
            return None;
        }
        due_ms.filter(|due_ms| known.entered.add(*due_ms))
    }

    /// Takes the keys out of the buckets in which some are due, and enters them again.
    fn take_due(
        &self,
        state: &mut PartitionGuard<OfKey<R::State>>,
        ends: &mut Times,
        agenda: &mut Agenda<'_>,
    ) -> Result<()> {
        let is_due = |(_, first_ms): &(&u64, &u64)| **first_ms <= agenda.watermark_ms;
        let buckets: Vec<u64> = agenda.waiting.iter().filter(is_due).map(|(bucket, _)| *bucket).collect();
        // A key can move to a later one of these buckets, which must then be awaited again.
        buckets.iter().for_each(|bucket| _ = agenda.waiting.remove(bucket));
        for bucket in buckets {
            if Release::of_batch() < Release::Third {
                agenda.waiting.remove(&bucket);
            }
            let encoded = ends.take(0, bucket)?;
            let last_ms = Agenda::last_ms(bucket);
            for_each_due(state, &encoded, |state, key, slot| {
                // Another entry has served the key already.
                let Some(known) = state.get(slot).filter(|known| known.entered.has_until(last_ms)) else {
                    return Ok(());
                };
                // A row whose entry is still right does not change, so it need not stay in memory.
                let due_ms =
                    self.rules.due_ms(&known.state).filter(|due_ms| known.entered.is_only(*due_ms)).or_else(|| {
                        let of_key = state.get_mut(slot);
                        of_key.as_mut()?.entered.take_until(last_ms);
                        self.next_entry_ms(of_key)
                    });
                due_ms.into_iter().for_each(|due_ms| agenda.enter(due_ms, key));
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Completes the keys that are due, in the order of their times.
    fn complete(
        &self,
        state: &mut PartitionGuard<OfKey<R::State>>,
        span: &Span,
        call: &mut CallOf<R, V>,
        agenda: &mut Agenda<'_>,
        output: &mut Output<'_, '_, K, R::Output>,
    ) -> Result<()> {
        while let Some((unit, keys)) = agenda.due.pop_first() {
            let until_ms = agenda.watermark_ms.min(Agenda::last_ms(unit));
            for_each_due(state, &keys, |state, key, slot| {
                let of_key = state.get_mut(slot);
                let Some(known) = of_key.as_mut().filter(|known| known.entered.has_until(until_ms)) else {
                    return Ok(());
                };
                known.entered.take_until(until_ms);
                call.select(key);
                (call.before_ms, call.after_ms) = span.of_key(key);
                self.rules.complete(&mut known.state, key, until_ms, call)?;
                if !R::SCREENS && call.due.screens() {
                    call.out.retain(|(time_ms, result)| {
                        call.due.admits("a result", key, *time_ms, &|| {
                            R::SHOW(result).filter(|json| json.len() <= SHOWN_BYTES)
                        })
                    });
                }
                if let Some(due_ms) = self.next_entry_ms(of_key) {
                    agenda.enter(due_ms, key);
                }
                note_size(state, slot, call.paged());
                output.add(&mut call.out, || codec::decode(key))
            })?;
        }
        Ok(())
    }

    fn report_dropped(&self, late: &[Late<(K, V)>], late_by_pacing: u64) -> Result<()> {
        let behind_ms = late.iter().map(|late| late.watermark_ms.saturating_sub(late.time_ms)).max();
        behind_ms.filter(|_| !self.lates.are_split()).map_or(Ok(()), |behind_ms| {
            let detail = self.inputs.describe_late(behind_ms, late_by_pacing);
            Doubts::here().at(self.lates.operator.clone()).raise(Doubt::LATE_RECORDS, late.len() as u64, detail)
        })
    }
}

impl<K: Key, V: Send + 'static, R: Rules<V>> Compute<(u64, (K, R::Output))> for EventRdd<K, V, R> {
    fn feed(&self) -> Feed<'_> {
        Feed::State(&self.batch.exchange)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (u64, (K, R::Output))>) -> Result<()> {
        let (once, buckets) = self.batch.begin(partition, task)?;
        let (env, label) = (&self.batch.env, &self.batch.label);
        let mut state = self.batch.keyed.plain()?.partition(partition);
        let (mut ends, _) = Times::of(&self.ends, &self.inputs.salts, partition, env)?;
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
        let mut agenda = Agenda {
            watermark_ms: self.table_ms.or(noted.watermark_ms).unwrap_or(0),
            waiting: &mut noted.waiting,
            due: BTreeMap::new(),
            later: Entries::default(),
        };
        let mut output = Output { chunk: Vec::new(), out, task, label };
        let mut call = Call {
            before_ms,
            after_ms: agenda.watermark_ms,
            first: self.pages.0.get().and_then(|table| table.lock(partition, task.batch).ok()),
            second: self.pages.1.get().and_then(|table| table.lock(partition, task.batch).ok()),
            locked: self.rules.lock(partition, task)?,
            out: Vec::new(),
            due: self.batch.due.begin(env, partition)?,
        };
        // Before any new entry, which can be in the same bucket but later than the watermark.
        self.take_due(&mut state, &mut ends, &mut agenda)?;
        let passed_ms = noted.watermark_ms.min(self.table_ms).unwrap_or(0);
        let floors = self.floors.above(partition, before_ms)?;
        let span = Span { before_ms, after_ms: agenda.watermark_ms, is_by_table: self.table_ms.is_some(), floors };
        let late = self.add(&mut state, buckets, (passed_ms, &span), &mut call, &mut agenda, &mut output)?;
        let is_by_pacing = |late: &&Late<_>| unpaced_ms.is_some_and(|ms| !self.rules.is_late(None, late.time_ms, ms));
        let late_by_pacing = late.iter().filter(is_by_pacing).count() as u64;
        self.report_dropped(&late, late_by_pacing)?;
        let (watermark_ms, late_records) = (noted.watermark_ms, late.len() as u64);
        task.event_time(EventTime {
            operator: label.clone(),
            watermark_ms,
            held_back_by: if self.table_ms.is_some() && self.table_ms < advanced.watermark_ms {
                Some("its table".into())
            } else {
                advanced.held_back_by.clone()
            },
            late: late_records,
            late_by_pacing,
        });
        if let Some(keep) = &self.late {
            keep(partition, late);
        }
        if self.batch.env.executor.reports.trial() != Some(Trial::WithoutWatermark) {
            self.complete(&mut state, &span, &mut call, &mut agenda, &mut output)?;
        }
        ends.enter(0, agenda.later)?;
        output.pass_on()?;
        self.own.report(partition, self.report(&noted, &advanced));
        if controls::broken("break-watermark-not-kept") {
            (noted.watermark_ms, noted.marks) = (None, Vec::new());
        }
        rows.put(row, Some(noted));
        call.first.into_iter().for_each(|pages| task.stage(pages));
        call.second.into_iter().for_each(|pages| task.stage(pages));
        call.locked.into_iter().for_each(|locked| locked.stage(task));
        task.stage(Staged { state, ends, noted: rows, once });
        Ok(())
    }
}

#[inline]
fn note_size<S: Value>(state: &mut PartitionGuard<S>, slot: Slot, entries: Option<u64>) {
    if let Some(entries) = entries {
        let key = KeyBytes::new(state.key(slot));
        state.note(Measure::Entries, &key, entries);
    }
}

/// Staged changes of a partition, which are kept if the task succeeds.
struct Staged<S: Value> {
    state: PartitionGuard<S>,
    ends: Times,
    noted: PartitionGuard<Noted>,
    once: ComputeOnce,
}

impl<S: Value> Effect for Staged<S> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        self.once.kept();
        self.ends.into_rows().commit_task()?;
        self.noted.commit_task()?;
        Ok(self.state.commit_task()?)
    }

    fn undo(mut self: Box<Self>) {
        // Dropping the others rolls them back.
        self.state.rollback_task();
    }
}
