//! What all keyed operators over event time have in common: the watermark, late records, and which keys are due.
//!
//! A batch first adds its records, which are late or not by the watermark before it. Then it completes the keys that are due at the
//! watermark after it.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::exec::blame::for_key;
use millpond_connector::codec;
use millpond_connector::controls;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::chunk_len;
use millpond_state::{Operator, PartitionGuard, Slot};
use serde::{Deserialize, Serialize};

use super::EventStream;
use super::inputs::{Advanced, InputKind, Inputs, Origin};
use super::late::{Late, LateRecords, Lates};
use super::mark::Mark;
use super::progress::Progress;
use super::reading::{Reading, Report};
use super::watermarks::InSilence;
use crate::exec::{Effect, EventTime, Stage, Task, Trial};
use crate::rdd::{Bucket, Compute, Key, Keyed, Out, Value};
use crate::stream::state::Part;
use crate::stream::state::{
    ComputeOnce, Entered, Entries, Held, KeyedBatch, PartitionKeys, Row, RowKey, Stateful, Times, for_each_looked_up,
    keys, look_up_encoded,
};

/// Results with their times.
pub(super) type Made<U> = Vec<(u64, U)>;

/// What an operator does with the state of a key. All times are in ms.
pub(super) trait Rules<V>: Send + Sync + 'static {
    /// The kind of operator, in checkpoints.
    const KIND: &'static str;
    type State: Value + Default;
    type Output: Send + 'static;

    /// Returns where an [`OfKey`] has values of the program.
    fn parts() -> Vec<Part>;

    /// Describes the settings that a stored state depends on. A start with others is refused.
    fn settings(&self) -> String;

    /// Returns whether `complete` needs the encoded key.
    fn reads_key(&self) -> bool {
        false
    }

    /// Returns whether a record came too late. `watermark_ms` is that before the batch, here and in `add`.
    fn is_late(&self, _: Option<&Self::State>, time_ms: u64, watermark_ms: u64) -> bool {
        time_ms < watermark_ms
    }

    /// Adds a record that is not late.
    fn add(&self, state: &mut Self::State, time_ms: u64, value: V, watermark_ms: u64, out: &mut Made<Self::Output>);

    /// Returns the watermark at which the state is due, which is at least 1. `None`: it waits for nothing.
    fn due_ms(&self, state: &Self::State) -> Option<u64>;

    /// Returns whether a state that waits for nothing can be dropped.
    fn is_empty(&self, _: &Self::State) -> bool {
        true
    }

    /// Puts out and drops what is complete at a watermark. Afterwards the state is due later than that.
    fn complete(
        &self,
        state: &mut Self::State,
        key: &[u8],
        watermark_ms: u64,
        out: &mut Made<Self::Output>,
    ) -> Result<()>;
}

/// The state of a key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct OfKey<S> {
    state: S,
    entered: Entered,
}

/// What a partition remembers besides its keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Noted {
    watermark_ms: Option<u64>,
    /// The watermarks of the sources, by name.
    marks: Vec<(String, Mark)>,
    /// The buckets of keys that are due later, each with the first of their times.
    waiting: BTreeMap<u64, u64>,
}

impl<'g, K: Key, V: Send + 'static> EventStream<'g, (K, V)> {
    /// Creates the stream of a named operator. Its results are at most `held_ms` older than the watermark.
    pub(super) fn keyed<R: Rules<V>>(self, name: &str, rules: R, held_ms: u64) -> EventStream<'g, (K, R::Output)> {
        let EventStream { records, mut origins, in_silence, .. } = self;
        let graph = records.graph.clone();
        let ends = Stateful::<Row>::new::<(RowKey, u32)>(format!("{name}/due").into(), "due");
        let noted = Stateful::<Noted>::new::<(u8, u32)>(format!("{name}/watermark").into(), "watermark");
        graph.add_operator(ends.clone());
        graph.add_operator(noted.clone());
        let (lates, rules) = (Lates::of::<(K, V)>(name), Arc::new(rules));
        let (of_records, settings) = (lates.clone(), rules.settings());
        let inputs = Inputs::register(&graph, name, origins.clone(), in_silence);
        let (scope, has_tasks) = (records.scope.clone(), graph.tasks().is_some());
        let progress = has_tasks.then(|| Progress::register(&graph, name));
        let sources = origins.iter().filter(|origin| origin.is_source()).count();
        let own =
            Origin::reported(&graph, name, if has_tasks { InputKind::Operator } else { InputKind::Limit { sources } });
        if !has_tasks {
            origins.push(own.clone());
        } else if !graph.is_elsewhere(&scope) {
            // Tasks advance at different moments, so later operators follow this one, and not its inputs.
            origins = vec![own.clone()];
        }
        let keyed = records.map(|(time_ms, (key, value))| (key, (time_ms, value))).in_scope(scope.clone());
        let results = keyed.keyed_operator(name, R::KIND, None, move |batch, run| {
            Ok(EventRdd {
                batch,
                inputs: inputs(run)?,
                has_tasks,
                progress: progress.as_ref().filter(|_| !run.is_missed).map(|state| state.operator()).transpose()?,
                own: (own.source.reading)(run)?,
                ends: ends.operator()?,
                noted: noted.operator()?,
                late: of_records.of_batch::<(K, V)>(run)?,
                lates: of_records.clone(),
                rules: rules.clone(),
            })
        });
        results
            .operator
            .iter()
            .filter_map(|operator| operator.stored_types())
            .for_each(|types| types.set_parts(R::parts()));
        graph.add_parameter(&results.label, R::KIND, &settings);
        let origins = origins.into_iter().map(|origin| origin.held_back(held_ms)).collect();
        EventStream { records: results.in_scope(scope), origins, in_silence, lates: Some(lates) }
    }
}

struct EventRdd<K, V, R: Rules<V>> {
    batch: KeyedBatch<K, (u64, V), OfKey<R::State>>,
    inputs: Inputs,
    /// The application has several tasks.
    has_tasks: bool,
    /// With several tasks, unless the batch was missed: the progress of the inputs.
    progress: Option<Operator<Progress>>,
    /// Where this operator reports its watermark.
    own: Arc<Reading>,
    ends: Operator<Row>,
    noted: Operator<Noted>,
    late: Option<Arc<LateRecords<(K, V)>>>,
    lates: Arc<Lates>,
    rules: Arc<R>,
}

/// The keys that are due in this batch or later.
struct Agenda<'n> {
    watermark_ms: u64,
    waiting: &'n mut BTreeMap<u64, u64>,
    /// By the unit of time in which they are due.
    due: BTreeMap<u64, Vec<Slot>>,
    later: Entries,
}

/// Buckets are wider for distant times, so that there are at most some hundreds. When the first key of a bucket is due, the others move
/// to narrower ones.
impl Agenda<'_> {
    /// Width of the narrowest buckets. Results are put out in the order of these units.
    const UNIT_MS: u64 = 100;
    /// Each level has buckets 64 times as wide as the one before.
    const LEVEL_BITS: u32 = 6;
    /// Place of the level in a bucket's number.
    const LEVEL_SHIFT: u32 = 60;

    fn bucket(&self, due_ms: u64) -> u64 {
        let units = due_ms.saturating_sub(self.watermark_ms) / Self::UNIT_MS;
        let level = units.checked_ilog2().unwrap_or(0) / Self::LEVEL_BITS;
        (u64::from(level) << Self::LEVEL_SHIFT) | (due_ms / (Self::UNIT_MS << (Self::LEVEL_BITS * level)))
    }

    /// Returns the last time in a bucket.
    fn last_ms(bucket: u64) -> u64 {
        let (level, number) = ((bucket >> Self::LEVEL_SHIFT) as u32, bucket & ((1 << Self::LEVEL_SHIFT) - 1));
        (number + 1).saturating_mul(Self::UNIT_MS << (Self::LEVEL_BITS * level)) - 1
    }

    fn enter(&mut self, due_ms: u64, slot: Slot, key: &[u8]) {
        if due_ms <= self.watermark_ms {
            self.due.entry(due_ms / Self::UNIT_MS).or_default().push(slot);
        } else {
            let bucket = self.bucket(due_ms);
            let first_ms = self.waiting.entry(bucket).or_insert(due_ms);
            *first_ms = due_ms.min(*first_ms);
            self.later.add(bucket, due_ms, key);
        }
    }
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
            noted.watermark_ms = before_ms.max(advanced.watermark_ms);
            let (unpaced_ms, report) = (guards.unpaced_ms, advanced.report);
            guards.note_pace(report.is_idle && pace_ms > 0, before_ms, report.watermark_ms, noted.watermark_ms);
            Ok((advanced, unpaced_ms))
        })
    }

    /// Adds the records to the states of their keys. Returns the late ones.
    fn add(
        &self,
        state: &mut PartitionGuard<OfKey<R::State>>,
        buckets: Vec<Bucket<Keyed<K, (u64, V)>>>,
        watermark_ms: u64,
        agenda: &mut Agenda<'_>,
        output: &mut Output<'_, '_, K, R::Output>,
    ) -> Result<Vec<Late<(K, V)>>> {
        let (mut late, mut made) = (Vec::new(), Vec::new());
        for_each_looked_up(state, buckets, |state, Keyed { key, value: (time_ms, value), .. }, slot| {
            if self.rules.is_late(state.get(slot).map(|of_key| &of_key.state), time_ms, watermark_ms) {
                late.push(Late { record: (key, value), time_ms, watermark_ms });
                return Ok(());
            }
            let of_key = state.get_mut(slot).get_or_insert_with(OfKey::default);
            for_key(&key, || self.rules.add(&mut of_key.state, time_ms, value, watermark_ms, &mut made));
            if let Some(due_ms) = self.rules.due_ms(&of_key.state).filter(|due_ms| of_key.entered.add(*due_ms)) {
                agenda.enter(due_ms, slot, state.key(slot));
            }
            if !made.is_empty() {
                let mut key = Some(key);
                output.add(&mut made, || key.take().map_or_else(|| codec::decode(state.key(slot)), Ok))?;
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
        for bucket in buckets {
            agenda.waiting.remove(&bucket);
            let encoded = ends.take(0, bucket)?;
            let last_ms = Agenda::last_ms(bucket);
            let slots = look_up_encoded(state, keys(&encoded))?;
            for (position, (key, &slot)) in keys(&encoded).zip(&slots).enumerate() {
                state.prefetch_after(&slots, position);
                // Another entry has served the key already.
                if !state.get(slot).is_some_and(|of_key| of_key.entered.has_until(last_ms)) {
                    continue;
                }
                let of_key = state.get_mut(slot);
                let Some(known) = of_key else { continue };
                known.entered.take_until(last_ms);
                if let Some(due_ms) = self.next_entry_ms(of_key) {
                    agenda.enter(due_ms, slot, key);
                }
            }
        }
        Ok(())
    }

    /// Completes the keys that are due, in the order of their times.
    fn complete(
        &self,
        state: &mut PartitionGuard<OfKey<R::State>>,
        agenda: &mut Agenda<'_>,
        output: &mut Output<'_, '_, K, R::Output>,
    ) -> Result<()> {
        let (mut made, mut key) = (Vec::new(), Vec::new());
        while let Some((unit, slots)) = agenda.due.pop_first() {
            let until_ms = agenda.watermark_ms.min(Agenda::last_ms(unit));
            for (position, &slot) in slots.iter().enumerate() {
                state.prefetch_after(&slots, position);
                if self.rules.reads_key() {
                    key.clear();
                    key.extend_from_slice(state.key(slot));
                }
                let of_key = state.get_mut(slot);
                let Some(known) = of_key.as_mut().filter(|known| known.entered.has_until(until_ms)) else { continue };
                known.entered.take_until(until_ms);
                self.rules.complete(&mut known.state, &key, until_ms, &mut made)?;
                if let Some(due_ms) = self.next_entry_ms(of_key) {
                    agenda.enter(due_ms, slot, state.key(slot));
                }
                output.add(&mut made, || codec::decode(state.key(slot)))?;
            }
        }
        Ok(())
    }

    fn warn(&self, task: &Task, late: &[Late<(K, V)>], late_by_pacing: u64) {
        if let Some(latest_ms) = late.iter().map(|late| late.watermark_ms.saturating_sub(late.time_ms)).max()
            && !self.lates.are_split()
            && self.lates.warned.is_due(task.batch.as_ms())
        {
            let (operator, batch, records) = (&self.batch.label, task.batch, late.len());
            // Late records do not carry their partition. The one with the oldest record is the likely cause.
            let oldest = self.inputs.readings.iter().filter_map(|(_, reading)| reading.oldest()).min();
            let partition = oldest.map_or("", |(_, partition)| partition);
            tracing::warn!(%operator, %batch, partition, records, late_by_pacing, behind_watermark_ms = latest_ms, "records came too late. To count such records, let the watermark wait longer: Watermarks::bounded_out_of_orderness, or stand_still for those that are late by pacing. To keep them, use split_late");
        }
    }
}

impl<K: Key, V: Send + 'static, R: Rules<V>> Compute<(u64, (K, R::Output))> for EventRdd<K, V, R> {
    fn partitions(&self) -> usize {
        self.batch.exchange.readers()
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.batch.exchange.clone()]
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (u64, (K, R::Output))>) -> Result<()> {
        let (once, buckets) = self.batch.begin(partition, task)?;
        let (env, label) = (&self.batch.env, &self.batch.label);
        let Held::Plain(operator) = &self.batch.opened.held else {
            return Err(Error::new(ErrorKind::Restart, format!("the state of `{label}` has times")));
        };
        let mut state = operator.partition(partition);
        let (mut ends, _) = Times::of(&self.ends, &self.inputs.salts, partition, env)?;
        let mut rows = self.noted.partition(partition);
        let (hash, key) = PartitionKeys::new(&self.inputs.salts, partition, env).key(&0_u8)?;
        let row = rows.slot(hash, &key);
        rows.load_misses()?;
        let mut noted = rows.get(row).cloned().unwrap_or_default();

        // Nothing is due at 0, so it can stand for a watermark that does not exist yet.
        let mut before_ms = noted.watermark_ms.unwrap_or(0);
        let (Advanced { held_back_by, report, .. }, unpaced_ms) = self.advance(&mut noted, partition, task)?;
        if controls::broken("break-late-by-new-watermark") {
            before_ms = noted.watermark_ms.unwrap_or(0);
        }
        let mut agenda = Agenda {
            watermark_ms: noted.watermark_ms.unwrap_or(0),
            waiting: &mut noted.waiting,
            due: BTreeMap::new(),
            later: Entries::default(),
        };
        let mut output = Output { chunk: Vec::new(), out, task, label };
        // Before any new entry, which can be in the same bucket but later than the watermark.
        self.take_due(&mut state, &mut ends, &mut agenda)?;
        let late = self.add(&mut state, buckets, before_ms, &mut agenda, &mut output)?;
        let is_by_pacing = |late: &&Late<_>| unpaced_ms.is_some_and(|ms| !self.rules.is_late(None, late.time_ms, ms));
        let late_by_pacing = late.iter().filter(is_by_pacing).count() as u64;
        self.warn(task, &late, late_by_pacing);
        let (watermark_ms, late_records) = (noted.watermark_ms, late.len() as u64);
        task.event_time(EventTime {
            operator: label.clone(),
            watermark_ms,
            held_back_by,
            late: late_records,
            late_by_pacing,
        });
        if let Some(records) = &self.late {
            records.set(partition, late);
        }
        if self.batch.env.executor.reports.trial() != Some(Trial::WithoutWatermark) {
            self.complete(&mut state, &mut agenda, &mut output)?;
        }
        ends.enter(0, agenda.later)?;
        output.pass_on()?;
        // Open windows have results even if no further record arrives. With one task, later operators see the sources themselves.
        let is_idle = report.is_idle && (noted.waiting.is_empty() || !self.has_tasks);
        self.own.report(partition, Report { watermark_ms, is_idle, ..report });
        if controls::broken("break-watermark-not-kept") {
            (noted.watermark_ms, noted.marks) = (None, Vec::new());
        }
        rows.put(row, Some(noted));
        task.stage(Staged { state, ends, noted: rows, once });
        Ok(())
    }

    fn retryable(&self) -> bool {
        self.batch.exchange.repeatable()
    }

    fn repeatable(&self) -> bool {
        false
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
