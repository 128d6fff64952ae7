//! Finds out when plans have reached the ends that the partitions of a log had at one moment, for `Pacing::is_loaded`.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;

use super::run::Buffer;
use super::shared::Shared;
use super::survey::Survey;
use crate::error::Result;
use crate::source::SourceEvents;

/// Maximum time that a plan waits for the ends. A later plan takes a slower answer.
const WAIT_LIMIT: Duration = Duration::from_millis(100);
/// Pause after a failed request.
const PAUSE: Duration = Duration::from_secs(1);

/// The progress of a source towards the ends. It asks for them only if it is needed.
pub struct Load<K> {
    survey: Arc<dyn Fn() -> Result<Survey<K>> + Send + Sync>,
    events: SourceEvents,
    answer: Option<Receiver<Survey<K>>>,
    /// The ends that are not reached yet.
    ends: Option<Survey<K>>,
}

impl<K: Ord + Clone + Send + 'static> Load<K> {
    pub fn new(events: &SourceEvents, survey: impl Fn() -> Result<Survey<K>> + Send + Sync + 'static) -> Self {
        Load { survey: Arc::new(survey), events: events.clone(), answer: None, ends: None }
    }

    pub fn is_complete<B: Buffer, O>(&mut self, shared: &Shared<K, B, O>) -> bool {
        if self.ends.is_none() {
            self.ends = match self.answer.as_ref().map(Receiver::try_recv) {
                None | Some(Err(TryRecvError::Disconnected)) => self.ask(),
                Some(answer) => answer.ok(),
            };
        }
        let Some(ends) = &mut self.ends else { return false };
        let mut queues = shared.queues();
        ends.retain(|(key, end)| queues.partitions.get(key).is_none_or(|queue| !queue.gone && queue.next < *end));
        let is_complete = ends.is_empty();
        if ends.iter().any(|(key, _)| !queues.partitions.contains_key(key)) {
            // The partition is new or deleted. Either the next discovery has it, or the next survey does not.
            (queues.lacks_partitions, self.ends) = (true, None);
        }
        is_complete
    }

    /// Forgets the ends, so that the next call asks again.
    pub fn reset(&mut self) {
        (self.answer, self.ends) = (None, None);
    }

    fn ask(&mut self) -> Option<Survey<K>> {
        let ((sender, answer), survey, events) = (channel(), self.survey.clone(), self.events.clone());
        let body = move || match survey() {
            Ok(ends) => drop(sender.send(ends)),
            Err(error) => {
                events.error(error.context("joins wait until the end of their table is known"));
                std::thread::sleep(PAUSE);
            }
        };
        // Without a thread, the channel is disconnected, and the next call tries again.
        let _ = std::thread::Builder::new().name("end of a table".into()).spawn(body);
        self.answer.insert(answer).recv_timeout(WAIT_LIMIT).ok()
    }
}
