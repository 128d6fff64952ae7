//! Windows whose functions can fail: an example of operators in a crate of their own.
//!
//! [`TryReduceByWindow`] is the built-in `reduce_by_window`, rewritten on public items of `millpond`. Unlike the built-in
//! one, it takes a function that returns a `Result`. A trait makes it available as a method of any stream.

use std::time::Duration;

use millpond::rdd::Value;
use millpond::{BatchTime, BoxError, DStream};

/// Adds [`try_reduce_by_window`](TryReduceByWindow::try_reduce_by_window) to streams.
pub trait TryReduceByWindow<T> {
    /// Reduces the records of the last `length` to one, after each batch. An empty window produces no element. An error
    /// fails the task, like a panic.
    ///
    /// `length` must be a multiple of the stream's slide; otherwise the context does not open.
    /// `name` identifies the window in the checkpoint. The function must be associative.
    ///
    /// ```
    /// use fallible_windows::TryReduceByWindow;
    /// use millpond::prelude::*;
    ///
    /// fn revenue(cents: DStream<'_, u64>) -> DStream<'_, u64> {
    ///     cents.try_reduce_by_window("revenue", |a, b| a.checked_add(b).ok_or("the sum overflows"), minutes(10))
    /// }
    /// ```
    fn try_reduce_by_window<E: Into<BoxError>>(
        self,
        name: &str,
        f: impl Fn(T, T) -> Result<T, E> + Clone + Send + Sync + 'static,
        length: Duration,
    ) -> Self;
}

impl<T: Value> TryReduceByWindow<T> for DStream<'_, T> {
    fn try_reduce_by_window<E: Into<BoxError>>(
        self,
        name: &str,
        f: impl Fn(T, T) -> Result<T, E> + Clone + Send + Sync + 'static,
        length: Duration,
    ) -> Self {
        let slide = self.slide();
        if length.is_zero() || !length.as_nanos().is_multiple_of(slide.as_nanos()) {
            // An operator returns a stream, so the graph collects its errors. `open` returns them.
            self.graph().fail(format!("the length of `{name}` is {length:?}, which is no multiple of {slide:?}"));
        }
        let (of_partition, of_batch, of_window) = (f.clone(), f.clone(), f);
        // The description contains what affects the output. If it changes, old and new results cannot be mixed unnoticed.
        self.named(name, &format!("try_reduce_by_window of {length:?}"))
            .try_map_partitions(move |records| try_reduce(records, &of_partition))
            .coalesce(1)
            .try_map_partitions(move |reduced| try_reduce(reduced, &of_batch))
            // The state is one list under one key: the reduced value of each batch in the window, oldest first.
            .map(|reduced| ((), reduced))
            .update_state_by_key_with(&format!("{name}.batches"), move |now, (), reduced, batches| {
                let mut batches: Vec<(BatchTime, T)> = batches.unwrap_or_default();
                batches.retain(|(time, _)| now.since(*time) < length);
                batches.extend(reduced.map(|value| (now, value)));
                (!batches.is_empty()).then_some(batches)
            })
            .try_map_partitions(move |state| {
                let batches = state.flat_map(|((), batches)| batches);
                try_reduce(batches.map(|(_, value)| value), &of_window)
            })
    }
}

/// Reduces values in order. Returns `None` if there are none.
fn try_reduce<T, E>(mut values: impl Iterator<Item = T>, f: impl Fn(T, T) -> Result<T, E>) -> Result<Option<T>, E> {
    values.next().map(|first| values.try_fold(first, f)).transpose()
}
