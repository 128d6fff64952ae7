//! `map_with_state` over event time: calls for records and timers, in the order of their times.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::sync::Arc;

use crate::compute::exec::Effect;
use crate::compute::exec::blame::for_key;
use crate::operators::calls::json;
use millpond_connector::codec;
use millpond_connector::error::Result;
use serde::{Deserialize, Serialize};

use super::EventStream;
use super::keyed::OfKey;
use super::logic::{CallOf, Holds, Rules};
use super::watermarks::END_MS;
use crate::compute::rdd::{Key, Value};
use crate::graph::Graph;
use crate::operators::state::map_with_state::{Change, State, TimerChange, check_timers};
use crate::operators::state::{AnyOperator, KeyedState, PageTable, Part, Timeline, forgets};

impl<'g, K: Key, V: Value> EventStream<'g, (K, V)> {
    /// Calls `f(time, key, Some(record), state)` for the records of each key, in the order of their times. Each record waits until the
    /// watermark has passed its time, so the result does not depend on how the input was divided into batches, except for late records
    /// and for those of several partitions with the same time.
    ///
    /// [`set_timer`](State::set_timer) asks for a call without a record at any later time. It comes in the same order, before the
    /// records with the same time. A time that has passed becomes that of the current call, or a millisecond later if the call is
    /// for a timer. The time of a result is that of its call. A timer that sets the next one is called for each of these times, also if the
    /// watermark jumps over years.
    ///
    /// A record that is older than the watermark is late. The records that [`split_late`](EventStream::split_late) returns are
    /// `(K, V)`. For calls without waiting, use [`into_stream`](EventStream::into_stream) and
    /// [`DStream::map_with_state`](crate::graph::stream::DStream::map_with_state).
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f<'g>(orders: EventStream<'g, (u64, bool)>) -> EventStream<'g, u64> {
    /// // The orders that were not paid within half an hour, however late the messages came.
    /// orders.map_with_state("unpaid", |time_ms, order, is_paid, placed: &mut State<()>| {
    ///     match is_paid {
    ///         Some(false) => {
    ///             placed.update(());
    ///             placed.set_timer(time_ms + 30 * 60_000);
    ///         }
    ///         Some(true) => placed.remove(),
    ///         None => return Some(*order),
    ///     }
    ///     None
    /// })
    /// # }
    /// ```
    pub fn map_with_state<S: Value, U: Send + 'static>(
        self,
        name: &str,
        f: impl Fn(u64, &K, Option<V>, &mut State<'_, S>) -> Option<U> + Send + Sync + 'static,
    ) -> EventStream<'g, U> {
        let types = PhantomData::<fn(K) -> (S, U)>;
        let rules = WithState { f, name: name.into(), types };
        self.keyed(name, rules, 0).convert(|results| results.map(|(_, result)| result))
    }
}

struct WithState<K, S, U, F> {
    f: F,
    name: Arc<str>,
    types: PhantomData<fn(K) -> (S, U)>,
}

/// What a key has: its state, its timers, and the records that wait for the watermark, both ascending.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Pending<S, V> {
    state: Option<S>,
    timers_ms: Vec<u64>,
    records: Vec<(u64, V)>,
}

impl<S, V> Default for Pending<S, V> {
    fn default() -> Self {
        Pending { state: None, timers_ms: Vec::new(), records: Vec::new() }
    }
}

/// The timers of a key, and its records that are due.
struct Calls<'a, V> {
    timers_ms: Timeline<'a, u64>,
    records: VecDeque<(u64, V)>,
}

impl<V> Calls<'_, V> {
    /// Takes the next call that is due: its time, and its record unless it is for a timer.
    fn next(&mut self, watermark_ms: u64) -> Option<(u64, Option<V>)> {
        let record_ms = self.records.front().map(|(at_ms, _)| *at_ms);
        let timer_ms = self.timers_ms.get(0).copied().filter(|at_ms| *at_ms <= watermark_ms);
        if let Some(timer_ms) = timer_ms.filter(|timer_ms| record_ms.is_none_or(|record_ms| *timer_ms <= record_ms)) {
            self.timers_ms.remove(0);
            return Some((timer_ms, None));
        }
        let (at_ms, record) = self.records.pop_front()?;
        Some((at_ms, Some(record)))
    }

    /// Changes the timers after a call. Those that would be earlier than `from_ms` are set for that time.
    fn change_timers(&mut self, from_ms: u64, changes: Vec<TimerChange>) {
        let mut set = Vec::new();
        for change in changes {
            match change {
                TimerChange::Set(at_ms) => set.push(at_ms),
                TimerChange::Cancelled(cancelled_ms) => {
                    set.retain(|at_ms| *at_ms != cancelled_ms);
                    self.timers_ms.cancel(cancelled_ms);
                }
            }
        }
        // After the end of time, there is none left.
        for at_ms in set.into_iter().filter(|_| from_ms <= END_MS) {
            let at_ms = at_ms.clamp(from_ms, END_MS);
            if let Err(place) = self.timers_ms.search(at_ms) {
                self.timers_ms.insert(place, at_ms);
            }
        }
    }
}

impl<K, V, S, U, F> Rules<V> for WithState<K, S, U, F>
where
    K: Key,
    V: Value,
    S: Value,
    U: Send + 'static,
    F: Fn(u64, &K, Option<V>, &mut State<'_, S>) -> Option<U> + Send + Sync + 'static,
{
    const KIND: &'static str = "event_time_map_with_state";
    const SCREENS: bool = true;
    const FORGETS_ROWS: bool = false;
    type State = Pending<S, V>;
    type Output = U;
    type First = (u64, V);
    type Second = u64;

    fn parts() -> Vec<Part> {
        vec![Part::at::<S>(&["state", "state", "?"]), Part::waiting_at::<V>(&["state", "records", "*", "1"])]
    }

    fn pages() -> Vec<Vec<Part>> {
        // Pages have no states, but a migration of the states is not meant for the records.
        vec![vec![Part::at::<S>(&["state"]), Part::waiting_at::<V>(&["Leaf", "*", "1"])], Vec::new()]
    }

    /// The records that wait for the watermark stay, and meet an empty state.
    fn obey(graph: &Graph<'_>, operator: Arc<dyn AnyOperator>, timers: Arc<PageTable<u64>>) {
        let name = operator.name().to_owned();
        forgets::<K>(
            graph,
            &name,
            Box::new(move |env, partition, is_dropped| {
                let mut rows = KeyedState::<K, OfKey<Self::State>>::of(&*operator).plain()?.partition(partition);
                let mut pages = timers.lock(partition, env.batch).ok();
                rows.visit_all(|row| -> Result<()> {
                    let Some(state) = row.get().and_then(|row| row.state.state.as_ref()) else { return Ok(()) };
                    if is_dropped(row.key(), &|| json(state))?
                        && let Some(mut of_key) = row.take()
                    {
                        pages.iter_mut().for_each(|pages| pages.select(row.key()));
                        Timeline::new(&mut of_key.state.timers_ms, &mut pages).drain(|_| true, drop);
                        of_key.state.state = None;
                        row.put(Some(of_key).filter(|of_key| !of_key.entered.is_empty()));
                    }
                    Ok(())
                })?;
                pages.map_or(Ok(()), |pages| Box::new(pages).keep())?;
                Ok(rows.commit_task()?)
            }),
        );
    }

    fn settings(&self) -> String {
        "state by key".to_owned()
    }

    fn holds(&self) -> Holds {
        Holds::Records
    }

    fn add(&self, of_key: &mut Pending<S, V>, time_ms: u64, value: V, call: &mut CallOf<Self, V>) {
        Timeline::new(&mut of_key.records, &mut call.first).add((time_ms, value));
    }

    fn due_ms(&self, of_key: &Pending<S, V>) -> Option<u64> {
        let record_ms = of_key.records.first().map(|(at_ms, _)| at_ms.saturating_add(1));
        // Nothing is due at 0.
        let timer_ms = of_key.timers_ms.first().map(|at_ms| (*at_ms).max(1));
        record_ms.into_iter().chain(timer_ms).min()
    }

    fn is_empty(&self, of_key: &Pending<S, V>) -> bool {
        of_key.state.is_none() && of_key.records.is_empty()
    }

    fn complete(
        &self,
        of_key: &mut Pending<S, V>,
        key: &[u8],
        watermark_ms: u64,
        call: &mut CallOf<Self, V>,
    ) -> Result<()> {
        let (encoded, key) = (key, codec::decode::<K>(key)?);
        let mut calls =
            Calls { records: VecDeque::new(), timers_ms: Timeline::new(&mut of_key.timers_ms, &mut call.second) };
        // Another record may still have the time of the watermark, but none an earlier one.
        Timeline::new(&mut of_key.records, &mut call.first)
            .drain(|(at_ms, _)| *at_ms < watermark_ms, |record| calls.records.push_back(record));
        while let Some((at_ms, record)) = calls.next(watermark_ms) {
            let shown = || record.as_ref().map_or_else(|| json(&of_key.state), json);
            if !call.due.admits(if record.is_some() { "a record" } else { "a timer" }, encoded, at_ms, &shown) {
                continue;
            }
            let (is_record, mut state) = (record.is_some(), State::lent(of_key.state.take()));
            state.timer_ms = (!is_record).then_some(at_ms);
            let ended_ms =
                call.ended_ms.filter(|_| !is_record && calls.records.is_empty() && of_key.records.is_empty());
            state.is_past_input = ended_ms.is_some();
            let made = for_key(&key, || (self.f)(at_ms, &key, record, &mut state));
            let State { change, mut timer_changes, .. } = state;
            // At the end of the input, a timer that keeps setting the next one would never stop.
            if let Some(ended_ms) = ended_ms {
                timer_changes
                    .retain(|change| !matches!(change, TimerChange::Set(next_ms) if at_ms.max(*next_ms) > ended_ms));
            }
            if let Change::Lent(state) | Change::Updated(state) = change {
                of_key.state = Some(state);
            }
            // A timer that sets itself again would otherwise run for ever.
            if of_key.state.is_some() {
                calls.change_timers(if is_record { at_ms } else { at_ms + 1 }, timer_changes);
            } else {
                check_timers(&timer_changes, &self.name)?;
                calls.timers_ms.drain(|_| true, drop);
            }
            call.out.extend(made.map(|made| (at_ms, made)));
        }
        Ok(())
    }
}
