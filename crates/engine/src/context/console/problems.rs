//! The errors and malformed records that the console shows.

use std::sync::{Arc, Mutex, PoisonError};

use millpond_console::{Problem, ProblemKind};

use crate::observe::listen::{BatchInfo, ReceiverInfo, StreamingListener};
use millpond_connector::clock::Clock;
use millpond_connector::source::without_record;

/// Maximum number of different problems that are kept.
const KEPT: usize = 100;

/// Collects problems, and counts those that are the same.
#[derive(Clone)]
pub(super) struct Problems {
    clock: Arc<dyn Clock>,
    kept: Arc<Mutex<Vec<Problem>>>,
}

impl Problems {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Problems { clock, kept: Arc::default() }
    }

    /// Returns all problems, the newest first.
    pub(super) fn newest(&self) -> Vec<Problem> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn add(&self, kind: ProblemKind, stage: &str, text: &str, example: Option<&str>, count: u64) {
        let (now_ms, text) = (self.clock.now_ms(), without_record(text));
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let known = kept.iter().position(|problem| problem.stage == stage && problem.text == text);
        let mut problem = match known {
            Some(index) => kept.remove(index),
            None => Problem { kind, stage: stage.to_owned(), text, first_ms: now_ms, ..Problem::default() },
        };
        (problem.count, problem.last_ms) = (problem.count + count, now_ms);
        problem.example = example.unwrap_or_default().to_owned();
        kept.insert(0, problem);
        kept.truncate(KEPT);
    }
}

impl StreamingListener for Problems {
    fn on_receiver_error(&mut self, receiver: &ReceiverInfo) {
        let text = receiver.error.as_deref().unwrap_or("an error without a text");
        self.add(ProblemKind::Error, &receiver.source, text, None, 1);
    }

    fn on_batch_completed(&mut self, batch: &BatchInfo) {
        if let Some(failure) = &batch.failure {
            self.add(ProblemKind::Error, "", failure, None, 1);
        }
        for input in batch.inputs.iter().filter(|input| input.malformed > 0) {
            let example = input.malformed_example.as_deref();
            self.add(ProblemKind::Malformed, &input.source, "malformed records", example, input.malformed);
        }
    }
}
