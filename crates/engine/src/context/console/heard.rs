//! What the console remembers of earlier batches: errors, malformed records, the worst delay, and how event time has moved.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_console::{EventTime, Problem, ProblemKind};

use crate::observe::listen::{BatchInfo, OperatorInfo, ReceiverInfo, StreamingListener};
use millpond_connector::clock::Clock;
use millpond_connector::source::without_record;

/// Maximum number of different problems that are kept.
const KEPT: usize = 100;
/// The worst delay is that of this time.
const WORST_MS: u64 = 10 * 60 * 1000;
/// Number of an operator's batches with input that say whether its records are late now.
const RECENT: usize = 5;

#[derive(Clone)]
pub(super) struct Heard {
    clock: Arc<dyn Clock>,
    kept: Arc<Mutex<Kept>>,
}

#[derive(Default)]
struct Kept {
    /// Those that are the same are counted.
    problems: Vec<Problem>,
    /// The end and the delay of each batch that no later one has exceeded.
    delays: VecDeque<(u64, u64)>,
    event_times: BTreeMap<Arc<str>, (EventTime, Recent)>,
}

/// The number of records and that of the late ones, for each recent batch.
type Recent = VecDeque<(u64, u64)>;

impl Kept {
    fn add_delay(&mut self, end_ms: u64, delay_ms: u64) {
        self.delays.retain(|(earlier_ms, longer_ms)| *longer_ms > delay_ms && earlier_ms + WORST_MS > end_ms);
        self.delays.push_back((end_ms, delay_ms));
    }

    fn add_event_time(&mut self, operator: &OperatorInfo, end_ms: u64) {
        let (time, recent) = self.event_times.entry(operator.name.clone()).or_default();
        let records = operator.records.max(operator.late_records);
        if records > 0 {
            recent.truncate(RECENT - 1);
            recent.push_front((records, operator.late_records));
            time.standing_ms = Some([time.standing_ms.map_or(end_ms, |[first_ms, _]| first_ms), end_ms]);
        }
        time.standing_ms.take_if(|_| operator.watermark_ms > time.watermark_ms);
        (time.operator, time.watermark_ms) = (operator.name.to_string(), operator.watermark_ms);
        time.held_back_by = operator.held_back_by.as_deref().unwrap_or_default().into();
        (time.recent_records, time.recently_dropped) =
            recent.iter().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
    }
}

impl Heard {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Heard { clock, kept: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all problems, the newest first.
    pub(super) fn problems(&self) -> Vec<Problem> {
        self.lock().problems.clone()
    }

    pub(super) fn worst_delay_ms(&self, now_ms: u64) -> u64 {
        self.lock().delays.iter().find(|(end_ms, _)| end_ms + WORST_MS > now_ms).map_or(0, |(_, delay_ms)| *delay_ms)
    }

    /// Late records count as dropped here, also if the program keeps them.
    pub(super) fn event_times(&self) -> Vec<EventTime> {
        self.lock().event_times.values().map(|(time, _)| time.clone()).collect()
    }

    fn add(&self, kind: ProblemKind, stage: &str, text: &str, example: Option<&str>, count: u64) {
        let (now_ms, text) = (self.clock.now_ms(), without_record(text));
        let kept = &mut self.lock().problems;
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

impl StreamingListener for Heard {
    fn on_receiver_error(&mut self, receiver: &ReceiverInfo) {
        let text = receiver.error.as_deref().unwrap_or("an error without a text");
        self.add(ProblemKind::Error, &receiver.source, text, None, 1);
    }

    fn on_batch_completed(&mut self, batch: &BatchInfo) {
        let (end_ms, mut kept) = (batch.end_ms.unwrap_or_default(), self.lock());
        kept.add_delay(end_ms, batch.phases_ms().iter().sum());
        // Batches without any task of an operator say nothing about its event time.
        let timed = batch
            .operators
            .iter()
            .filter(|operator| operator.watermark_ms.is_some() || operator.held_back_by.is_some());
        timed.for_each(|operator| kept.add_event_time(operator, end_ms));
        drop(kept);
        if let Some(failure) = &batch.failure {
            self.add(ProblemKind::Error, "", failure, None, 1);
        }
        for input in batch.inputs.iter().filter(|input| input.malformed > 0) {
            let example = input.malformed_example.as_deref();
            self.add(ProblemKind::Malformed, &input.source, "malformed records", example, input.malformed);
        }
    }
}
