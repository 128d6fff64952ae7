//! The thread of a follower that reads the task log.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::engine::base::actor::{Actor, Runtime};
use crate::engine::parts::mailbox::{Message, Reporter};
use crate::engine::stored::record::TaskRecord;
use millpond_connector::cluster::Tail;
use millpond_connector::error::Result;

/// Maximum time until the thread notices that it can end.
const STEP: Duration = Duration::from_millis(200);
/// Pause between two looks in a simulation, where no step blocks.
const SIMULATED_STEP: Duration = Duration::from_millis(50);

struct Reader {
    tail: Box<dyn Tail>,
    reporter: Reporter,
    runtime: Runtime,
    wanted: Weak<()>,
    due: Option<Instant>,
}

/// Reports all records, until the returned value is dropped.
pub(super) fn read(tail: Box<dyn Tail>, name: String, runtime: &Runtime, reporter: Reporter) -> Result<Arc<()>> {
    let wanted = Arc::new(());
    let reader = Reader { tail, reporter, runtime: runtime.clone(), wanted: Arc::downgrade(&wanted), due: None };
    runtime.run(name, reader, drop).map(|()| wanted)
}

impl Actor for Reader {
    fn is_ready(&self) -> bool {
        self.due.is_none()
    }

    fn due(&self) -> Option<Instant> {
        self.due
    }

    fn step(&mut self) -> bool {
        let had_reached_end = self.tail.has_reached_end();
        let next = self.tail.next(if self.runtime.has_threads() { STEP } else { Duration::ZERO }).transpose();
        self.due = next.is_none().then(|| self.runtime.now() + SIMULATED_STEP);
        let has_failed = matches!(next, Some(Err(_)));
        if let Some(record) = next {
            self.reporter
                .send(Message::Followed(record.and_then(|record| TaskRecord::decode(&record.value)).map(Some)));
        }
        if self.tail.has_reached_end() && !had_reached_end {
            self.reporter.send(Message::Followed(Ok(None)));
        }
        !has_failed && self.wanted.strong_count() > 0
    }
}
