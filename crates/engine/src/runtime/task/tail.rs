//! The thread of a follower that reads the task log, and copies the results in it.

use std::sync::Arc;
use std::time::Duration;

use crate::runtime::mailbox::{Followed, Message, Reporter};
use crate::storage::record::{TaskRecord, as_answers, as_result};
use crate::storage::results::{Copier, Sealed};
use crate::threads::actor::Runtime;
use millpond_connector::cluster::Tail;
use millpond_connector::error::Result;
use millpond_connector::log::BatchLog;
use millpond_connector::time::BatchTime;

/// Maximum time until the thread notices that it can end.
const STEP: Duration = Duration::from_millis(200);

/// Gives each record the result that precedes it.
pub(super) struct Joiner {
    log: Arc<dyn BatchLog>,
    copier: Copier,
    result: Option<Sealed>,
}

impl Joiner {
    /// Results up to `snapshot` are passed over.
    pub(super) fn new(log: Arc<dyn BatchLog>, snapshot: BatchTime) -> Self {
        // The driver's checkpoints limit what stays in memory.
        Joiner { copier: Copier::new(log.clone(), snapshot, usize::MAX), log, result: None }
    }

    fn add(&mut self, record: &[u8]) -> Result<Option<Box<Followed>>> {
        if let Some(entry) = as_result(record) {
            self.result = self.copier.add(entry)?.map(|(_, sealed)| sealed);
        } else if as_answers(record).is_none() {
            let (record, result) = (TaskRecord::decode(record)?, self.result.take());
            return Ok(Some(Box::new(Followed { record, result, log_end: self.log.end() })));
        }
        Ok(None)
    }
}

/// Reports all records, until the returned value is dropped.
pub(super) fn read(
    mut tail: Box<dyn Tail>,
    mut joiner: Joiner,
    name: String,
    runtime: &Runtime,
    reporter: Reporter,
) -> Result<Arc<()>> {
    let reading = Arc::new(());
    let wanted = Arc::downgrade(&reading);
    let run = move || {
        while wanted.strong_count() > 0 {
            let had_reached_end = tail.has_reached_end();
            let record = tail.next(STEP).map(|record| record.filter(|_| wanted.strong_count() > 0));
            match record.and_then(|record| record.map_or(Ok(None), |record| joiner.add(&record.value))) {
                Ok(Some(followed)) => reporter.send(Message::Followed(Ok(Some(followed)))),
                Ok(None) => {}
                Err(error) => return reporter.send(Message::Followed(Err(error))),
            }
            if tail.has_reached_end() && !had_reached_end {
                reporter.send(Message::Followed(Ok(None)));
            }
        }
    };
    runtime.spawn(name, run).map(|()| reading)
}
