//! `map_with_state`: one call per record, in order, with the state of its key, one call when a key times out, and one for each
//! of its timers.

mod plain;
mod timed;
mod timers;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use millpond_state::{PartitionGuard, Slot};

use super::DStream;
use super::state::{Held, KeyedBatch, KeyedState, StagedState};
use crate::exec::{Stage, Task};
use crate::rdd::{Compute, Key, Out, Value};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::{chunk, chunk_len};
use millpond_connector::time::BatchTime;

/// The state of one key during a call of the `map_with_state` function.
#[derive(Debug)]
pub struct State<'a, S> {
    stored: Option<&'a S>,
    pub(super) change: Change<S>,
    is_timing_out: bool,
    /// The timer that this call is for.
    pub(super) timer_ms: Option<u64>,
    pub(super) timer_changes: Vec<TimerChange>,
}

/// A call of `set_timer` or `cancel_timer`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum TimerChange {
    Set(u64),
    Cancelled(u64),
}

#[derive(Debug)]
pub(super) enum Change<S> {
    None,
    Updated(S),
    Removed,
    /// `update` or `remove` was called while timing out; holds the method's name.
    Refused(&'static str),
}

impl<'a, S> State<'a, S> {
    pub(super) fn of(stored: Option<&'a S>) -> Self {
        State { stored, change: Change::None, is_timing_out: false, timer_ms: None, timer_changes: Vec::new() }
    }

    fn timing_out(stored: &'a S) -> Self {
        State { is_timing_out: true, ..State::of(Some(stored)) }
    }

    /// Returns whether the key has state.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(logins: DStream<'_, (String, u64)>) -> DStream<'_, String> {
    /// // Each user once.
    /// logins.map_with_state("users", |_time, user, _login, seen: &mut State<()>| {
    ///     let is_new = !seen.exists();
    ///     seen.update(());
    ///     is_new.then(|| user.clone())
    /// })
    /// # }
    /// ```
    pub fn exists(&self) -> bool {
        self.get().is_some()
    }

    /// Returns the key's state, including changes made earlier in this call.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(logins: DStream<'_, (String, u64)>) -> DStream<'_, u64> {
    /// // The time since the last login.
    /// logins.map_with_state("logins", |_time, _user, at: Option<u64>, last: &mut State<u64>| {
    ///     let before = last.get().copied();
    ///     last.update(at?);
    ///     Some(at? - before?)
    /// })
    /// # }
    /// ```
    pub fn get(&self) -> Option<&S> {
        match &self.change {
            Change::None | Change::Refused(_) => self.stored,
            Change::Updated(state) => Some(state),
            Change::Removed => None,
        }
    }

    /// Sets the key's state. Calling this while the key is timing out fails the batch.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(logins: DStream<'_, (String, u64)>) -> DStream<'_, (String, u32)> {
    /// logins.map_with_state("logins", |_time, user, _login, count: &mut State<u32>| {
    ///     let logins = count.get().unwrap_or(&0) + 1;
    ///     count.update(logins);
    ///     Some((user.clone(), logins))
    /// })
    /// # }
    /// ```
    pub fn update(&mut self, state: S) {
        self.change = if self.is_timing_out { Change::Refused("update") } else { Change::Updated(state) };
    }

    /// Removes the key's state, if any. Calling this while the key is timing out fails the batch; the state is removed
    /// after that call anyway.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(logins: DStream<'_, (String, u64)>) -> DStream<'_, String> {
    /// // Every second login of a user.
    /// logins.map_with_state("logins", |_time, user, _login, waits: &mut State<()>| {
    ///     if waits.exists() {
    ///         waits.remove();
    ///         return Some(user.clone());
    ///     }
    ///     waits.update(());
    ///     None
    /// })
    /// # }
    /// ```
    pub fn remove(&mut self) {
        self.change = if self.is_timing_out { Change::Refused("remove") } else { Change::Removed };
    }

    /// Returns whether this is the timeout call, which has no record. The state is removed after it.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(logins: DStream<'_, (String, u64)>) -> DStream<'_, String> {
    /// // The users without a login for an hour.
    /// let last = logins.map_with_state("last", |_time, user, _login, last: &mut State<()>| {
    ///     if last.is_timing_out() {
    ///         return Some(user.clone());
    ///     }
    ///     last.update(());
    ///     None
    /// });
    /// last.timeout(minutes(60))
    /// # }
    /// ```
    pub fn is_timing_out(&self) -> bool {
        self.is_timing_out
    }

    /// Sets a timer: the function is called for this key, without a record, in the first batch at or after `at_ms`.
    /// [`timer_ms`](State::timer_ms) then returns this time. Needs [`timers`](DStream::timers) on the stream.
    ///
    /// `at_ms` is a batch time, or milliseconds since the Unix epoch. A key can have many timers, but only one for each
    /// time. They belong to its state, and go with it. A time that has passed is due at the end of the current batch, or in the
    /// next batch if a timer's own call sets it.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(orders: DStream<'g, (u64, bool)>) -> DStream<'g, u64> {
    /// // The orders that are not paid within half an hour.
    /// orders
    ///     .map_with_state("unpaid", |time, order, is_paid: Option<bool>, placed: &mut State<()>| {
    ///         match is_paid {
    ///             Some(false) => {
    ///                 placed.update(());
    ///                 placed.set_timer(time + minutes(30));
    ///             }
    ///             Some(true) => placed.remove(),
    ///             None => return Some(*order),
    ///         }
    ///         None
    ///     })
    ///     .timers()
    /// # }
    /// ```
    pub fn set_timer(&mut self, at_ms: impl Into<u64>) {
        self.timer_changes.push(TimerChange::Set(at_ms.into()));
    }

    /// Removes the timer for this time, if there is one.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(beats: DStream<'g, (String, ())>) -> DStream<'g, String> {
    /// // The machines that are silent for a minute.
    /// beats
    ///     .map_with_state("silent", |time, machine, beat: Option<()>, alarm_ms: &mut State<u64>| {
    ///         if beat.is_none() {
    ///             return Some(machine.clone());
    ///         }
    ///         if let Some(before) = alarm_ms.get().copied() {
    ///             alarm_ms.cancel_timer(before);
    ///         }
    ///         let next = time + minutes(1);
    ///         alarm_ms.set_timer(next);
    ///         alarm_ms.update(next.as_ms());
    ///         None
    ///     })
    ///     .timers()
    /// # }
    /// ```
    pub fn cancel_timer(&mut self, at_ms: impl Into<u64>) {
        self.timer_changes.push(TimerChange::Cancelled(at_ms.into()));
    }

    /// Returns the time of the timer that this call is for; `None` if it is for a record.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(steps: DStream<'g, (String, u64)>) -> DStream<'g, (String, u64)> {
    /// // Reminds each user at the times that they have chosen.
    /// steps
    ///     .map_with_state("reminders", |_time, user, at_ms: Option<u64>, chosen: &mut State<()>| {
    ///         if let Some(at_ms) = at_ms {
    ///             chosen.update(());
    ///             chosen.set_timer(at_ms);
    ///         }
    ///         chosen.timer_ms().map(|at_ms| (user.clone(), at_ms))
    ///     })
    ///     .timers()
    /// # }
    /// ```
    pub fn timer_ms(&self) -> Option<u64> {
        self.timer_ms
    }
}

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Calls `f(batch time, key, Some(value), state)` for each record, in record order per key. The output consists of
    /// the values it returns. Only keys with records are visited, and state that `f` neither updates nor removes stays
    /// unchanged.
    ///
    /// `name` identifies the state in the checkpoint, so do not change it when you edit the code around it. The
    /// function must be deterministic. The value is an `Option` because [`timeout`](DStream::timeout) calls `f` without
    /// one.
    ///
    /// You can call [`timeout`](DStream::timeout), [`initial_state`](DStream::initial_state),
    /// [`state_snapshots`](DStream::state_snapshots) and [`schema`](DStream::schema) directly on the returned stream.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(payments: DStream<'_, (String, u64)>) -> DStream<'_, String> {
    /// // Flags every third payment of a card.
    /// payments.map_with_state("flags", |_time, card, _cents: Option<u64>, seen: &mut State<u32>| {
    ///     let count = seen.get().unwrap_or(&0) + 1;
    ///     seen.update(count);
    ///     (count % 3 == 0).then(|| card.clone())
    /// })
    /// # }
    /// ```
    pub fn map_with_state<S: Value, U: Send + 'static>(
        self,
        name: &str,
        f: impl Fn(BatchTime, &K, Option<V>, &mut State<'_, S>) -> Option<U> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let (f, slide_ms) = (Arc::new(f), self.slide_ms);
        self.keyed_operator(name, KIND, Some(KeyedState::with_timeouts), move |batch, _| {
            Ok(MapWithStateRdd { batch, slide_ms, timers_ms: None, f: f.clone(), output: PhantomData })
        })
    }
}

const KIND: &str = "map_with_state";

/// Maximum timeout in ms; a longer one never expires.
const LONGEST_TIMEOUT_MS: u64 = 1 << 53;

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Sets a timeout for the keys of the preceding `map_with_state`. A key times out if it has no record in the
    /// current batch and was last used more than `after` before it. It then gets one call with `None` and
    /// [`is_timing_out`](State::is_timing_out), and is removed. This happens in the first batch for which the condition
    /// holds, and the returned value is part of that batch's output.
    ///
    /// A key is used in every batch that calls the function for it, unless the call removes it. Fractions of a
    /// millisecond are ignored. The cost per batch depends on the number of keys whose deadline passes, including those
    /// used since it was set, not on the total number of keys.
    ///
    /// You can add, change or remove a timeout between runs, under the same rules as any other program change. The
    /// first batch afterwards visits all keys. If there was no timeout before, all keys count as used in that batch.
    ///
    /// Must be called directly on the result of `map_with_state`; otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::{seconds, stream::{DStream, State}};
    /// # fn f<'g>(logins: DStream<'g, (String, u64)>) -> DStream<'g, (String, u64)> {
    /// // How long each session was, once it has been quiet for ten minutes.
    /// logins
    ///     .map_with_state("sessions", |_time, user, seconds: Option<u64>, session: &mut State<u64>| {
    ///         let so_far = session.get().copied().unwrap_or(0);
    ///         match seconds {
    ///             Some(seconds) => session.update(so_far + seconds),
    ///             None => return Some((user.clone(), so_far)),
    ///         }
    ///         None
    ///     })
    ///     .timeout(seconds(600))
    /// # }
    /// ```
    pub fn timeout(self, after: Duration) -> DStream<'g, T> {
        self.graph.needs_every_batch();
        let timeout_ms = u64::try_from(after.as_millis()).unwrap_or(u64::MAX).min(LONGEST_TIMEOUT_MS);
        let outcome = match &self.operator {
            Some(operator) => operator.set_timeout(timeout_ms),
            None => Err("it has to be called directly on what map_with_state returned".into()),
        };
        match outcome {
            Ok(()) => self.graph.add_parameter(&self.label, KIND, &format!("timeout {timeout_ms} ms")),
            Err(reason) => self.graph.fail(format!("timeout({after:?}) of `{}`: {reason}", self.label)),
        }
        self
    }

    /// Lets the function of the preceding `map_with_state` [set timers](State::set_timer).
    ///
    /// In each batch, the timers that are due come before the records, in the order of their times. Timers at the same time are
    /// ordered by the encoding of their keys. Each timer fires exactly once, also after downtime. The state stays unless the
    /// function removes it.
    ///
    /// You can add or remove this call between runs. If it is removed, all timers are lost.
    ///
    /// Must be called directly on the result of `map_with_state`; otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(trials: DStream<'g, (String, ())>) -> DStream<'g, String> {
    /// // A mail three days after the beginning of a trial, and another one after a month.
    /// trials
    ///     .map_with_state("trials", |time, user, start: Option<()>, state: &mut State<()>| {
    ///         if start.is_none() {
    ///             return Some(user.clone());
    ///         }
    ///         state.update(());
    ///         state.set_timer(time + seconds(3 * 86_400));
    ///         state.set_timer(time + seconds(30 * 86_400));
    ///         None
    ///     })
    ///     .timers()
    /// # }
    /// ```
    pub fn timers(self) -> DStream<'g, T> {
        self.graph.needs_every_batch();
        self.with_timers()
    }

    fn with_timers(self) -> DStream<'g, T> {
        let outcome = match &self.operator {
            Some(operator) => operator.set_timers(),
            None => Err("it has to be called directly on what map_with_state returned".into()),
        };
        match outcome {
            Ok(()) => self.graph.add_parameter(&self.label, KIND, "timers"),
            Err(reason) => self.graph.fail(format!("timers() of `{}`: {reason}", self.label)),
        }
        self
    }
}

struct MapWithStateRdd<K, V, S: Value, U, F> {
    batch: KeyedBatch<K, V, S>,
    /// Time between two batches of this stream.
    slide_ms: u64,
    /// The time up to which timers fire, if it is not that of the batch.
    timers_ms: Option<u64>,
    f: Arc<F>,
    output: PhantomData<fn() -> U>,
}

impl<K, V, S, U, F> Compute<U> for MapWithStateRdd<K, V, S, U, F>
where
    K: Key,
    V: Send + 'static,
    S: Value,
    U: Send + 'static,
    F: Fn(BatchTime, &K, Option<V>, &mut State<'_, S>) -> Option<U> + Send + Sync,
{
    fn partitions(&self) -> usize {
        self.batch.exchange.readers()
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.batch.exchange.clone()]
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, U>) -> Result<()> {
        let (once, buckets) = self.batch.begin(partition, task)?;
        let mut output = Output { made: Vec::new(), out, task, label: &self.batch.label };
        match (&self.batch.opened.held, &self.batch.opened.timers) {
            (Held::Plain(operator), Some(timers)) => {
                let state = operator.partition(partition);
                let (state, times, timers) = self.map_with_timers(state, timers, partition, buckets, &mut output)?;
                task.stage(StagedState { state, times: Some(times), timers: Some(timers), once });
            }
            (Held::Plain(operator), None) => {
                let (state, times) = self.map_plain(operator.partition(partition), partition, buckets, &mut output)?;
                task.stage(StagedState { state, times, timers: None, once });
            }
            (Held::Timed(operator, timeout_ms), _) => {
                let state = operator.partition(partition);
                let (state, times) = self.map_timed(state, *timeout_ms, partition, buckets, &mut output)?;
                task.stage(StagedState { state, times, timers: None, once });
            }
        }
        output.finish()
    }

    fn retryable(&self) -> bool {
        self.batch.exchange.repeatable()
    }

    fn repeatable(&self) -> bool {
        false
    }
}

/// Collects the function's return values and forwards them in chunks.
struct Output<'a, 'b, U> {
    made: Vec<U>,
    out: &'a mut Out<'b, U>,
    task: &'a Task,
    label: &'a Arc<str>,
}

impl<U> Output<'_, '_, U> {
    #[inline]
    fn add(&mut self, made: Option<U>) -> Result<()> {
        self.made.extend(made);
        if self.made.len() >= chunk_len::<U>() { self.pass_on() } else { Ok(()) }
    }

    #[cold]
    fn pass_on(&mut self) -> Result<()> {
        (self.out)(std::mem::replace(&mut self.made, chunk()))?;
        self.task.enter(self.label);
        Ok(())
    }

    fn finish(self) -> Result<()> {
        if self.made.is_empty() { Ok(()) } else { (self.out)(self.made) }
    }
}

/// Error for timers of an operator that has none.
fn without_timers(label: &str) -> Error {
    let what = format!("set_timer or cancel_timer was called in `{label}`: add .timers() after its map_with_state");
    Error::new(ErrorKind::Program, what)
}

/// Refuses to set a timer for a key that has no state after the call.
pub(super) fn check_timers(changes: &[TimerChange], label: &str) -> Result<()> {
    if changes.iter().any(|change| matches!(change, TimerChange::Set(_))) {
        let what =
            format!("`{label}` sets a timer for a key without state. Timers belong to the state: call update too");
        return Err(Error::new(ErrorKind::Program, what));
    }
    Ok(())
}

/// Stores what a call has changed.
fn store<S: Value>(state: &mut PartitionGuard<S>, slot: Slot, change: Change<S>) -> Result<()> {
    match change {
        Change::None => {}
        Change::Updated(updated) => {
            state.put(slot, Some(updated));
        }
        Change::Removed => {
            if state.get(slot).is_some() {
                state.put(slot, None);
            }
        }
        Change::Refused(call) => return Err(refused(call)),
    }
    Ok(())
}

fn refused(call: &str) -> Error {
    Error::new(
        ErrorKind::Program,
        format!(
            "State::{call} was called for a key that is timing out, which is removed after the call: ask is_timing_out() before"
        ),
    )
}
