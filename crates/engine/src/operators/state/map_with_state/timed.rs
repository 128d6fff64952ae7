//! State with a timeout, stored with its last use and checked when its deadline passes.

use std::collections::HashSet;

use millpond_connector::error::{Error, Result};
use millpond_state::{Partition, Slot};

use super::rows::{Called, Rows, refused};
use super::{Change, State};
use crate::compute::rdd::{Key, Value};
use crate::operators::state::{Entries, Gathered, KeyedBatch, Resumed, RunHeader, Timed, Times, for_each_due};

/// Calls the function for an encoded key that has timed out.
pub(super) type TimeOut<'a, S> = &'a mut dyn FnMut(&[u8], &S) -> Result<()>;

/// The batch time and the timeout settings.
struct Clock {
    now_ms: u64,
    /// The deadlines before this time have passed.
    passed_ms: u64,
    timeout_ms: u64,
    bucket_ms: u64,
}

impl Clock {
    /// Returns the last time at which a key has not timed out.
    fn deadline_ms(&self, updated_ms: u64) -> u64 {
        updated_ms.saturating_add(self.timeout_ms)
    }

    fn bucket(&self, updated_ms: u64) -> u64 {
        self.deadline_ms(updated_ms) / self.bucket_ms
    }

    fn has_timed_out(&self, updated_ms: u64) -> bool {
        self.deadline_ms(updated_ms) < self.passed_ms
    }

    fn enter(&self, entries: &mut Entries, updated_ms: u64, key: &[u8]) {
        entries.add(self.bucket(updated_ms), self.deadline_ms(updated_ms), key);
    }
}

/// The states of a partition with their schedule, during a task.
pub(super) struct TimedRows<S: Value> {
    states: Partition<Timed<S>>,
    times: Times,
    header: RunHeader,
    /// The timeout has changed, so every key needs a new entry.
    enters_all: bool,
    clock: Clock,
    bucket_now: u64,
    /// The keys that need an entry.
    new: Vec<Slot>,
    has_removed: bool,
    entries: Entries,
}

impl<S: Value> TimedRows<S> {
    /// Locks the schedule, and stores the initial states in the operator's first batch.
    pub(super) fn begin<K: Key, V>(
        batch: &KeyedBatch<K, V, S>,
        (mut states, partition): (Partition<Timed<S>>, usize),
        (timeout_ms, slide_ms): (u64, u64),
        passed_ms: Option<u64>,
    ) -> Result<Self> {
        let now_ms = batch.env.batch.as_ms();
        let (times, began) = batch.opened.times(partition, &batch.env)?.expect("an operator with a timeout has times");
        let passed_ms = passed_ms.unwrap_or(now_ms);
        let (header, enters_all) = began.header(timeout_ms, slide_ms, passed_ms);
        let passed_ms = passed_ms.max(header.checked_ms).min(now_ms);
        let clock = Clock { now_ms, passed_ms, timeout_ms, bucket_ms: header.bucket_ms };
        let (bucket_now, mut new) = (clock.bucket(now_ms), Vec::new());
        if matches!(began, Resumed::Now) {
            let timed = |state| Timed { state, updated_ms: now_ms, bucket: bucket_now };
            new = batch.keyed.initial.put(&mut states, partition, &batch.env, timed)?;
        }
        let entries = Entries::default();
        Ok(TimedRows { states, times, header, enters_all, clock, bucket_now, new, has_removed: false, entries })
    }

    /// Removes the keys that have timed out, and adds the others to `gathered`.
    pub(super) fn end<K: Key>(
        mut self,
        time_out: TimeOut<'_, S>,
        gathered: &mut Option<Gathered<K, S>>,
    ) -> Result<(Partition<Timed<S>>, Times)> {
        if self.enters_all {
            self.enter_all(time_out, gathered.as_mut())?;
        } else {
            for (bucket, keys) in self.times.take_due(&self.header, self.clock.passed_ms)? {
                self.expire(bucket, &keys, time_out)?;
            }
            *gathered = gathered.take().map(|none| none.all(&mut self.states, |timed| &timed.state)).transpose()?;
        }
        let TimedRows { states, mut times, header, .. } = self;
        times.enter(header.generation, self.entries)?;
        if self.enters_all && header.generation > 0 {
            times.forget_others(header.generation)?;
        }
        times.note(RunHeader { checked_ms: self.clock.passed_ms, ..header });
        Ok((states, times))
    }

    /// Processes the keys of a due bucket: each has timed out, or was used since and gets a new entry.
    fn expire(&mut self, bucket: u64, due: &[u8], time_out: TimeOut<'_, S>) -> Result<()> {
        let TimedRows { states, clock, entries, .. } = self;
        for_each_due(states, due, |states, key, slot| {
            // The key was removed, or removed and created again: its current entry is in another bucket.
            let Some(timed) = states.get(slot).filter(|timed| timed.bucket == bucket) else { return Ok(()) };
            let updated_ms = timed.updated_ms;
            if clock.has_timed_out(updated_ms) {
                time_out(key, &timed.state)?;
                states.put(slot, None);
            } else {
                if let Some(timed) = states.get_mut(slot) {
                    timed.bucket = clock.bucket(updated_ms);
                }
                clock.enter(entries, updated_ms, key);
            }
            Ok(())
        })
    }

    /// Enters every key again and times out those whose new deadline has passed.
    fn enter_all<K: Key>(&mut self, time_out: TimeOut<'_, S>, mut gathered: Option<&mut Gathered<K, S>>) -> Result<()> {
        let TimedRows { states, clock, entries, .. } = self;
        states.visit_all(|visited| {
            let Some(timed) = visited.get() else { return Ok(()) };
            // Without a timeout, the last use was not recorded.
            let updated_ms = if timed.updated_ms == 0 { clock.now_ms } else { timed.updated_ms };
            if clock.has_timed_out(updated_ms) {
                time_out(visited.key(), &timed.state)?;
                visited.put(None);
                return Ok(());
            }
            clock.enter(entries, updated_ms, visited.key());
            if let Some(gathered) = &mut gathered {
                gathered.add(visited.key(), timed.state.clone())?;
            }
            if let Some(timed) = visited.get_mut() {
                (timed.updated_ms, timed.bucket) = (updated_ms, clock.bucket(updated_ms));
            }
            Ok::<_, Error>(())
        })
    }
}

impl<S: Value> Rows<S> for TimedRows<S> {
    type Row = Timed<S>;

    #[inline]
    fn rows(&mut self) -> &mut Partition<Timed<S>> {
        &mut self.states
    }

    #[inline]
    fn change(&mut self, slot: Slot, call: impl FnOnce(&mut State<'_, S>, &Partition<Timed<S>>)) -> Result<Called> {
        let (timed, now_ms) = (self.states.lend(slot), self.clock.now_ms);
        let entered = timed.as_ref().map(|timed| (timed.updated_ms, timed.bucket));
        let mut state = State::lent(timed.map(|timed| timed.state));
        call(&mut state, &self.states);
        let has_state = state.exists();
        match (state.change, entered) {
            (Change::Lent(lent), Some((updated_ms, bucket))) if updated_ms == now_ms => {
                self.states.give_back(slot, Some(Timed { state: lent, updated_ms, bucket }));
            }
            (Change::None, _) | (Change::Removed, None) => {}
            (Change::Lent(updated) | Change::Updated(updated), entered) => {
                if entered.is_none() {
                    self.new.push(slot);
                }
                let bucket = entered.map_or(self.bucket_now, |(_, bucket)| bucket);
                self.states.put(slot, Some(Timed { state: updated, updated_ms: now_ms, bucket }));
            }
            (Change::Removed, Some(_)) => {
                self.has_removed = true;
                self.states.put(slot, None);
            }
            (Change::Refused(call), _) => return Err(refused(call)),
        }
        Ok(Called { timers: state.timer_changes, had_state: entered.is_some(), has_state })
    }

    /// Gives the new keys their entries. A timer creates no key.
    fn after_records(&mut self) {
        let mut seen = HashSet::new();
        // A key that was removed and created again needs only one entry.
        let new = self.new.drain(..).filter(|slot| !self.has_removed || seen.insert(*slot));
        for slot in new.filter(|slot| !self.enters_all && self.states.get(*slot).is_some()) {
            self.clock.enter(&mut self.entries, self.clock.now_ms, self.states.key(slot));
        }
    }
}
