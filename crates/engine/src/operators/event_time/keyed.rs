//! What all keyed operators over event time have in common: the watermark, late records, and which keys are due.
//!
//! A batch first adds its records, which are late or not by the watermark before it. Then it completes the keys that are due at the
//! watermark after it.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use millpond_connector::codec;
use millpond_connector::error::Result;
use millpond_connector::source::chunk_len;
use millpond_state::{KeyBytes, Measure, Partition, Slot};
use serde::{Deserialize, Serialize};

use super::agenda::Agenda;
use super::floors::Span;
use super::late::Late;
use super::logic::{Call, CallOf, Made, Rules};
use super::mark::Mark;
use super::pass::{EventBatch, Pass};
use crate::compute::exec::blame::for_key;
use crate::compute::exec::{Effect, Task, Trial};
use crate::compute::rdd::{Bucket, Compute, Feed, Key, Keyed, Out, Value};
use crate::operators::state::{
    ComputeOnce, Entered, Item, KeyedBatch, Overflow, PageTable, for_each_due, for_each_looked_up,
};

/// A larger result is left out of its dead letter, which has to fit into a record of Kafka.
const SHOWN_BYTES: usize = 256 << 10;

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
    pub(super) event: EventBatch,
    pub(super) late: Option<KeepLate<(K, V)>>,
    pub(super) rules: Arc<R>,
    pub(super) pages: Arc<Paged<R::First, R::Second>>,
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
    /// Adds the records to the states of their keys. Returns the late ones.
    fn add(
        &self,
        state: &mut Partition<OfKey<R::State>>,
        buckets: Vec<Bucket<Keyed<K, (u64, V)>>>,
        (passed_ms, span): (u64, &Span),
        call: &mut CallOf<R, V>,
        agenda: &mut Agenda,
        output: &mut Output<'_, '_, K, R::Output>,
    ) -> Result<Vec<Late<(K, V)>>> {
        let (mut late, watch) = (Vec::new(), output.task.watch());
        for_each_looked_up(state, buckets, |state, Keyed { key, value: (time_ms, value), .. }, slot| {
            (call.before_ms, call.after_ms) = span.of_key(state.key(slot));
            let watermark_ms = call.before_ms;
            if R::can_be_late(&value)
                && self.rules.is_late(state.get(slot).map(|of_key| &of_key.state), time_ms, watermark_ms)
            {
                if !(R::CHECKS_LATE && self.repeats(state, slot, time_ms, call, agenda)) {
                    late.push(Late { record: (key, value), time_ms, watermark_ms });
                }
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

    /// Returns whether a late record repeats another one. One that `split_late` takes is remembered like any other.
    fn repeats(
        &self,
        state: &mut Partition<OfKey<R::State>>,
        slot: Slot,
        time_ms: u64,
        call: &mut CallOf<R, V>,
        agenda: &mut Agenda,
    ) -> bool {
        let is_kept = self.late.is_some();
        if self.event.inputs.legacy.operators.late_duplicates_pass || (!is_kept && state.get(slot).is_none()) {
            return false;
        }
        call.select(state.key(slot));
        let of_key = state.get_mut(slot).get_or_insert_with(OfKey::default);
        let repeats = self.rules.repeats(&mut of_key.state, time_ms, is_kept, call);
        if let Some(due_ms) = self.rules.due_ms(&of_key.state).filter(|due_ms| of_key.entered.add(*due_ms)) {
            agenda.enter(due_ms, state.key(slot));
        }
        note_size(state, slot, call.paged());
        repeats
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
    fn take_due(&self, state: &mut Partition<OfKey<R::State>>, pass: &mut Pass) -> Result<()> {
        for bucket in pass.agenda.take_buckets() {
            let encoded = pass.take_keys(bucket, &self.event.inputs.legacy)?;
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
                if let Some(due_ms) = due_ms {
                    pass.agenda.enter(due_ms, key);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Completes the keys that are due, in the order of their times.
    fn complete(
        &self,
        state: &mut Partition<OfKey<R::State>>,
        span: &Span,
        call: &mut CallOf<R, V>,
        agenda: &mut Agenda,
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
}

impl<K: Key, V: Send + 'static, R: Rules<V>> Compute<(u64, (K, R::Output))> for EventRdd<K, V, R> {
    fn feed(&self) -> Feed<'_> {
        Feed::State(&self.batch.exchange)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (u64, (K, R::Output))>) -> Result<()> {
        let (once, buckets) = self.batch.begin(partition, task)?;
        let (env, label) = (&self.batch.env, &self.batch.label);
        let mut state = self.batch.keyed.plain()?.partition(partition);
        let mut pass = self.event.begin(partition, task)?;
        let mut output = Output { chunk: Vec::new(), out, task, label };
        let mut call = Call {
            before_ms: pass.before_ms,
            after_ms: pass.agenda.watermark_ms,
            ended_ms: pass.ended_ms(),
            first: lock(&self.pages.0, partition, task),
            second: lock(&self.pages.1, partition, task),
            locked: self.rules.lock(partition, task)?,
            out: Vec::new(),
            due: self.batch.due.begin(env, partition)?,
        };
        // Before any new entry, which can be in the same bucket but later than the watermark.
        self.take_due(&mut state, &mut pass)?;
        let (passed_ms, span) = self.event.span(&pass)?;
        let late = self.add(&mut state, buckets, (passed_ms, &span), &mut call, &mut pass.agenda, &mut output)?;
        let (mut behind_ms, mut by_pacing) = (0, 0);
        for late in &late {
            behind_ms = late.watermark_ms.saturating_sub(late.time_ms).max(behind_ms);
            by_pacing += u64::from(matches!(pass.unpaced_ms, Some(ms) if !self.rules.is_late(None, late.time_ms, ms)));
        }
        self.event.report_late(&pass, task, late.len() as u64, by_pacing, behind_ms);
        if let Some(keep) = &self.late {
            keep(partition, late);
        }
        if self.batch.env.executor.reports.trial() != Some(Trial::WithoutWatermark) {
            self.complete(&mut state, &span, &mut call, &mut pass.agenda, &mut output)?;
        }
        pass.enter_later()?;
        output.pass_on()?;
        self.event.finish(&mut pass);
        call.stage(task);
        task.stage(Staged { state, pass, once });
        Ok(())
    }
}

fn lock<T: Item>(table: &OnceLock<Arc<PageTable<T>>>, partition: usize, task: &Task) -> Overflow<T> {
    table.get()?.lock(partition, task.batch).ok()
}

#[inline]
fn note_size<S: Value>(state: &mut Partition<S>, slot: Slot, entries: Option<u64>) {
    if let Some(entries) = entries {
        let key = KeyBytes::new(state.key(slot));
        state.note(Measure::Entries, &key, entries);
    }
}

/// Staged changes of a partition, which are kept if the task succeeds.
struct Staged<S: Value> {
    state: Partition<S>,
    pass: Pass,
    once: ComputeOnce,
}

impl<S: Value> Effect for Staged<S> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        self.once.kept();
        self.pass.commit()?;
        Ok(self.state.commit_task()?)
    }

    fn undo(mut self: Box<Self>) {
        // Dropping the others rolls them back.
        self.state.rollback_task();
    }
}
