//! Surveys: before a batch may advance a watermark, the log is asked for all its partitions and their ends (ET26, ET27).
//!
//! The thread that fetches cannot tell a silent partition from one that is out of reach, and finds new ones seconds later.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use super::queues::Queues;
use crate::error::{Error, ErrorKind, Result};
use crate::source::{PlanRequest, SourceStart};

/// Maximum time that a plan waits for its survey, unless a tenth of the batch interval is less. A later plan takes a slower answer.
const WAIT_LIMIT: Duration = Duration::from_millis(100);
/// The pause after a survey is this many times its duration, which limits the load on the servers.
const PAUSE_FACTOR: u32 = 4;
/// Maximum of that pause, and the pause after a failure.
const PAUSE_LIMIT: Duration = Duration::from_secs(1);
/// Maximum time that a stop waits for the thread to close its connection.
const STOP_LIMIT: Duration = Duration::from_secs(1);
/// Minimum interval between reports of failures.
const REPORT_EVERY: Duration = Duration::from_secs(30);

/// Every partition with the offset after its newest record.
pub type Survey<K> = Vec<(K, i64)>;

/// Makes surveys on a thread, which ends after this is dropped.
pub struct Surveyor<K> {
    requests: Sender<()>,
    /// Each survey unless it has failed, and when the next one may begin.
    answers: Receiver<(Option<Survey<K>>, Instant)>,
    /// The batch whose survey is under way.
    asked_ms: Option<u64>,
    next: Instant,
}

impl<K: Ord + Send + 'static> Surveyor<K> {
    pub fn start(start: &SourceStart, mut survey: impl FnMut() -> Result<Survey<K>> + Send + 'static) -> Result<Self> {
        let ((requests, requested), (answer, answers)) = (channel(), channel());
        let events = start.events.clone();
        let body = move || {
            let mut next_report = Instant::now();
            for () in requested {
                let began = Instant::now();
                let (found, error, pause) = match survey() {
                    Ok(found) => (Some(found), None, (began.elapsed() * PAUSE_FACTOR).min(PAUSE_LIMIT)),
                    Err(error) => (None, Some(error), PAUSE_LIMIT),
                };
                let is_running = answer.send((found, Instant::now() + pause)).is_ok();
                if let Some(error) = error.filter(|_| is_running && began >= next_report) {
                    next_report = began + REPORT_EVERY;
                    events.error(error.context("the watermark waits until all partitions can be reached"));
                }
            }
            // Before `answer`, whose end a stop waits for.
            drop(survey);
        };
        let thread = std::thread::Builder::new().name(format!("survey {}", start.name)).spawn(body);
        thread
            .map_err(|error| Error::new(ErrorKind::Retry, "cannot start the thread for surveys").with_source(error))?;
        Ok(Surveyor { requests, answers, asked_ms: None, next: Instant::now() })
    }

    /// Returns the time of the newest batch that the next plan confirms, or 0. Keep the queues locked until that plan is made, so
    /// that all its records are older than its survey.
    pub fn confirm<B, O>(&mut self, request: &PlanRequest, queues: &mut Queues<K, B, O>) -> u64 {
        let mut confirmed_ms = self.receive(Duration::ZERO, queues);
        if self.asked_ms.is_none() && Instant::now() >= self.next && self.requests.send(()).is_ok() {
            self.asked_ms = Some(request.time.as_ms());
            confirmed_ms = confirmed_ms.max(self.receive((request.interval / 10).min(WAIT_LIMIT), queues));
        }
        confirmed_ms.unwrap_or(0)
    }

    /// Notes the ends from a survey. Returns its batch if the queues have all its partitions.
    fn receive<B, O>(&mut self, limit: Duration, queues: &mut Queues<K, B, O>) -> Option<u64> {
        let (survey, next) = self.answers.recv_timeout(limit).ok()?;
        let mut confirmed_ms = self.asked_ms.take();
        self.next = next;
        for (key, end) in survey? {
            match queues.partitions.get_mut(&key).filter(|queue| !queue.gone) {
                Some(queue) => queue.high = queue.high.max(end),
                None => (queues.lacks_partitions, confirmed_ms) = (true, None),
            }
        }
        confirmed_ms
    }
}

impl<K> Drop for Surveyor<K> {
    fn drop(&mut self) {
        self.requests = channel().0;
        while self.answers.recv_timeout(STOP_LIMIT).is_ok() {}
    }
}
