//! [`Group`]: collects records, and stores them together with the position after them.

use std::time::{Duration, Instant};

use millpond_connector::source::OwnedRecord;
use millpond_connector::{Error, Result};

use super::Handle;
use super::copy::Copy;
use super::position::Position;
use super::record::size_bytes;

/// Between two transactions, a group ends at this size or age.
const GROUP_BYTES: usize = 1 << 20;
const GROUP_AGE: Duration = Duration::from_millis(20);
/// Inside a transaction, a group ends at this size.
const SPLIT_BYTES: usize = 2 << 20;
/// The log takes groups of up to 8 MiB.
const ROW_LIMIT_BYTES: usize = 7 << 20;

pub(super) struct Group<'a> {
    handle: &'a Handle,
    pub(super) copy: Copy<'a>,
    /// The position after the collected records.
    pub(super) position: Position,
    pub(super) stored: Position,
    records: Vec<OwnedRecord>,
    /// The changes after `records` that the copy has not sorted yet, and their transactions.
    unsorted: Vec<OwnedRecord>,
    xids: Vec<u32>,
    bytes: usize,
    stored_at: Instant,
}

impl<'a> Group<'a> {
    pub(super) fn new(handle: &'a Handle, copy: Copy<'a>, position: Position) -> Self {
        let (records, unsorted, xids) = Default::default();
        Group {
            handle,
            copy,
            stored: position.clone(),
            position,
            records,
            unsorted,
            xids,
            bytes: 0,
            stored_at: Instant::now(),
        }
    }

    /// Adds a change of a row from the log.
    pub(super) fn add_change(&mut self, record: OwnedRecord, xid: u32) -> Result<()> {
        if self.position.copied.is_none() {
            return self.add(record);
        }
        self.count(&record)?;
        self.unsorted.push(record);
        if self.xids.last() != Some(&xid) {
            self.xids.push(xid);
        }
        Ok(())
    }

    /// Adds a record that is passed on wherever the copy is.
    pub(super) fn add(&mut self, record: OwnedRecord) -> Result<()> {
        self.sort()?;
        self.count(&record)?;
        self.records.push(record);
        Ok(())
    }

    fn count(&mut self, record: &OwnedRecord) -> Result<()> {
        let bytes = size_bytes(record);
        if bytes > ROW_LIMIT_BYTES {
            return Err(Error::configuration(format!(
                "a row has {bytes} bytes as text, and the limit is {ROW_LIMIT_BYTES}. Leave its large columns out with skip_columns()"
            )));
        }
        self.bytes += bytes;
        Ok(())
    }

    fn sort(&mut self) -> Result<()> {
        if let Some(copied) = self.position.copied.as_ref().filter(|_| !self.unsorted.is_empty()) {
            self.records.extend(self.copy.sort(
                std::mem::take(&mut self.unsorted),
                &self.xids,
                copied,
                self.position.ceiling.as_deref(),
            )?);
            self.xids.clear();
        }
        Ok(())
    }

    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.bytes + bytes <= SPLIT_BYTES
    }

    /// Returns whether the group should be stored, if no transaction is open.
    pub(super) fn is_due(&self) -> bool {
        // The first parts of a transaction wait for its end.
        self.stored.partial != self.position.partial
            || self.bytes >= GROUP_BYTES
            || (self.bytes > 0 && self.stored_at.elapsed() >= GROUP_AGE)
    }

    /// Blocks until records and position are durable. `may_divide` lets a batch end here even inside a transaction.
    pub(super) fn store(&mut self, may_divide: bool) -> Result<()> {
        self.sort()?;
        if !self.records.is_empty() || self.position != self.stored {
            let position = self.position.encode(self.position.partial.is_some() && !may_divide)?;
            self.handle.store_batch_with_position(&self.records, &position)?;
            self.stored.clone_from(&self.position);
            self.records.clear();
        }
        (self.bytes, self.stored_at) = (0, Instant::now());
        Ok(())
    }
}
