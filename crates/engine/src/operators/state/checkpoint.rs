//! Per-stream checkpoint intervals.

use std::time::Duration;

use crate::graph::stream::DStream;

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Requests a checkpoint of this stream's state at least this often. The interval must be a multiple of the
    /// stream's [`slide`](DStream::slide); otherwise opening the context fails.
    ///
    /// A checkpoint always covers the whole directory at one batch. The shortest interval therefore applies to all
    /// streams, including the context's own [`checkpoint_interval`](crate::Builder::checkpoint_interval). It cannot be
    /// changed after the start (case E6), because streams do not outlive their description.
    ///
    /// ```
    /// # use millpond::{DStream, seconds};
    /// # fn f<'g>(words: DStream<'g, (String, u64)>) -> DStream<'g, (String, u64)> {
    /// words.fold_state("totals", 0, |total, one| total + one).checkpoint(seconds(5))
    /// # }
    /// ```
    pub fn checkpoint(self, interval: Duration) -> DStream<'g, T> {
        let slide_ms = self.slide_ms;
        let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX);
        let whole = interval.subsec_nanos().is_multiple_of(1_000_000);
        if interval_ms == 0 || !interval_ms.is_multiple_of(slide_ms) || !whole {
            self.graph.fail(format!(
                "checkpoint({interval:?}) of `{}`: it must be a multiple of the stream's slide, {:?}, and not below it",
                self.label,
                self.slide()
            ));
        } else {
            self.graph.checkpoint_every(interval);
        }
        self
    }
}
