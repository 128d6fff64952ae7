//! State with timers. Each batch calls the function for its records, which may have arrived before a timer was due, and then for
//! the timers that are due, in order.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;

use crate::compute::exec::blame::for_key;
use crate::operators::calls::json;
use millpond_connector::codec;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_state::{Operator, Partition, Slot, hash};
use smallvec::SmallVec;

use super::{Change, KIND, MapWithStateRdd, Output, State, TimerChange, check_timers, store};
use crate::compute::rdd::{Bucket, Key, Keyed, Value};
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;
use crate::operators::state::{
    DUE_KEYS, Entered, Entries, KeyedState, Overflow, Resumed, RunHeader, Timeline, TimerRow, Times, for_each_due,
    look_up_encoded,
};
use millpond_connector::time::BatchTime;

/// In the header of an operator with timers. Its buckets can be in the distant future.
pub(crate) const FOREVER_MS: u64 = u64::MAX >> 1;

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Like `map_with_state(..).timers()`, but timers follow `clock`, which may be behind the batch time, and batches can be left
    /// out. Timers must be after the time of the batch that sets them, and should be multiples of `step_ms`.
    pub(crate) fn map_with_clock<S: Value, U: Send + 'static>(
        self,
        (name, parameter): (&str, &str),
        step_ms: u64,
        clock: impl Fn(&Arc<BatchRun>) -> Result<u64> + Send + Sync + 'static,
        f: impl Fn(BatchTime, &K, Option<V>, &mut State<'_, S>) -> Option<U> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let f = Arc::new(f);
        let stream = self.keyed_operator(name, KIND, KeyedState::add_timed, move |batch, run| {
            Ok(MapWithStateRdd {
                interpreter: None,
                batch,
                slide_ms: step_ms,
                timers_ms: Some(clock(run)?),
                f: f.clone(),
                output: PhantomData,
            })
        });
        stream.graph.add_parameter(name, KIND, parameter);
        stream.with_timers()
    }
}

/// Maximum time between two looks at a timer that waits for the clock, which may be set right meanwhile.
const HELD_MS: u64 = 60_000;

type Encoded = SmallVec<u8, 16>;

/// The timers of a partition during a batch.
struct Timers {
    rows: Partition<TimerRow>,
    pages: Overflow<u64>,
    /// Timers to fire, by time and key. Each has the end of the last bucket from which its key was taken, or 0. A row changes only when
    /// its timer fires, so it need not stay in memory until then.
    due: BTreeMap<(u64, Encoded), u64>,
    /// Keys whose timers have changed.
    touched: BTreeSet<Encoded>,
    /// All earlier entries are lost.
    is_new: bool,
    now_ms: u64,
    bucket_ms: u64,
    /// While batch time is ahead, the times that earlier batches have passed and the clock has not. Their timers wait for the clock.
    held: Range<u64>,
}

impl Timers {
    /// Takes the keys of a due bucket. Keys whose entry is in another bucket are skipped.
    fn take(&mut self, bucket: u64, encoded: &[u8]) -> Result<()> {
        let until_ms = (bucket + 1).saturating_mul(self.bucket_ms) - 1;
        for_each_due(&mut self.rows, encoded, |rows, key, slot| {
            let Some(row) = rows.get(slot).filter(|row| row.entered.has_until(until_ms)) else { return Ok(()) };
            if let Some(at_ms) = row.at_ms.first().filter(|at_ms| **at_ms <= self.now_ms) {
                self.due.insert((*at_ms, key.into()), until_ms);
            } else if let Some(row) = rows.get_mut(slot) {
                row.entered.take_until(until_ms);
                self.touched.insert(key.into());
            }
            Ok(())
        })
    }

    /// Takes all keys, because their entries are lost or belong to an earlier program.
    fn take_all(&mut self) -> Result<()> {
        let Timers { rows, due, touched, now_ms, .. } = self;
        rows.visit_all(|visited| {
            let first_ms = visited.get().and_then(|row| row.at_ms.first()).filter(|at_ms| **at_ms <= *now_ms);
            due.extend(first_ms.map(|at_ms| ((*at_ms, visited.key().into()), 0)));
            touched.insert(visited.key().into());
            Ok::<_, Error>(())
        })
    }

    /// Returns the timers and the entries of a key, for a change.
    fn of(&mut self, slot: Slot) -> (Timeline<'_, u64>, &mut Entered) {
        self.pages.iter_mut().for_each(|pages| pages.select(self.rows.key(slot)));
        let row = self.rows.get_mut(slot).get_or_insert_default();
        (Timeline::new(&mut row.at_ms, &mut self.pages), &mut row.entered)
    }

    /// Applies the changes of a call. `fired_ms` is the time of the timer that the call was for. `is_removed` is set if the key
    /// has no state now.
    fn apply(&mut self, slot: Slot, changes: &[TimerChange], fired_ms: Option<u64>, is_removed: bool) {
        let key = Encoded::from(self.rows.key(slot));
        for change in changes {
            let (mut timers, _) = self.of(slot);
            match (*change, timers.search(change.at_ms())) {
                (TimerChange::Set(at_ms), Err(place)) => {
                    timers.insert(place, at_ms);
                    // A timer that sets itself again would otherwise run for ever.
                    let is_due = at_ms <= self.now_ms && !self.held.contains(&at_ms);
                    if is_due && fired_ms.is_none_or(|fired_ms| at_ms > fired_ms) {
                        self.due.entry((at_ms, key.clone())).or_default();
                    }
                }
                (TimerChange::Cancelled(_), Ok(place)) => drop(timers.remove(place)),
                _ => {}
            }
        }
        let (mut timers, entered) = self.of(slot);
        timers.drain(|_| is_removed, drop);
        if timers.get(0).is_none() && entered.is_empty() {
            self.rows.put(slot, None);
        } else {
            self.touched.insert(key);
        }
    }

    /// Makes the next timer of a key due, if its time has come.
    fn follow(&mut self, slot: Slot, fired_ms: u64, key: Encoded) {
        if self.rows.get(slot).is_some()
            && let Some(&at_ms) = self.of(slot).0.next(fired_ms + 1)
            && at_ms <= self.now_ms
        {
            self.due.entry((at_ms, key)).or_default();
        }
    }

    /// Returns when to look at a key again, if its first timer waits for the clock.
    fn held_until_ms(&mut self, slot: Slot) -> Option<u64> {
        let first_ms = *self.rows.get(slot)?.at_ms.first().filter(|at_ms| self.held.contains(at_ms))?;
        // Batch time runs slower than the clock.
        let (look_ms, end_ms) = (self.now_ms + HELD_MS.min((first_ms - self.held.start) / 2), self.held.end);
        Some(self.of(slot).0.next(end_ms).map_or(look_ms, |later_ms| look_ms.min(*later_ms)))
    }

    /// Gives every changed key an entry for its next timer, and removes keys without timers and entry.
    fn enter(mut self) -> Result<(Partition<TimerRow>, Entries)> {
        let touched = std::mem::take(&mut self.touched);
        let slots = look_up_encoded(&mut self.rows, touched.iter().map(Encoded::as_slice))?;
        let mut entries = Entries::default();
        for (key, slot) in touched.into_iter().zip(slots) {
            let held_until_ms = self.held_until_ms(slot);
            let Some(mut row) = self.rows.take(slot) else { continue };
            if self.is_new {
                row.entered = Entered::default();
            }
            // A deadline is the last moment at which nothing is due. What has been left is for the next batch.
            let deadline_ms =
                held_until_ms.or(row.at_ms.first().copied()).map(|next_ms| next_ms.saturating_sub(1).max(self.now_ms));
            if let Some(deadline_ms) = deadline_ms.filter(|deadline_ms| row.entered.add(*deadline_ms)) {
                entries.add(deadline_ms / self.bucket_ms, deadline_ms, &key);
            }
            self.rows.put(slot, (!row.entered.is_empty()).then_some(row));
        }
        Ok((self.rows, entries))
    }
}

impl TimerChange {
    pub(crate) fn at_ms(self) -> u64 {
        match self {
            TimerChange::Set(at_ms) | TimerChange::Cancelled(at_ms) => at_ms,
        }
    }
}

impl<K, V, S, U, F> MapWithStateRdd<K, V, S, U, F>
where
    K: Key,
    V: Send + 'static,
    S: Value,
    U: Send + 'static,
    F: Fn(BatchTime, &K, Option<V>, &mut State<'_, S>) -> Option<U> + Send + Sync,
{
    pub(super) fn map_with_timers(
        &self,
        mut state: Partition<S>,
        timers: &Operator<TimerRow>,
        partition: usize,
        buckets: Vec<Bucket<Keyed<K, V>>>,
        output: &mut Output<'_, '_, U>,
    ) -> Result<(Partition<S>, Times, Partition<TimerRow>)> {
        let (mut times, began) = self.batch.opened.times(partition, &self.batch.env)?.ok_or_else(|| {
            Error::new(ErrorKind::Restart, format!("the timers of `{}` are not open", self.batch.label))
        })?;
        let (batch_ms, passed_ms) = (self.batch.env.batch.as_ms(), self.passed_ms());
        let now_ms = match (self.timers_ms.or(passed_ms), &began) {
            (None, _) => batch_ms,
            (Some(_), Resumed::Now) => passed_ms.unwrap_or(batch_ms),
            (Some(timers_ms), Resumed::Before(begun)) => timers_ms.max(begun.checked_ms),
            (Some(timers_ms), Resumed::Unnoted) => timers_ms,
        };
        let rows = timers.partition(partition);
        let (begun, is_new) = began.header(FOREVER_MS, self.slide_ms, now_ms);
        if matches!(began, Resumed::Now) {
            self.batch.keyed.initial.put(&mut state, partition, &self.batch.env, |state| state)?;
        }
        let bucket_ms = begun.bucket_ms;
        let (due, touched) = (BTreeMap::new(), BTreeSet::new());
        let pages = self.batch.keyed.timer_pages.lock(partition, self.batch.env.batch).ok();
        let lead_ms = self.batch.due.outside.occasion().lead_ms.filter(|_| self.timers_ms.is_none());
        let held = lead_ms
            .map_or(0..0, |lead_ms| batch_ms.saturating_sub(lead_ms) + 1..batch_ms.saturating_sub(self.slide_ms));
        let mut timers = Timers { rows, pages, due, touched, is_new, now_ms, bucket_ms, held };
        // Without a clock in the plan, the timers come first, so that ids expire before their records are looked up.
        let (early, late) = if passed_ms.is_some() { (Some(buckets), None) } else { (None, Some(buckets)) };
        early.map_or(Ok(()), |buckets| self.call_with_timers(&mut state, &mut timers, buckets, output))?;
        if is_new {
            times.forget_others(begun.generation)?;
            timers.take_all()?;
        } else {
            times.take_due(&begun, now_ms)?.iter().try_for_each(|(bucket, keys)| timers.take(*bucket, keys))?;
        }
        self.fire(&mut state, &mut timers, true, output)?;
        if let Some(buckets) = late {
            self.call_with_timers(&mut state, &mut timers, buckets, output)?;
            self.fire(&mut state, &mut timers, false, output)?;
        }
        if let Some(snapshots) = &self.batch.snapshots {
            let gathered = self.batch.gathered();
            snapshots.set(partition, gathered.all(&mut state, |state| state)?);
        }
        timers.pages.take().into_iter().for_each(|pages| output.task.stage(pages));
        let (rows, entries) = timers.enter()?;
        times.enter(begun.generation, entries)?;
        times.note(RunHeader { checked_ms: now_ms, ..begun });
        Ok((state, times, rows))
    }

    /// Calls the function for the due timers, those that it sets meanwhile included. With `follows`, each is the first of its key,
    /// and the later ones follow.
    fn fire(
        &self,
        state: &mut Partition<S>,
        timers: &mut Timers,
        follows: bool,
        output: &mut Output<'_, '_, U>,
    ) -> Result<()> {
        for fired in 0.. {
            if fired % DUE_KEYS == 0 {
                state.release_loaded()?;
                timers.rows.release_loaded()?;
                let next = timers.due.keys().take(DUE_KEYS).map(|(_, key)| key.as_slice());
                state.recall(|state| look_up_encoded(state, next.clone()))?;
                look_up_encoded(&mut timers.rows, next)?;
            }
            let Some(((at_ms, encoded), until_ms)) = timers.due.pop_first() else { break };
            let row = timers.rows.slot(hash::key_hash(&encoded), &encoded);
            timers.rows.load_misses()?;
            if timers.held.contains(&at_ms) {
                timers.of(row).1.take_until(until_ms);
                timers.touched.insert(encoded.clone());
                timers.follow(row, timers.held.end - 1, encoded);
                continue;
            }
            // It was cancelled, or the state was removed.
            if timers.rows.get(row).is_none() || !timers.of(row).0.cancel(at_ms) {
                continue;
            }
            timers.of(row).1.take_until(until_ms);
            let slot = state.recall(|state| state.slot(hash::key_hash(&encoded), &encoded));
            state.load_misses()?;
            let key: K = codec::decode(&encoded)?;
            let mut of_key = State::lent(state.lend(slot));
            of_key.timer_ms = Some(at_ms);
            let is_admitted = output.due.admits("a timer", &encoded, at_ms, &|| json(&of_key.get()));
            let made = is_admitted
                .then(|| for_key(&key, || (self.f)(self.batch.env.batch, &key, None, &mut of_key)))
                .flatten();
            let State { change, timer_changes, .. } = of_key;
            let is_removed = self.change(state, slot, change, &timer_changes)?;
            timers.apply(row, &timer_changes, Some(at_ms), is_removed);
            if follows {
                timers.follow(row, at_ms, encoded);
            }
            output.add(made)?;
        }
        Ok(())
    }

    /// Calls the function for all records.
    fn call_with_timers(
        &self,
        state: &mut Partition<S>,
        timers: &mut Timers,
        buckets: Vec<Bucket<Keyed<K, V>>>,
        output: &mut Output<'_, '_, U>,
    ) -> Result<()> {
        // Few calls change timers. Their rows are read together.
        let mut changed = Vec::new();
        self.call_each(state, buckets, output, |state, slot, key, value| {
            let had_state = state.get(slot).is_some();
            let mut of_key = State::lent(state.lend(slot));
            let made = for_key(key, || (self.f)(self.batch.env.batch, key, Some(value), &mut of_key));
            let State { change, timer_changes, .. } = of_key;
            let is_removed = self.change(state, slot, change, &timer_changes)?;
            if !timer_changes.is_empty() || (is_removed && had_state) {
                changed.push((Encoded::from(state.key(slot)), timer_changes, is_removed));
            }
            Ok(made)
        })?;
        let rows = look_up_encoded(&mut timers.rows, changed.iter().map(|(key, ..)| key.as_slice()))?;
        for ((_, changes, is_removed), row) in changed.iter().zip(rows) {
            if !changes.is_empty() || timers.rows.get(row).is_some() {
                timers.apply(row, changes, None, *is_removed);
            }
        }
        Ok(())
    }

    /// Stores what a call has changed. Returns whether the key has no state now.
    fn change(&self, state: &mut Partition<S>, slot: Slot, change: Change<S>, timers: &[TimerChange]) -> Result<bool> {
        store(state, slot, change)?;
        let is_removed = state.get(slot).is_none();
        if is_removed {
            check_timers(timers, &self.batch.label)?;
        }
        Ok(is_removed)
    }
}
