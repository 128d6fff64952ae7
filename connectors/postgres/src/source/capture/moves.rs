//! Finds the large values that the log omits when a row gets another primary key.
//!
//! They are in the state of another key, perhaps on another machine, so they come from the table. The table is newer than the log,
//! and another row can have taken the key. The source therefore reads ahead, up to the transaction that wrote what it has found.

use std::time::Instant;

use millpond_connector::incidents::Incident;
use millpond_connector::{Error, ErrorKind, Result};

use super::ahead::Fact;
use super::{ACKNOWLEDGE_INTERVAL, Capture};
use crate::source::record::{complete, fields, key_texts};

/// Maximum size of the messages that are read ahead.
const AHEAD_LIMIT_BYTES: usize = 64 << 20;

impl Capture<'_> {
    /// Returns a row with its omitted values, or as it is if it has left its new key again.
    pub(super) fn complete_moved(&mut self, relation: u32, key: &[u8], row: Vec<u8>) -> Result<Vec<u8>> {
        let at = self.relations[&relation].table;
        let table = &self.tables[at];
        self.server.wait_until_visible(&[self.transaction.xid])?;
        let condition = table.compare("=", &key_texts(key)?);
        let read = self.server.read(table, &condition, 1)?;
        let Some([_, present]) = read.rows.as_read().next() else { return Ok(row) };
        // If this is a later version of the row, the source only reads further ahead than it must.
        let sql = format!("SELECT xmin::text::oid FROM {} WHERE {condition}", table.rows);
        let writer = self.server.query(&format!("cannot read table {}", table.name), &sql)?.pop();
        let Some(writer) = writer else { return Ok(row) };
        match self.leaves_key(relation, key, writer.get(0))? {
            Some(true) => return Ok(row),
            None if !std::mem::replace(&mut self.transaction.is_unchecked, true) => {
                self.handle.report_error(format_args!(
                    "the transaction at {} has changed a primary key of table {}, and the log omits a large value. The \
                     source cannot read far enough ahead within {} MiB, so until later changes arrive, the value from the \
                     table may belong to another row. Set REPLICA IDENTITY FULL",
                    self.transaction.commit,
                    table.label,
                    AHEAD_LIMIT_BYTES >> 20
                ));
            }
            _ => {}
        }
        let detail = format!(
            "an update has changed a primary key of table {}, and the log omits a large value. The one in the table can be \
             newer",
            table.label
        );
        self.handle.incidents().note(Incident::MovedRowValue, 1, detail);
        complete(&row, present)
    }

    /// Returns whether a row leaves this key by the commit of `writer`, or `None` if the log cannot be read that far.
    fn leaves_key(&mut self, relation: u32, key: &[u8], writer: u32) -> Result<Option<bool>> {
        let mut key = fields(key)?;
        key.sort_by_key(|field| field.name);
        let leaves = Fact::Leaves(relation, key.iter().map(|field| field.value.to_text()).collect());
        let mut acknowledged = Instant::now();
        self.wire.set_backlog(false);
        while !self.ahead.has(&leaves) && !self.ahead.has(&Fact::Truncated(relation)) {
            let end = self.writer_end.filter(|(of, _)| *of == writer).map(|(_, end)| end);
            if self.ahead.has(&Fact::Committed(writer)) || end.is_some_and(|end| end <= self.ahead.reached) {
                return Ok(Some(false));
            }
            if self.ahead.bytes > AHEAD_LIMIT_BYTES || self.failure.is_some() {
                return Ok(None);
            }
            // The log does not name subtransactions, so a mark must end the search for one.
            if end.is_none() && writer != self.transaction.xid {
                self.writer_end = Some((writer, self.server.end_of_log()?));
            }
            match self.wire.take_data() {
                Ok(Some(body)) => self.ahead.push(body)?,
                Ok(None) if self.handle.is_stopped() => {
                    return Err(Error::new(ErrorKind::Stopped, "the source has stopped"));
                }
                Ok(None) => self.wire.fill()?,
                // No connection will get further, so the changes before this point must be passed on first.
                Err(error) if self.wire.lacks_object => self.failure = Some(error),
                Err(error) => return Err(error),
            }
            if acknowledged.elapsed() >= ACKNOWLEDGE_INTERVAL {
                self.wire.acknowledge(self.group.stored.lsn)?;
                acknowledged = Instant::now();
            }
        }
        Ok(Some(true))
    }
}
