//! `map_with_state`: one call per record, in order, with the state of its key, one call for each of its timers, and one when it times
//! out. [Entities](crate::stream::entity) are the same operator with another `function`.
//!
//! `task` makes the calls of a partition. `rows` and `timed` store its states, `timers` has its timers, and `deadlines` the clock
//! that both follow.

mod deadlines;
mod function;
mod output;
mod rows;
mod state;
mod task;
mod timed;
mod timers;

pub(crate) use deadlines::{TimedInput, clock_name};
pub(crate) use function::Function;
pub use function::Interpreter;
pub(crate) use output::Output;
pub(crate) use state::{Change, TimerChange};
pub use state::{State, StateEnd};
pub(crate) use timers::{FOREVER_MS, check_timers};

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

use self::function::OfState;
use self::task::MapWithStateRdd;
use super::KeyedState;
use crate::compute::rdd::{Key, Value};
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Calls `f(batch time, key, Some(value), state)` for each record, in record order per key. The output consists of
    /// the values it returns. Only keys with records are visited, and state that `f` neither updates nor removes stays
    /// unchanged.
    ///
    /// `name` identifies the state in the checkpoint, so do not change it when you edit the code
    /// around it. The value is an `Option` because [timers](State::set_timer) and [`timeout`](DStream::timeout) call `f`
    /// without one.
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
        let f = Arc::new(f);
        self.call_with_state(name, interpreter, move |run| Ok(OfState(f.clone(), run.env.batch)))
    }
}

pub(crate) const KIND: &str = "map_with_state";

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Adds the operator. `function` returns what it calls in a batch.
    pub(crate) fn call_with_state<S: Value, U: Send + 'static, F: Function<K, V, S, U>>(
        self,
        name: &str,
        interpreter: Option<Arc<dyn Interpreter<K>>>,
        function: impl Fn(&Arc<BatchRun>) -> Result<F> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let slide_ms = self.slide_ms;
        let stream = self.keyed_operator(name, KIND, KeyedState::add_timed, move |batch, run| {
            let (f, interpreter) = (function(run)?, interpreter.clone());
            Ok(MapWithStateRdd { batch, slide_ms, timers_ms: None, interpreter, f, output: PhantomData })
        });
        stream.follow_input(&KeyedState::<K, S>::of(&**stream.operator().expect("it has state")).any);
        stream
    }

    /// Like `map_with_state`, but timers follow `clock`, which may be behind the batch time, and batches can be left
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
            let (f, timers_ms) = (OfState(f.clone(), run.env.batch), Some(clock(run)?));
            Ok(MapWithStateRdd { batch, slide_ms: step_ms, timers_ms, interpreter: None, f, output: PhantomData })
        });
        stream.graph.add_parameter(name, KIND, parameter);
        stream.graph.add_parameter(name, KIND, "timers");
        stream
    }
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
        let timeout_ms = u64::try_from(after.as_millis()).unwrap_or(u64::MAX).min(LONGEST_TIMEOUT_MS);
        let outcome = match self.operator() {
            Some(operator) => operator.set_timeout(timeout_ms).and_then(|()| self.expect_deadlines()),
            None => Err("it has to be called directly on what map_with_state returned".into()),
        };
        match outcome {
            Ok(()) => self.graph.add_parameter(&self.label, KIND, &format!("timeout {timeout_ms} ms")),
            Err(reason) => self.graph.fail(format!("timeout({after:?}) of `{}`: {reason}", self.label)),
        }
        self
    }

    /// Gives each [timer](State::set_timer) of the preceding `map_with_state` the batch of its own time, also after downtime. Otherwise
    /// the timers that were missed fire together, in the order of their times, in the first batch after it.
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
        match self.expect_deadlines() {
            Ok(()) => self.graph.add_parameter(&self.label, KIND, "timers"),
            Err(reason) => self.graph.fail(format!("timers() of `{}`: {reason}", self.label)),
        }
        self
    }
}
