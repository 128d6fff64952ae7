//! The timers of a partition during a batch: which are due, in which order, and their entries in the schedule.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_state::{Partition, Slot, hash};
use smallvec::SmallVec;

use super::TimerChange;
use super::rows::Called;
use crate::compute::exec::{Effect, Task};
use crate::operators::state::batch::AnyBatch;
use crate::operators::state::keyed::AnyKeyed;
use crate::operators::state::{
    DUE_KEYS, Entered, Entries, Overflow, Resumed, RunHeader, Timeline, TimerRow, Times, for_each_due, look_up_encoded,
};

/// In the header of a schedule of timers. Its buckets can be in the distant future.
pub(crate) const FOREVER_MS: u64 = u64::MAX >> 1;

/// Maximum time between two looks at a timer that waits for the clock, which may be set right meanwhile.
const HELD_MS: u64 = 60_000;

type Encoded = SmallVec<u8, 16>;

/// Which timers of an operator a task fires.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    pub(super) partition: usize,
    /// The width of the buckets of a new schedule.
    pub(super) slide_ms: u64,
    /// The operator's own clock, if it has one.
    pub(super) own_ms: Option<u64>,
    /// The time up to which the batch has all input, if the plan says.
    pub(super) passed_ms: Option<u64>,
}

/// What a call has done with the timers of an encoded key.
pub(super) struct Changed {
    key: Encoded,
    changes: Vec<TimerChange>,
    is_removed: bool,
}

impl Changed {
    pub(super) fn of(key: &[u8], called: Called, label: &str) -> Result<Self> {
        if !called.has_state {
            check_timers(&called.timers, label)?;
        }
        Ok(Changed { key: key.into(), changes: called.timers, is_removed: !called.has_state })
    }
}

/// Refuses to set a timer for a key that has no state after the call.
pub(crate) fn check_timers(changes: &[TimerChange], label: &str) -> Result<()> {
    if changes.iter().any(|change| matches!(change, TimerChange::Set(_))) {
        let what =
            format!("`{label}` sets a timer for a key without state. Timers belong to the state: call update too");
        return Err(Error::new(ErrorKind::Program, what));
    }
    Ok(())
}

/// A timer whose call comes next.
pub(super) struct Timer {
    pub(super) key: Encoded,
    pub(super) at_ms: u64,
    row: Slot,
}

pub(super) struct Timers {
    times: Times,
    header: RunHeader,
    /// The operator has computed no batch before.
    pub(super) is_first_batch: bool,
    /// How often the due timers were asked for. The first time, each is the first of its key, and the later ones follow it.
    rounds: u32,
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
    /// While batch time is ahead, the times that earlier batches have passed and the clock has not. Their timers wait for the clock.
    held: Range<u64>,
}

impl Timers {
    /// Locks the timers of a partition, after its states.
    pub(super) fn begin(batch: &AnyBatch, keyed: &AnyKeyed, timing: Timing) -> Result<Self> {
        let (Timing { partition, slide_ms, own_ms, passed_ms }, batch_ms) = (timing, batch.env.batch.as_ms());
        let (times, began, rows) = batch.opened.timers(partition, &batch.env)?;
        let now_ms = match (own_ms.or(passed_ms), &began) {
            (None, _) => batch_ms,
            (Some(_), Resumed::Now) => passed_ms.unwrap_or(batch_ms),
            (Some(timers_ms), Resumed::Before(begun)) => timers_ms.max(begun.checked_ms),
            (Some(timers_ms), Resumed::Unnoted) => timers_ms,
        };
        let (header, is_new) = began.header(FOREVER_MS, slide_ms, now_ms);
        let lead_ms = batch.due.outside.occasion().lead_ms.filter(|_| own_ms.is_none());
        Ok(Timers {
            times,
            header,
            is_first_batch: matches!(began, Resumed::Now),
            rounds: 0,
            rows,
            pages: keyed.timer_pages.lock(partition, batch.env.batch).ok(),
            due: BTreeMap::new(),
            touched: BTreeSet::new(),
            // Timers can outlast their schedule, when a program adds or removes its timeout.
            is_new: is_new || matches!(began, Resumed::Now),
            now_ms,
            held: lead_ms
                .map_or(0..0, |lead_ms| batch_ms.saturating_sub(lead_ms) + 1..batch_ms.saturating_sub(slide_ms)),
        })
    }

    /// Finds the timers that were due before the batch.
    pub(super) fn take_due(&mut self) -> Result<()> {
        self.rounds += 1;
        if self.rounds > 1 {
            return Ok(());
        }
        if self.is_new {
            self.times.forget_others(self.header.generation)?;
            return self.take_all();
        }
        self.times.take_due(&self.header, self.now_ms)?.iter().try_for_each(|(bucket, keys)| self.take(*bucket, keys))
    }

    /// Returns the keys of the next timers, so that their states can be read together.
    pub(super) fn next_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.due.keys().take(DUE_KEYS).map(|(_, key)| key.as_slice())
    }

    /// Reads the rows of those keys, in place of all earlier ones.
    pub(super) fn load_next(&mut self) -> Result<()> {
        self.rows.release_loaded()?;
        look_up_encoded(&mut self.rows, self.due.keys().take(DUE_KEYS).map(|(_, key)| key.as_slice())).map(drop)
    }

    /// Removes the next timer that is due.
    pub(super) fn pop(&mut self) -> Result<Option<Timer>> {
        while let Some(((at_ms, key), until_ms)) = self.due.pop_first() {
            let row = self.rows.slot(hash::key_hash(&key), &key);
            self.rows.load_misses()?;
            if self.held.contains(&at_ms) {
                self.of(row).1.take_until(until_ms);
                self.touched.insert(key.clone());
                self.follow(row, self.held.end - 1, key);
            } else if self.rows.get(row).is_some() && self.of(row).0.cancel(at_ms) {
                // Otherwise it was cancelled, or the state was removed.
                self.of(row).1.take_until(until_ms);
                return Ok(Some(Timer { key, at_ms, row }));
            }
        }
        Ok(None)
    }

    /// Applies what the call for a timer has changed.
    pub(super) fn fired(&mut self, Timer { key, at_ms, row }: Timer, called: Called, label: &str) -> Result<()> {
        let Changed { changes, is_removed, .. } = Changed::of(&[], called, label)?;
        self.apply(row, &changes, Some(at_ms), is_removed);
        if self.rounds == 1 {
            self.follow(row, at_ms, key);
        }
        Ok(())
    }

    /// Applies what other calls have changed.
    pub(super) fn apply_all(&mut self, changed: Vec<Changed>) -> Result<()> {
        let rows = look_up_encoded(&mut self.rows, changed.iter().map(|changed| changed.key.as_slice()))?;
        for (Changed { changes, is_removed, .. }, row) in changed.iter().zip(rows) {
            if !changes.is_empty() || self.rows.get(row).is_some() {
                self.apply(row, changes, None, *is_removed);
            }
        }
        Ok(())
    }

    /// Takes the keys of a due bucket. Keys whose entry is in another bucket are skipped.
    fn take(&mut self, bucket: u64, encoded: &[u8]) -> Result<()> {
        let until_ms = (bucket + 1).saturating_mul(self.header.bucket_ms) - 1;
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

    /// Gives every changed key an entry for its next timer, removes keys without timers and entry, and stages the rows.
    pub(super) fn stage(mut self, task: &Task) -> Result<()> {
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
                entries.add(deadline_ms / self.header.bucket_ms, deadline_ms, &key);
            }
            self.rows.put(slot, (!row.entered.is_empty()).then_some(row));
        }
        self.times.enter(self.header.generation, entries)?;
        self.times.note(RunHeader { checked_ms: self.now_ms, ..self.header });
        self.pages.into_iter().for_each(|pages| task.stage(pages));
        task.stage(Staged(self.times, self.rows));
        Ok(())
    }
}

struct Staged(Times, Partition<TimerRow>);

impl Effect for Staged {
    fn keep(mut self: Box<Self>) -> Result<()> {
        self.0.into_rows().commit_task()?;
        Ok(self.1.commit_task()?)
    }

    /// Dropping the rows rolls them back.
    fn undo(self: Box<Self>) {}
}

impl TimerChange {
    pub(crate) fn at_ms(self) -> u64 {
        match self {
            TimerChange::Set(at_ms) | TimerChange::Cancelled(at_ms) => at_ms,
        }
    }
}
