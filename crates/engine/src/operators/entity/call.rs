//! [`Call`]: what a function of an entity can do beside changing it.

use std::borrow::Borrow;

use millpond_connector::time::BatchTime;
use serde::Serialize;

use super::{Emits, Lookup, Results};
use crate::compute::rdd::{Key, Value};
use crate::operators::state::map_with_state::TimerChange;
use crate::operators::state::or_fail;
use crate::operators::tables::OpenTable;

/// One call for the entity with a key of type `K`, in an operator with the [results](Results) `R`.
pub struct Call<'a, K, R: Results> {
    pub(super) key: &'a K,
    pub(super) time: BatchTime,
    pub(super) timer_ms: Option<u64>,
    pub(super) exists: bool,
    pub(super) is_removed: bool,
    pub(super) timers: Vec<TimerChange>,
    pub(super) made: &'a mut Vec<R::Any>,
    pub(super) tables: &'a [OpenTable],
}

impl<'a, K, R: Results> Call<'a, K, R> {
    /// Returns the key of the entity.
    pub fn key(&self) -> &'a K {
        self.key
    }

    /// Returns the time of the batch.
    pub fn time(&self) -> BatchTime {
        self.time
    }

    /// Returns the time of the timer that this call is for; `None` in other calls.
    pub fn timer_ms(&self) -> Option<u64> {
        self.timer_ms
    }

    /// Returns whether the entity existed before this call. It exists from the call that leaves a value other than the default, an
    /// entry or a timer, until one [removes](Self::remove) it.
    pub fn exists(&self) -> bool {
        self.exists
    }

    /// Adds a result to the stream of its type. If two streams have that type, name the place: `emit::<_, 1>(..)`.
    pub fn emit<T, const PLACE: usize>(&mut self, result: T)
    where
        R: Emits<T, PLACE>,
    {
        self.made.push(R::wrap(result));
    }

    /// Asks for a call of [`on_timer`](super::Entities::on_timer) in the first batch at or after a time, which is a batch time or
    /// milliseconds since 1970. The rules are those of [`State::set_timer`](crate::State::set_timer).
    pub fn set_timer(&mut self, at_ms: impl Into<u64>) {
        self.timers.push(TimerChange::Set(at_ms.into()));
    }

    /// Removes the timer for this time, if there is one.
    pub fn cancel_timer(&mut self, at_ms: impl Into<u64>) {
        self.timers.push(TimerChange::Cancelled(at_ms.into()));
    }

    /// Returns a copy of a row of a table, as that is after the changes of this batch.
    pub fn row<T: Key + Borrow<Q>, V: Value, Q: Serialize + ?Sized>(&self, table: Lookup<T, V>, key: &Q) -> Option<V> {
        or_fail(table.row(self.tables, key))
    }

    /// Removes the entity when this call ends: its value, all its entries and all its timers.
    pub fn remove(&mut self) {
        self.is_removed = true;
    }
}
