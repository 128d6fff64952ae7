//! [`Epoch`]: a fencing token for effects outside of sinks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Graph;

/// A number that rises with each new owner of a task in a cluster, from [`Graph::epoch`].
#[derive(Clone, Debug, Default)]
pub struct Epoch(Arc<AtomicU64>);

impl Epoch {
    /// Returns the epoch of this process for its task. It is 0 without a cluster, and until the process owns the task.
    ///
    /// ```
    /// assert_eq!(millpond::Epoch::default().get(), 0);
    /// ```
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, epoch: u64) {
        self.0.store(epoch, Ordering::Relaxed);
    }
}

impl Graph<'_> {
    /// Returns a fencing token for the function of `for_each_rdd`.
    ///
    /// A process that was paused can write after its successor. Store the epoch with each value,
    /// and let the other system refuse lower ones.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(graph: &Graph<'g>, orders: DStream<'g, u64>) {
    /// let (task, epoch) = (graph.task_number(), graph.epoch());
    /// orders.per_task().for_each_rdd(move |orders, _| {
    ///     let (count, epoch) = (orders.count()?, epoch.get());
    ///     println!("UPDATE load SET orders = {count}, epoch = {epoch} WHERE task = {task} AND epoch <= {epoch}");
    ///     Ok(())
    /// });
    /// # }
    /// ```
    pub fn epoch(&self) -> Epoch {
        self.with_parts(|parts| parts.epoch.clone())
    }
}
