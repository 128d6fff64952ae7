//! State with a timeout, stored with its last use and checked when its deadline passes.

use std::collections::HashSet;

use crate::compute::exec::blame::for_key;
use crate::operators::calls::json;
use millpond_connector::codec;
use millpond_state::{Partition, Slot};

use super::{Change, MapWithStateRdd, Output, State, refused, without_timers};
use crate::compute::rdd::{Bucket, Key, Keyed, Value};
use crate::operators::state::{Entries, Gathered, Resumed, RunHeader, Timed, Times, for_each_due};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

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

impl<K, V, S, U, F> MapWithStateRdd<K, V, S, U, F>
where
    K: Key,
    V: Send + 'static,
    S: Value,
    U: Send + 'static,
    F: Fn(BatchTime, &K, Option<V>, &mut State<'_, S>) -> Option<U> + Send + Sync,
{
    pub(super) fn map_timed(
        &self,
        mut state: Partition<Timed<S>>,
        timeout_ms: u64,
        partition: usize,
        buckets: Vec<Bucket<Keyed<K, V>>>,
        output: &mut Output<'_, '_, U>,
    ) -> Result<(Partition<Timed<S>>, Option<Times>)> {
        let now_ms = self.batch.env.batch.as_ms();
        let (mut times, began) = self.batch.opened.times(partition, &self.batch.env)?.ok_or_else(|| {
            Error::new(ErrorKind::Restart, format!("the times of `{}` are not open", self.batch.label))
        })?;
        // If the timeout has changed, every key needs a new entry.
        let passed_ms = self.passed_ms().unwrap_or(now_ms);
        let (begun, visit_all) = began.header(timeout_ms, self.slide_ms, passed_ms);
        let passed_ms = passed_ms.max(begun.checked_ms).min(now_ms);
        let clock = Clock { now_ms, passed_ms, timeout_ms, bucket_ms: begun.bucket_ms };
        let mut new = Vec::new();
        if matches!(began, Resumed::Now) {
            let bucket = clock.bucket(now_ms);
            new = self.batch.keyed.initial.put(&mut state, partition, &self.batch.env, |state| Timed {
                state,
                updated_ms: now_ms,
                bucket,
            })?;
        }
        self.call(&mut state, &clock, buckets, &mut new, output)?;
        let mut entries = Entries::default();
        let mut gathered = self.batch.snapshots.as_ref().map(|_| self.batch.gathered());
        if visit_all {
            self.enter_all(&mut state, &clock, &mut entries, gathered.as_mut(), output)?;
        } else {
            for slot in new {
                if state.get(slot).is_some() {
                    clock.enter(&mut entries, now_ms, state.key(slot));
                }
            }
            for (bucket, keys) in times.take_due(&begun, passed_ms)? {
                self.expire(&mut state, &clock, bucket, &keys, &mut entries, output)?;
            }
            if let Some(none) = gathered.take() {
                gathered = Some(none.all(&mut state, |timed| &timed.state)?);
            }
        }
        if let (Some(snapshots), Some(gathered)) = (&self.batch.snapshots, gathered) {
            snapshots.set(partition, gathered);
        }
        times.enter(begun.generation, entries)?;
        if visit_all && begun.generation > 0 {
            times.forget_others(begun.generation)?;
        }
        times.note(RunHeader { checked_ms: passed_ms, ..begun });
        Ok((state, Some(times)))
    }

    /// Calls the function for all records. Collects keys that need an entry in `new`.
    fn call(
        &self,
        state: &mut Partition<Timed<S>>,
        clock: &Clock,
        buckets: Vec<Bucket<Keyed<K, V>>>,
        new: &mut Vec<Slot>,
        output: &mut Output<'_, '_, U>,
    ) -> Result<()> {
        let now_ms = clock.now_ms;
        let bucket_now = clock.bucket(now_ms);
        let mut removed = false;
        self.call_each(state, buckets, output, |state, slot, key, value| {
            let timed = state.lend(slot);
            let entered = timed.as_ref().map(|timed| (timed.updated_ms, timed.bucket));
            let mut of_key = State::lent(timed.map(|timed| timed.state));
            let made = for_key(key, || (self.f)(self.batch.env.batch, key, Some(value), &mut of_key));
            if !of_key.timer_changes.is_empty() {
                return Err(without_timers(&self.batch.label));
            }
            match (of_key.change, entered) {
                (Change::Lent(lent), Some((updated_ms, bucket))) if updated_ms == now_ms => {
                    state.give_back(slot, Some(Timed { state: lent, updated_ms, bucket }));
                }
                (Change::None, _) | (Change::Removed, None) => {}
                (Change::Lent(updated) | Change::Updated(updated), entered) => {
                    if entered.is_none() {
                        new.push(slot);
                    }
                    let bucket = entered.map_or(bucket_now, |(_, bucket)| bucket);
                    state.put(slot, Some(Timed { state: updated, updated_ms: now_ms, bucket }));
                }
                (Change::Removed, Some(_)) => {
                    removed = true;
                    state.put(slot, None);
                }
                (Change::Refused(call), _) => return Err(refused(call)),
            }
            Ok(made)
        })?;
        if removed {
            // A key that was removed and created again needs only one entry.
            let mut seen = HashSet::new();
            new.retain(|slot| seen.insert(*slot));
        }
        Ok(())
    }

    /// Processes the keys of a due bucket: each has timed out, or was used since and gets a new entry.
    fn expire(
        &self,
        state: &mut Partition<Timed<S>>,
        clock: &Clock,
        bucket: u64,
        due: &[u8],
        entries: &mut Entries,
        output: &mut Output<'_, '_, U>,
    ) -> Result<()> {
        for_each_due(state, due, |state, key, slot| {
            // The key was removed, or removed and created again: its current entry is in another bucket.
            let Some(timed) = state.get(slot).filter(|timed| timed.bucket == bucket) else { return Ok(()) };
            let updated_ms = timed.updated_ms;
            if clock.has_timed_out(updated_ms) {
                self.time_out(key, &timed.state, output)?;
                state.put(slot, None);
            } else {
                if let Some(timed) = state.get_mut(slot) {
                    timed.bucket = clock.bucket(updated_ms);
                }
                clock.enter(entries, updated_ms, key);
            }
            Ok(())
        })
    }

    /// Enters every key again and times out those whose new deadline has passed.
    fn enter_all(
        &self,
        state: &mut Partition<Timed<S>>,
        clock: &Clock,
        entries: &mut Entries,
        mut gathered: Option<&mut Gathered<K, S>>,
        output: &mut Output<'_, '_, U>,
    ) -> Result<()> {
        state.visit_all(|visited| {
            let Some(timed) = visited.get() else { return Ok(()) };
            // Without a timeout, the last use was not recorded.
            let updated_ms = if timed.updated_ms == 0 { clock.now_ms } else { timed.updated_ms };
            if clock.has_timed_out(updated_ms) {
                self.time_out(visited.key(), &timed.state, output)?;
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

    /// Calls the function once for a key that has timed out.
    fn time_out(&self, key: &[u8], state: &S, output: &mut Output<'_, '_, U>) -> Result<()> {
        if !output.due.admits("a timeout", key, self.batch.env.batch.as_ms(), &|| json(state)) {
            return Ok(());
        }
        let key: K = codec::decode(key)?;
        let mut of_key = State::timing_out(state);
        let made = for_key(&key, || (self.f)(self.batch.env.batch, &key, None, &mut of_key));
        if !of_key.timer_changes.is_empty() {
            return Err(without_timers(&self.batch.label));
        }
        if let Change::Refused(call) = of_key.change {
            return Err(refused(call));
        }
        output.add(made)
    }
}
