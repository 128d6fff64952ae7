//! The application's cursor topic: compacted, with one partition. Each batch writes one record per sink, in its
//! transaction.

use std::collections::{BTreeMap, BTreeSet};

use millpond_connector::Result;
use millpond_connector::sink::Cursor;

use super::own_topic::OwnTopic;

/// The newest cursor of each sink.
pub(super) type Cursors = BTreeMap<String, Cursor>;

impl OwnTopic {
    /// Returns the cursors of these sinks that can be read now. Does not wait for open transactions.
    pub(super) fn peek_cursors(&self, sinks: &BTreeSet<String>) -> Result<Cursors> {
        self.read_newest(false, sinks, add)
    }

    /// Returns the cursors of these sinks after every transaction is decided.
    pub(super) fn read_cursors(&self, sinks: &BTreeSet<String>) -> Result<Cursors> {
        let mut newest = self.read_newest(true, sinks, add)?;
        // Whether those of removed sinks are found depends on their age.
        newest.retain(|sink, _| sinks.contains(sink));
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
