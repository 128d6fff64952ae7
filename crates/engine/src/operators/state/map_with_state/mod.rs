//! `map_with_state`: one call per record, in order, with the state of its key, one call when a key times out, and one for each
//! of its timers.

mod deadlines;
mod plain;
mod state;
mod timed;
mod timers;

pub(crate) use deadlines::{TimedInput, clock_name};
pub use state::State;
pub(crate) use state::{Change, TimerChange};
pub(crate) use timers::FOREVER_MS;

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millpond_state::{Partition, Slot};

use super::{Held, KeyedBatch, KeyedState, StagedState, look_up};
use crate::compute::exec::{Task, Watch};
use crate::compute::rdd::{Bucket, Compute, Feed, Key, Keyed, Out, Value};
use crate::graph::stream::DStream;
use crate::operators::calls::Due;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::{chunk, chunk_len};
use millpond_connector::time::BatchTime;

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Calls `f(batch time, key, Some(value), state)` for each record, in record order per key. The output consists of
    /// the values it returns. Only keys with records are visited, and state that `f` neither updates nor removes stays
    /// unchanged.
    ///
    /// `name` identifies the state in the checkpoint, so do not change it when you edit the code
    /// around it. The value is an `Option` because [`timeout`](DStream::timeout) calls `f` without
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
        self.map_with_state_in(name, None, f)
    }
}

/// Methods of `DStream` for extensions.
#[easy_ext::ext(InterpretedState)]
impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Like `map_with_state`. The function may be in another language.
    pub fn map_with_state_in<S: Value, U: Send + 'static>(
        self,
        name: &str,
        interpreter: Option<Arc<dyn Interpreter<K>>>,
        f: impl Fn(BatchTime, &K, Option<V>, &mut State<'_, S>) -> Option<U> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let (f, slide_ms) = (Arc::new(f), self.slide_ms);
        self.keyed_operator(name, KIND, KeyedState::add_timed, move |batch, _| {
            Ok(MapWithStateRdd {
                batch,
                slide_ms,
                timers_ms: None,
                interpreter: interpreter.clone(),
                f: f.clone(),
                output: PhantomData,
            })
        })
    }
}

const KIND: &str = "map_with_state";

/// Runs the function of a `map_with_state` that is written in another language.
pub trait Interpreter<K>: Send + Sync {
    /// Gets the keys of all records of a partition, at the beginning of each attempt.
    fn expect(&self, keys: &mut dyn Iterator<Item = &K>);
    /// Keeps the interpreter's lock during the calls for many records. They wait for nothing else.
    fn hold(&self, calls: &mut dyn FnMut() -> Result<()>) -> Result<()>;
}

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
        self.follow_batch_time();
        let timeout_ms = u64::try_from(after.as_millis()).unwrap_or(u64::MAX).min(LONGEST_TIMEOUT_MS);
        let outcome = match self.operator() {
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
    /// In each batch, the timers that are due come after the records, in the order of their times. Timers at the same time are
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
        self.follow_batch_time();
        self.with_timers()
    }

    /// Each timer and timeout gets its own batch, also after downtime or a silence, unless it has to wait for input.
    fn follow_batch_time(&self) {
        self.graph.with_parts(|parts| parts.needs_every_batch = true);
        self.follow_input();
    }

    fn with_timers(self) -> DStream<'g, T> {
        let outcome = match self.operator() {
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
    interpreter: Option<Arc<dyn Interpreter<K>>>,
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
    fn feed(&self) -> Feed<'_> {
        Feed::State(&self.batch.exchange)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, U>) -> Result<()> {
        if self.is_idle(partition) {
            return Ok(());
        }
        let (once, buckets) = self.batch.begin(partition, task)?;
        // What follows its own clock can expire with the next record of the partition.
        if self.timers_ms.is_some()
            && self.batch.env.executor.is_small.load(Ordering::Relaxed)
            && buckets.iter().all(|bucket| bucket.len() == 0)
        {
            return Ok(());
        }
        if let Some(interpreter) = &self.interpreter {
            let pieces = buckets.iter().flat_map(Bucket::pieces);
            interpreter.expect(&mut pieces.flat_map(|piece| piece.iter().map(|record| &record.key)));
        }
        let mut output = Output::new(out, task, &self.batch.label);
        if self.timers_ms.is_none() {
            output.due = self.batch.due.begin(&self.batch.env, partition)?;
        }
        match (&self.batch.opened.held::<S>(), &self.batch.opened.timers) {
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

    fn is_idle(&self, partition: usize) -> bool {
        let (opened, env) = (&self.batch.opened, &self.batch.env);
        let timeout_ms = opened.timeout_ms.or(opened.timers.as_ref().map(|_| FOREVER_MS));
        self.batch.is_idle() && self.timers_ms.is_none() && opened.has_nothing_due(partition, timeout_ms, env)
    }
}

impl<K: Key, V, S: Value, U, F> MapWithStateRdd<K, V, S, U, F> {
    /// Passes each record to `call` with the slot of its key, in order, and puts out the results.
    #[inline]
    fn call_each<T: Value>(
        &self,
        state: &mut Partition<T>,
        buckets: Vec<Bucket<Keyed<K, V>>>,
        output: &mut Output<'_, '_, U>,
        mut call: impl FnMut(&mut Partition<T>, Slot, &K, V) -> Result<Option<U>>,
    ) -> Result<()> {
        let slots = look_up(state, &buckets)?;
        let (mut records, mut position) = (Bucket::all_pieces(buckets).into_iter().flatten(), 0);
        while position < slots.len() {
            let mut calls = || {
                for Keyed { key, value, .. } in records.by_ref().take(chunk_len::<U>()) {
                    state.prefetch_after(&slots, position);
                    output.made.extend(call(state, slots[position], &key, value)?);
                    position += 1;
                    output.watch.go_on()?;
                    if output.is_full() {
                        break;
                    }
                }
                Ok(())
            };
            match &self.interpreter {
                Some(interpreter) => interpreter.hold(&mut calls)?,
                None => calls()?,
            }
            output.add(None)?;
        }
        Ok(())
    }

    /// Returns the time up to which deadlines have passed, if the plan has one.
    fn passed_ms(&self) -> Option<u64> {
        deadlines::passed_ms(&self.batch.due.outside, &self.batch.label, &self.batch.env)
    }
}

/// Collects the function's return values and forwards them in chunks.
pub(crate) struct Output<'a, 'b, U> {
    made: Vec<U>,
    due: Due,
    watch: &'a Watch,
    out: &'a mut Out<'b, U>,
    task: &'a Task,
    label: &'a Arc<str>,
}

impl<'a, 'b, U> Output<'a, 'b, U> {
    pub(crate) fn new(out: &'a mut Out<'b, U>, task: &'a Task, label: &'a Arc<str>) -> Self {
        Output { made: Vec::new(), due: Due::default(), watch: task.watch(), out, task, label }
    }

    #[inline]
    pub(crate) fn add(&mut self, made: Option<U>) -> Result<()> {
        self.watch.go_on()?;
        self.made.extend(made);
        if self.is_full() { self.pass_on() } else { Ok(()) }
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.made.len() >= chunk_len::<U>()
    }

    #[cold]
    fn pass_on(&mut self) -> Result<()> {
        (self.out)(std::mem::replace(&mut self.made, chunk()))?;
        self.task.enter(self.label);
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<()> {
        if self.made.is_empty() { Ok(()) } else { (self.out)(self.made) }
    }
}

/// Error for timers of an operator that has none.
fn without_timers(label: &str) -> Error {
    let what = format!("set_timer or cancel_timer was called in `{label}`: add .timers() after its map_with_state");
    Error::new(ErrorKind::Program, what)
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

/// Stores what a call has changed.
fn store<S: Value>(state: &mut Partition<S>, slot: Slot, change: Change<S>) -> Result<()> {
    match change {
        Change::None => {}
        Change::Lent(lent) => state.give_back(slot, Some(lent)),
        Change::Updated(updated) => state.put(slot, Some(updated)),
        Change::Removed => state.put(slot, None),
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
