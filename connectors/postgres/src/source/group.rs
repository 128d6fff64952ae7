//! [`Group`]: collects records, and stores them together with the position after them.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::time::{Duration, Instant};

use millpond_connector::remedy::option;
use millpond_connector::source::OwnedRecord;
use millpond_connector::{Error, Result};

use super::Handle;
use super::catalog::{Server, Table};
use super::copy::Copy;
use super::position::Position;
use super::record::size_bytes;

/// Between two transactions, a group ends at this size or age. In a store, the age is the batch interval.
const GROUP_BYTES: usize = 1 << 20;
const GROUP_AGE: Duration = Duration::from_millis(20);
/// A position without records is stored when the log has grown by one of the server's files, or after this time.
const QUIET_BYTES: u64 = 16 << 20;
const QUIET_AGE: Duration = Duration::from_secs(150);
/// Inside a transaction, a group ends at this size.
const SPLIT_BYTES: usize = 2 << 20;
/// The log takes groups of up to 8 MiB.
const ROW_LIMIT_BYTES: usize = 7 << 20;

pub(super) struct Group<'a> {
    handle: &'a Handle,
    server: &'a Server<'a>,
    tables: &'a [Table],
    /// One for each table. At most one has a range.
    pub(super) copies: Vec<Copy<'a>>,
    /// The content of the mark that the copies wait for. Other sources and earlier connections write marks too.
    mark: Option<String>,
    /// The position after the collected records.
    pub(super) position: Position,
    pub(super) stored: Position,
    records: Vec<OwnedRecord>,
    /// The changes after `records` that the copies have not sorted yet, with their tables, and their transactions.
    unsorted: Vec<(usize, OwnedRecord)>,
    xids: Vec<u32>,
    bytes: usize,
    stored_at: Instant,
}

impl<'a> Group<'a> {
    /// Continues the copies that are unfinished.
    pub(super) fn new(
        handle: &'a Handle,
        server: &'a Server<'a>,
        tables: &'a [Table],
        position: Position,
    ) -> Result<Self> {
        let (records, unsorted, xids) = Default::default();
        let mut group = Group {
            handle,
            server,
            tables,
            copies: tables.iter().map(|table| Copy::new(server, table)).collect(),
            mark: None,
            stored: position.clone(),
            position,
            records,
            unsorted,
            xids,
            bytes: 0,
            stored_at: Instant::now(),
        };
        group.write_mark().map(|()| group)
    }

    /// Writes a mark if a copy needs one.
    fn write_mark(&mut self) -> Result<()> {
        if self.mark.is_some() || !self.position.is_copying() {
            return Ok(());
        }
        let mark = format!("{} {:016x}", self.server.slot, RandomState::new().hash_one(std::process::id()));
        let sql = format!("SELECT pg_logical_emit_message(true, 'millpond', '{}'::text)", self.mark.insert(mark));
        self.server.session.execute("cannot write a mark into the log", &sql)
    }

    pub(super) fn is_mark(&self, content: &[u8]) -> bool {
        self.mark.as_ref().is_some_and(|mark| mark.as_bytes() == content)
    }

    /// At a mark, reads the next range of the first table that is not copied yet.
    pub(super) fn read_range(&mut self) -> Result<()> {
        let mut copies = self.copies.iter_mut().zip(&self.position.tables);
        if let Some((copy, state)) = copies.find(|(_, state)| state.copied.is_some()) {
            copy.read_range(state.copied.as_deref().unwrap_or_default(), state.ceiling.as_deref())?;
        }
        self.mark = None;
        self.write_mark()
    }

    /// Begins a copy during which all changes of the table are passed on.
    pub(super) fn begin_refresh(&mut self, at: usize) -> Result<()> {
        let state = &mut self.position.tables[at];
        (state.copied, state.is_refresh) = (Some(Vec::new()), true);
        self.copies[at] = Copy::new(self.server, &self.tables[at]);
        self.write_mark()
    }

    /// Returns whether the table waits for its first range, which will see the results of all changes so far.
    pub(super) fn is_waiting(&self, at: usize) -> bool {
        let state = &self.position.tables[at];
        state.copied.as_ref().is_some_and(Vec::is_empty) && !state.is_refresh && self.copies[at].range.is_none()
    }

    /// Adds a change of a row from the log.
    pub(super) fn add_change(&mut self, at: usize, record: OwnedRecord, xid: u32) -> Result<()> {
        if self.position.tables[at].copied.is_none() && self.unsorted.is_empty() {
            return self.add(at, record);
        }
        self.count(at, &record)?;
        self.unsorted.push((at, record));
        if self.xids.last() != Some(&xid) {
            self.xids.push(xid);
        }
        Ok(())
    }

    /// Adds a record that is passed on wherever the copy is.
    pub(super) fn add(&mut self, at: usize, record: OwnedRecord) -> Result<()> {
        self.sort()?;
        self.count(at, &record)?;
        self.records.push(self.tables[at].named(record));
        Ok(())
    }

    fn count(&mut self, at: usize, record: &OwnedRecord) -> Result<()> {
        let bytes = size_bytes(record) + self.tables[at].key_prefix.len();
        if bytes > ROW_LIMIT_BYTES {
            return Err(Error::configuration(format!(
                "a row of table {} has {bytes} bytes as text, and the limit is {ROW_LIMIT_BYTES}. \
                 Leave its large columns out with {way_out}",
                self.tables[at].label,
                way_out = option("skip_columns", "")
            )));
        }
        self.bytes += bytes;
        Ok(())
    }

    fn sort(&mut self) -> Result<()> {
        if self.unsorted.is_empty() {
            return Ok(());
        }
        self.server.wait_until_visible(&std::mem::take(&mut self.xids))?;
        let mut is_passed = vec![true; self.unsorted.len()];
        for (at, state) in self.position.tables.iter().enumerate() {
            let Some(copied) = &state.copied else { continue };
            let own = self.unsorted.iter().zip(&mut is_passed).filter(|((table, _), _)| *table == at);
            let (changes, flags): (Vec<_>, Vec<_>) = own.map(|((_, change), flag)| (change, flag)).unzip();
            let is_copied = self.copies[at].sort(&changes, copied, state.ceiling.as_deref())?;
            flags.into_iter().zip(is_copied).for_each(|(flag, is_copied)| *flag = is_copied || state.is_refresh);
        }
        let passed = self.unsorted.drain(..).zip(is_passed).filter(|(_, is_passed)| *is_passed);
        self.records.extend(passed.map(|((at, record), _)| self.tables[at].named(record)));
        Ok(())
    }

    /// Makes the next connection find a gap in these tables. This one must end.
    pub(super) fn store_gap(&mut self, tables: Range<usize>) -> Result<()> {
        self.stored.tables[tables].iter_mut().for_each(|state| state.identity.clear());
        self.handle.store_batch_with_position(&[], &self.stored.encode(self.stored.partial.is_some())?)
    }

    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.bytes + bytes <= SPLIT_BYTES
    }

    /// Returns whether the group should be stored, if no transaction is open.
    pub(super) fn is_due(&self) -> bool {
        let age = if self.server.source.is_remote { self.handle.batch_interval().max(GROUP_AGE) } else { GROUP_AGE };
        let is_quiet = self.bytes == 0;
        // The first parts of a transaction wait for its end.
        self.stored.partial != self.position.partial
            || self.bytes >= GROUP_BYTES
            || self.stored_at.elapsed() >= if is_quiet { QUIET_AGE } else { age }
            || is_quiet && self.position.lsn.0 >= self.stored.lsn.0 + QUIET_BYTES
    }

    /// Blocks until records and position are durable.
    pub(super) fn store(&mut self) -> Result<()> {
        self.sort()?;
        if !self.records.is_empty() || self.position != self.stored {
            let position = self.position.encode(self.position.partial.is_some())?;
            self.handle.store_batch_with_position(&self.records, &position)?;
            self.stored.clone_from(&self.position);
            self.records.clear();
        }
        (self.bytes, self.stored_at) = (0, Instant::now());
        Ok(())
    }
}
