//! The application's cursor topic: compacted, with one partition. Each batch writes one record per sink, in its
//! transaction.

use std::collections::BTreeMap;

use millpond_connector::Result;
use millpond_connector::sink::Cursor;

use super::own_topic::{OwnTopic, Purpose};

/// Small segments that are compacted early, because a start reads the whole topic.
pub(crate) const CURSOR_TOPIC: Purpose = Purpose {
    name: "cursor topic",
    policy: "compact",
    otherwise: "cursors would eventually be deleted",
    settings: &[
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("delete.retention.ms", "600000"),
    ],
};

/// The newest cursor of each sink.
pub(super) type Cursors = BTreeMap<String, Cursor>;

impl OwnTopic {
    /// Returns the cursors that can be read now. Does not wait for open transactions.
    pub(super) fn peek_cursors(&self) -> Result<Cursors> {
        let mut newest = Cursors::new();
        self.read_committed(&mut |_, sink, cursor| add(&mut newest, sink, cursor))?;
        Ok(newest)
    }

    /// Returns the cursors after every transaction is decided.
    pub(super) fn read_cursors(&self) -> Result<Cursors> {
        let mut newest = Cursors::new();
        self.read_all(&mut |_, sink, cursor| add(&mut newest, sink, cursor))?;
        let batches: Vec<_> = newest.iter().map(|(sink, cursor)| (sink, cursor.batch)).collect();
        tracing::debug!(topic = self.topic(), ?batches, "read the cursors");
        Ok(newest)
    }
}

/// Adds a cursor. The newest one has the largest batch, or is the last one for the same batch. A new deployment that has taken
/// over the sink may start at an earlier batch.
fn add(newest: &mut Cursors, sink: &[u8], cursor: &[u8]) -> Result<()> {
    let cursor = Cursor::decode(cursor)?;
    let known = newest.entry(String::from_utf8_lossy(sink).into_owned()).or_insert_with(|| cursor.clone());
    if cursor.batch >= known.batch || cursor.deployment != known.deployment {
        *known = cursor;
    }
    Ok(())
}
