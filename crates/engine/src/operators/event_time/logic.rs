//! What each keyed operator over event time defines.

use std::any::Any;
use std::sync::Arc;

use millpond_connector::error::Result;

use crate::compute::exec::Task;
use crate::compute::rdd::Value;
use crate::graph::Graph;
use crate::graph::run::BatchRun;
use crate::operators::calls::{Due, Show};
use crate::operators::state::{AnyOperator, Item, Overflow, PageTable, Pages, Part};

/// Results with their times.
pub(super) type Made<U> = Vec<(u64, U)>;

/// What an operator keeps back until the watermark passes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Holds {
    Windows,
    Records,
    /// The watermark only lets it forget.
    Nothing,
}

/// Further state of a partition, which is kept if the task succeeds.
pub(super) trait Locked: Any {
    fn stage(self: Box<Self>, task: &Task);
}

/// What an operator does with the state of a key. All times are in ms.
pub(super) trait Rules<V>: Send + Sync + 'static {
    /// The kind of operator, in checkpoints.
    const KIND: &'static str;
    /// Whether [`complete`](Self::complete) asks [`Call::due`] before it calls a function. Otherwise its results are screened.
    const SCREENS: bool = false;
    /// Whether an order drops the whole row of a key. Not if that has records of a table, or ones that only wait for their turn.
    const FORGETS_ROWS: bool = true;
    /// Whether a late record passes [`repeats`](Self::repeats) first.
    const CHECKS_LATE: bool = false;
    /// Gives a result to its dead letter.
    const SHOW: Show<Self::Output> = |_| None;
    type State: Value + Default;
    type Output: Send + 'static;
    /// The items of up to two timelines in the state. An unused one has `u64`.
    type First: Item;
    type Second: Item;

    /// Returns where the row of a key has values of the program.
    fn parts() -> Vec<Part>;

    /// Returns the same for the pages of each timeline that is used.
    fn pages() -> Vec<Vec<Part>> {
        Vec::new()
    }

    /// Makes the operator obey orders to drop the state of a key. It gets its rows, and the pages of its second timeline.
    fn obey(_: &Graph<'_>, _: Arc<dyn AnyOperator>, _: Arc<PageTable<Self::Second>>) {}

    /// Describes the settings that a stored state depends on. A start with others is refused.
    fn settings(&self) -> String;

    fn holds(&self) -> Holds {
        Holds::Windows
    }

    /// Returns how far the table has come that the operator waits for. Its keys are then due by that time, and not by the watermark.
    fn table_ms(&self, _: &BatchRun) -> Result<Option<u64>> {
        Ok(None)
    }

    /// Locks what each [`Call`] of a task gets.
    fn lock(&self, _partition: usize, _: &Task) -> Result<Option<Box<dyn Locked>>> {
        Ok(None)
    }

    fn can_be_late(_: &V) -> bool {
        true
    }

    /// Returns whether a record came too late. `watermark_ms` is that before the batch.
    fn is_late(&self, _: Option<&Self::State>, time_ms: u64, watermark_ms: u64) -> bool {
        time_ms < watermark_ms
    }

    /// Returns whether a late record only repeats another one. If it does not and `is_kept`, later ones can repeat it.
    fn repeats(&self, _: &mut Self::State, _time_ms: u64, _is_kept: bool, _: &mut CallOf<Self, V>) -> bool {
        false
    }

    /// Returns the result of a record that the watermark passes in this batch, if it needs no change of the state. Otherwise returns the record.
    fn pass(_: Option<&Self::State>, _time_ms: u64, value: V) -> Result<Self::Output, V> {
        Err(value)
    }

    /// Adds a record that is not late.
    fn add(&self, state: &mut Self::State, time_ms: u64, value: V, call: &mut CallOf<Self, V>);

    /// Returns the watermark at which the state is due. 0: in this batch, even without a watermark. `None`: it waits for nothing.
    fn due_ms(&self, state: &Self::State) -> Option<u64>;

    /// Returns whether a state that waits for nothing can be dropped.
    fn is_empty(&self, _: &Self::State) -> bool {
        true
    }

    /// Puts out and drops what is complete at a watermark. Afterwards the state is due later than that.
    fn complete(
        &self,
        state: &mut Self::State,
        key: &[u8],
        watermark_ms: u64,
        call: &mut CallOf<Self, V>,
    ) -> Result<()>;
}

/// What a call gets besides the state of its key.
pub(super) struct Call<A: Item, B: Item, U> {
    /// The watermark before the batch, and the time up to which keys are due in it.
    pub(super) before_ms: u64,
    pub(super) after_ms: u64,
    /// The time of the newest record, once the input has run to its end.
    pub(super) ended_ms: Option<u64>,
    /// The pages of the key's timelines.
    pub(super) first: Overflow<A>,
    pub(super) second: Overflow<B>,
    pub(super) locked: Option<Box<dyn Locked>>,
    pub(super) out: Made<U>,
    pub(super) due: Due,
}

pub(super) type CallOf<R, V> = Call<<R as Rules<V>>::First, <R as Rules<V>>::Second, <R as Rules<V>>::Output>;

impl<A: Item, B: Item, U> Call<A, B, U> {
    #[inline]
    pub(super) fn select(&mut self, key: &[u8]) {
        self.first.iter_mut().for_each(|pages| pages.select(key));
        self.second.iter_mut().for_each(|pages| pages.select(key));
    }

    /// Keeps the changes of the pages and of further state if the task succeeds.
    pub(super) fn stage(&mut self, task: &Task) {
        if let Some(pages) = self.first.take() {
            task.stage(pages);
        }
        if let Some(pages) = self.second.take() {
            task.stage(pages);
        }
        if let Some(locked) = self.locked.take() {
            locked.stage(task);
        }
    }

    /// Returns the number of items in the key's pages, if the call has changed it.
    #[inline]
    pub(super) fn paged(&mut self) -> Option<u64> {
        let has_changed =
            self.first.as_ref().is_some_and(Pages::has_changed) || self.second.as_ref().is_some_and(Pages::has_changed);
        has_changed
            .then(|| (self.first.as_mut().map_or(0, Pages::len) + self.second.as_mut().map_or(0, Pages::len)) as u64)
    }
}
