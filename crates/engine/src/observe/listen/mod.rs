//! Listeners receive events from a running context.
//!
//! `info` defines the events' content. `bus` delivers them on separate threads, so that a listener that panics, blocks
//! or stops the context never affects a batch. `progress` keeps recent batches in memory.

mod bus;
mod info;
mod progress;

pub(crate) use bus::{Bus, Event, is_listener_thread};
pub use info::{
    AccumulatorInfo, BatchInfo, CheckpointInfo, InputInfo, OperatorInfo, OutputOperationInfo, ReceiverInfo,
    RecoveryInfo,
};
pub use progress::{BatchCounts, ProgressTracker};

/// Receives events from a running context. Every method has an empty default.
///
/// Each listener has its own thread and a bounded queue. Events arrive one at a time, in the order in which they
/// happened. If more than [`LISTENER_QUEUE_LIMIT`] events are waiting, further ones are dropped, counted
/// ([`Running::lost_listener_events`](crate::Running::lost_listener_events)) and logged. A panic is logged, and the
/// listener still receives the next event. You can call [`Running::stop`](crate::Running::stop) from a listener; it
/// requests the stop and returns immediately.
///
/// A batch is submitted, started and completed once per process, regardless of retries. A batch that an earlier process
/// planned but did not commit is submitted again. Replays of committed batches produce no events.
///
/// ```
/// use millpond::listen::{BatchInfo, StreamingListener};
///
/// struct Slow;
///
/// impl StreamingListener for Slow {
///     fn on_batch_completed(&mut self, batch: &BatchInfo) {
///         if batch.total_delay_ms() > Some(5_000) {
///             eprintln!("batch {} came {:?} ms late", batch.time, batch.total_delay_ms());
///         }
///     }
/// }
/// ```
pub trait StreamingListener: Send + 'static {
    /// The context went live at `time_ms`, in milliseconds since the Unix epoch.
    fn on_streaming_started(&mut self, time_ms: u64) {
        let _ = time_ms;
    }

    /// A source has started to receive.
    fn on_receiver_started(&mut self, receiver: &ReceiverInfo) {
        let _ = receiver;
    }

    /// A source reported an error. It continues, or the context stops with that error.
    fn on_receiver_error(&mut self, receiver: &ReceiverInfo) {
        let _ = receiver;
    }

    /// A source has stopped receiving.
    fn on_receiver_stopped(&mut self, receiver: &ReceiverInfo) {
        let _ = receiver;
    }

    /// A batch has been planned, and its plan is durable.
    fn on_batch_submitted(&mut self, batch: &BatchInfo) {
        let _ = batch;
    }

    /// A batch has started computing.
    fn on_batch_started(&mut self, batch: &BatchInfo) {
        let _ = batch;
    }

    /// Every sink has committed the batch, or the context stops with an error while this batch was running.
    fn on_batch_completed(&mut self, batch: &BatchInfo) {
        let _ = batch;
    }

    /// A checkpoint has been written.
    fn on_checkpoint_completed(&mut self, checkpoint: &CheckpointInfo) {
        let _ = checkpoint;
    }

    /// The context has recovered from an error, without a restart of the process.
    fn on_recovered(&mut self, recovery: &RecoveryInfo) {
        let _ = recovery;
    }

    /// An output operation has started. Called again if the batch is retried.
    fn on_output_operation_started(&mut self, operation: &OutputOperationInfo) {
        let _ = operation;
    }

    /// An output operation has completed or failed. Its output is not committed yet.
    fn on_output_operation_completed(&mut self, operation: &OutputOperationInfo) {
        let _ = operation;
    }
}

/// Maximum number of events waiting for one listener.
pub const LISTENER_QUEUE_LIMIT: usize = 10_000;
