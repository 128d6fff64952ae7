//! A listener that hears all tasks of a process.

use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::guard::UserCode;

use crate::observe::listen::{
    BatchInfo, CheckpointInfo, OutputOperationInfo, ReceiverInfo, RecoveryInfo, StreamingListener,
};

/// A listener that hears all tasks of the process, one event at a time.
#[derive(Clone)]
pub(super) struct Shared(pub(super) Arc<Mutex<UserCode<Box<dyn StreamingListener>>>>);

impl Shared {
    pub(super) fn boxed(&self) -> UserCode<Box<dyn StreamingListener>> {
        UserCode::new(Box::new(self.clone()))
    }

    fn tell(&self, event: impl FnOnce(&mut dyn StreamingListener)) {
        let mut listener = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let told = listener.call(millpond_connector::guard::Place::Listener, |listener| event(&mut **listener));
        if let Err(error) = told {
            tracing::warn!(%error, "a listener failed");
        }
    }
}

impl StreamingListener for Shared {
    fn on_streaming_started(&mut self, time_ms: u64) {
        self.tell(|listener| listener.on_streaming_started(time_ms));
    }
    fn on_receiver_started(&mut self, receiver: &ReceiverInfo) {
        self.tell(|listener| listener.on_receiver_started(receiver));
    }
    fn on_receiver_error(&mut self, receiver: &ReceiverInfo) {
        self.tell(|listener| listener.on_receiver_error(receiver));
    }
    fn on_receiver_stopped(&mut self, receiver: &ReceiverInfo) {
        self.tell(|listener| listener.on_receiver_stopped(receiver));
    }
    fn on_batch_submitted(&mut self, batch: &BatchInfo) {
        self.tell(|listener| listener.on_batch_submitted(batch));
    }
    fn on_batch_started(&mut self, batch: &BatchInfo) {
        self.tell(|listener| listener.on_batch_started(batch));
    }
    fn on_batch_completed(&mut self, batch: &BatchInfo) {
        self.tell(|listener| listener.on_batch_completed(batch));
    }
    fn on_checkpoint_completed(&mut self, checkpoint: &CheckpointInfo) {
        self.tell(|listener| listener.on_checkpoint_completed(checkpoint));
    }
    fn on_recovered(&mut self, recovery: &RecoveryInfo) {
        self.tell(|listener| listener.on_recovered(recovery));
    }
    fn on_output_operation_started(&mut self, operation: &OutputOperationInfo) {
        self.tell(|listener| listener.on_output_operation_started(operation));
    }
    fn on_output_operation_completed(&mut self, operation: &OutputOperationInfo) {
        self.tell(|listener| listener.on_output_operation_completed(operation));
    }
}
