//! The thread of a follower that reads the task log.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::base::actor::Runtime;
use crate::engine::parts::mailbox::{Message, Reporter};
use crate::engine::stored::record::RecordReader;
use millpond_connector::cluster::Tail;
use millpond_connector::error::Result;

/// Maximum time until the thread notices that it can end.
const STEP: Duration = Duration::from_millis(200);

/// Reports all records, until the returned value is dropped.
pub(super) fn read(mut tail: Box<dyn Tail>, name: String, runtime: &Runtime, reporter: Reporter) -> Result<Arc<()>> {
    let reading = Arc::new(());
    let wanted = Arc::downgrade(&reading);
    let run = move || {
        let mut reader = RecordReader::default();
        while wanted.strong_count() > 0 {
            let had_reached_end = tail.has_reached_end();
            match tail.next(STEP) {
                Ok(Some(record)) => {
                    if let Some(record) = reader.read(&record.value).transpose() {
                        reporter.send(Message::Followed(record.map(Some)));
                    }
                }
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
