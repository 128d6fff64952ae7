//! One connection of the source: turns the messages of the log into records, and acknowledges what is stored.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use millpond_connector::Result;
use millpond_connector::source::OwnedRecord;

use super::catalog::{Server, Table};
use super::copy::Copy;
use super::group::Group;
use super::pgoutput::{self, Message, malformed};
use super::position::{Lsn, Position};
use super::record::{Column, Header, Kind, Layout, Value, complete, key_texts, size_bytes};
use super::{Handle, PostgresSource, login, retry, slot};

/// Time between two acknowledgements. The position of an idle table is stored as often, so that the slot follows the log.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_secs(1);
/// Changes that arrive later than this are a backlog.
const BACKLOG_AGE: Duration = Duration::from_secs(2);
/// Time between two looks at table and slot.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Connects, and captures changes until the source stops. Sets `is_loaded` when the copy and the backlog are stored.
pub(super) fn run(source: &PostgresSource, handle: &Handle, is_loaded: &AtomicBool) -> Result<()> {
    let server = &Server::open(source)?;
    let mut wire = login::replication(&source.options, &server.session)?;
    let table = &server.table(handle)?;
    let position = slot::resume(server, table, &mut wire, handle)?;
    let mut group = Group::new(handle, Copy::new(server, table), position);
    if group.position.copied.is_some() {
        group.copy.write_mark()?;
    }
    let transaction = Transaction::default();
    let mut capture = Capture {
        server,
        table,
        handle,
        group,
        transaction,
        layout: None,
        generated: Vec::new(),
        is_layout_noted: false,
        rewritten_before: None,
    };
    capture.check_membership()?;
    let mut backlog_end = match capture.group.position.copied {
        _ if is_loaded.load(Ordering::Acquire) => None,
        // The marks of the copy follow the backlog.
        Some(_) => Some(Lsn(0)),
        None => Some(server.end_of_log()?),
    };
    let (mut acknowledged, mut checked, mut newest_commit) = (Instant::now(), Instant::now(), Lsn(0));
    while !handle.is_stopped() {
        wire.fill()?;
        while let Some((tag, body)) = wire.take()? {
            match tag {
                b'd' => capture.receive(pgoutput::parse(&body)?)?,
                b'c' | b'C' => return Err(retry("the server has ended the replication")),
                _ => {}
            }
        }
        if capture.rewritten_before.is_some_and(|end| capture.group.position.lsn >= end) {
            return capture.gap("was rewritten, as by SET UNLOGGED, which takes it out of its publication");
        }
        let Transaction { is_open, commit, time_ms, .. } = capture.transaction;
        let is_time = acknowledged.elapsed() >= ACKNOWLEDGE_INTERVAL;
        let ends_load = |at: &Position| at.copied.is_none() && backlog_end.is_some_and(|end| at.lsn >= end);
        if !is_open && (is_time || capture.group.is_due() || ends_load(&capture.group.position)) {
            capture.group.store(false)?;
        }
        if ends_load(&capture.group.stored) {
            is_loaded.store(true, Ordering::Release);
            backlog_end = None;
        }
        if is_time {
            wire.acknowledge(capture.group.stored.lsn)?;
            let age = (SystemTime::UNIX_EPOCH + Duration::from_millis(time_ms)).elapsed().unwrap_or_default();
            let behind = if is_open || commit != newest_commit { age } else { Duration::ZERO };
            handle.report_behind(behind);
            // The copy waits for each of its marks.
            wire.set_backlog(behind > BACKLOG_AGE && capture.group.position.copied.is_none());
            (acknowledged, newest_commit) = (Instant::now(), commit);
        }
        if checked.elapsed() >= CHECK_INTERVAL {
            capture.check()?;
            checked = Instant::now();
        }
    }
    wire.acknowledge(capture.group.stored.lsn)
}

/// Removes the items at these ascending indices.
fn remove_at<T>(items: &mut Vec<T>, indices: &[usize]) {
    for &at in indices.iter().rev() {
        if at < items.len() {
            items.remove(at);
        }
    }
}

/// The transaction that is being received, or the last one.
#[derive(Default)]
struct Transaction {
    is_open: bool,
    commit: Lsn,
    time_ms: u64,
    xid: u32,
    /// Number of its changes of the table so far, and of those that an earlier connection has stored.
    changes: u64,
    stored_changes: u64,
    bytes: u64,
    is_divided: bool,
    is_mark: bool,
    /// Number of its changes up to its last `TRUNCATE`.
    truncated_at: Option<u64>,
}

struct Capture<'a> {
    server: &'a Server<'a>,
    table: &'a Table,
    handle: &'a Handle,
    group: Group<'a>,
    transaction: Transaction,
    /// The columns of the rows in the log.
    layout: Option<Layout>,
    /// Ascending indices of the values that a row in the log has besides these. They are published only to keep the table
    /// writable.
    generated: Vec<usize>,
    /// Whether they were compared with those of the newest record, and of the current range.
    is_layout_noted: bool,
    /// The table has a new file and only new rows. That is a gap, unless the log has a `TRUNCATE` before this position.
    rewritten_before: Option<Lsn>,
}

impl Capture<'_> {
    fn receive(&mut self, message: Message<'_>) -> Result<()> {
        let position = &mut self.group.position;
        match message {
            Message::Keepalive(sent) if !self.transaction.is_open && position.partial.is_none() => {
                position.lsn = position.lsn.max(sent);
            }
            Message::Begin { commit, time_ms, xid } => {
                let stored_changes = position.partial.filter(|(of, _)| *of == commit).map_or(0, |(_, changes)| changes);
                self.transaction =
                    Transaction { is_open: true, commit, time_ms, xid, stored_changes, ..Transaction::default() };
            }
            Message::Commit { end } => {
                (position.lsn, self.transaction.is_open) = (end, false);
                position.partial.take_if(|(commit, _)| *commit < end);
                self.accept_truncated_file()?;
                if self.transaction.is_mark {
                    self.reach_mark()?;
                } else if self.group.is_due() {
                    self.group.store(false)?;
                }
            }
            Message::Relation { table, columns } if table == self.table.id => self.describe(columns)?,
            Message::Row { table, is_update, mut old, mut new } if table == self.table.id => {
                old.iter_mut().chain(&mut new).for_each(|values| remove_at(values, &self.generated));
                self.change(|capture| capture.row(is_update, old, new))?;
            }
            Message::Truncate(tables) if tables.contains(&self.table.id) => {
                self.change(Self::truncate)?;
                self.transaction.truncated_at = Some(self.transaction.changes);
            }
            Message::Mark(content) => self.transaction.is_mark |= self.group.copy.is_mark(content),
            _ => {}
        }
        Ok(())
    }

    fn header(&self, kind: Kind) -> Header {
        let Transaction { commit, time_ms, .. } = self.transaction;
        Header { kind, lsn: commit, time_ms, generation: self.group.position.generation }
    }

    /// Adds a change unless it is stored already. The server repeats a transaction in the same order.
    fn change(&mut self, add: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.transaction.changes += 1;
        if self.transaction.changes > self.transaction.stored_changes {
            add(self)?;
            self.group.position.partial = Some((self.transaction.commit, self.transaction.changes));
        }
        Ok(())
    }

    fn describe(&mut self, mut columns: Vec<(Column, bool)>) -> Result<()> {
        let (names, position) = (self.server.generated_columns(self.table)?, &self.group.position);
        // The catalog is newer than the log, in which a column of that name may still be an ordinary one. During the copy, rows
        // must have the columns that its queries read.
        let is_captured = |column: &Column| position.copied.is_none() && position.columns.contains(column);
        let is_generated = |column: &Column| names.contains(&column.name) && !is_captured(column);
        self.generated = (0..columns.len()).filter(|at| is_generated(&columns[*at].0)).collect();
        remove_at(&mut columns, &self.generated);
        let (columns, is_logged): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
        self.layout =
            self.server.layout(self.table, columns).filter(|layout| layout.key.iter().all(|at| is_logged[*at]));
        self.is_layout_noted = false;
        if self.layout.is_some() {
            return Ok(());
        }
        self.gap("has a change without its primary key in the log")
    }

    /// Ends the connection. This part of the log stays unusable even if the table is corrected, so the next one has to see a gap.
    fn gap(&self, cause: &str) -> Result<()> {
        let position = Position { table: String::new(), ..self.group.stored.clone() };
        self.handle.store_batch_with_position(&[], &position.encode(position.partial.is_some())?)?;
        Err(retry(format!("table {} {cause}", self.server.source.options.table)))
    }

    /// Reports a change of the schema before the first record with these columns.
    fn note_columns(&mut self, columns: Vec<Column>) -> Result<()> {
        self.group.copy.range.take_if(|range| range.columns != columns);
        if columns != self.group.position.columns {
            self.check()?;
            let text = self.server.schema_change(&self.group.position.columns, &columns)?;
            self.handle.report_error(&text);
            self.group.add(self.header(Kind::SchemaChanged).record(Vec::new(), text.as_bytes()))?;
            self.group.position.columns = columns;
        }
        Ok(())
    }

    fn row<'m>(&mut self, is_update: bool, old: Option<Vec<Value<'m>>>, new: Option<Vec<Value<'m>>>) -> Result<()> {
        if !std::mem::replace(&mut self.is_layout_noted, true) {
            self.note_columns(self.layout.as_ref().ok_or_else(malformed)?.columns.clone())?;
        }
        let records = self.records(is_update, old, new)?;
        self.make_room(records.iter().flatten().map(size_bytes).sum())?;
        records.into_iter().flatten().try_for_each(|record| self.group.add_change(record, self.transaction.xid))
    }

    /// Returns the delete and the write of a row. An update of the primary key has both.
    fn records<'m>(
        &self,
        is_update: bool,
        old: Option<Vec<Value<'m>>>,
        new: Option<Vec<Value<'m>>>,
    ) -> Result<[Option<OwnedRecord>; 2]> {
        let fits = |layout: &&Layout| old.iter().chain(&new).all(|values| values.len() == layout.columns.len());
        let layout = self.layout.as_ref().filter(fits).ok_or_else(malformed)?;
        let old_key = old.as_ref().map(|old| layout.encode(&layout.key, old));
        let delete = |key| self.header(Kind::Delete).record(key, &[]);
        let Some(mut new) = new else { return Ok([old_key.map(delete), None]) };
        for (new, old) in new.iter_mut().zip(old.iter().flatten()) {
            // The old row has NULL for each column that it does not carry, and an omitted value is never NULL.
            if let (Value::Omitted, Value::Text(_)) = (*new, old) {
                *new = *old;
            }
        }
        let (key, mut row) = (layout.encode(&layout.key, &new), layout.encode(&layout.kept, &new));
        let moved_from = old_key.filter(|old| *old != key);
        if moved_from.is_some() && layout.kept.iter().any(|at| new[*at] == Value::Omitted) {
            // The omitted values are in the state of another key, perhaps on another machine, so they come from the table. If
            // they have changed since, or the row is gone, that change is still to come in the log.
            self.server.wait_until_visible(&[self.transaction.xid])?;
            let present = self.server.read(self.table, &self.table.compare("=", &key_texts(&key)?), 1)?;
            if let Some((_, present)) = present.rows.first() {
                row = complete(&row, present)?;
            }
        }
        let kind = if is_update && moved_from.is_none() { Kind::Update } else { Kind::Insert };
        Ok([moved_from.map(delete), Some(self.header(kind).record(key, &row))])
    }

    fn truncate(&mut self) -> Result<()> {
        self.make_room(0)?;
        self.group.position.generation += 1;
        self.group.copy.range = None;
        self.group.add(self.header(Kind::Truncate).record(Vec::new(), &[]))
    }

    /// Stores a part of the transaction if the group is full.
    fn make_room(&mut self, bytes: usize) -> Result<()> {
        let (transaction, limit) = (&mut self.transaction, self.server.source.transaction_limit_bytes);
        transaction.bytes += bytes as u64;
        if self.group.has_room_for(bytes) {
            return Ok(());
        }
        if transaction.bytes > limit && !std::mem::replace(&mut transaction.is_divided, true) {
            self.handle.report_error(format_args!(
                "the transaction at {} exceeds transaction_limit_bytes({limit}), and is divided among batches",
                transaction.commit
            ));
        }
        self.group.store(transaction.is_divided)
    }

    /// Stores the range that ends at this mark, in one group with the progress of the copy, and reads the next one.
    fn reach_mark(&mut self) -> Result<()> {
        self.group.store(false)?;
        if let Some(range) = self.group.copy.range.take() {
            self.note_columns(range.columns)?;
            let header = self.header(Kind::Copied);
            range.rows.into_iter().try_for_each(|(key, row)| self.group.add(header.record(key, &row)))?;
            if range.end.is_none() {
                self.group.add(self.header(Kind::CopyFinished).record(Vec::new(), &[]))?;
                tracing::info!(table = self.server.source.options.table, "the copy is complete");
            }
            self.group.position.ceiling = range.ceiling.filter(|_| range.end.is_some());
            self.group.position.copied = range.end;
            self.group.store(false)?;
        }
        self.is_layout_noted = false;
        self.group
            .position
            .copied
            .as_ref()
            .map_or(Ok(()), |copied| self.group.copy.read_range(copied, self.group.position.ceiling.as_deref()))
    }

    /// Accepts the table's new file if the transaction has truncated it, unless the file began with rows that the log lacks.
    fn accept_truncated_file(&mut self) -> Result<()> {
        let Transaction { truncated_at: Some(truncated_at), changes, xid, .. } = self.transaction else {
            return Ok(());
        };
        let Some(seen) = &mut self.group.position.membership else { return Ok(()) };
        self.server.wait_until_visible(&[xid])?;
        if let Some(now) = self.server.membership(self.table)?
            && (changes > truncated_at || !self.server.began_with_rows(self.table)?)
        {
            (seen.file, seen.xid, self.rewritten_before) = (now.file, now.xid, None);
        }
        Ok(())
    }

    fn check_membership(&mut self) -> Result<()> {
        let now = self.server.membership(self.table)?;
        match (&self.group.position.membership, &now) {
            (Some(seen), Some(now)) if seen.entries != now.entries => {
                return self.gap("has left its publication, and has returned");
            }
            _ if self.rewritten_before.is_some() => {}
            (Some(seen), Some(now)) if seen.file != now.file && !self.server.has_rows_from(self.table, seen)? => {
                self.rewritten_before = Some(self.server.end_of_log()?);
            }
            _ => self.group.position.membership = now,
        }
        Ok(())
    }

    /// Looks for what the log does not show.
    fn check(&mut self) -> Result<()> {
        if self.server.table(self.handle)?.identity != self.table.identity {
            return Err(retry(format!("the definition of table {} has changed", self.server.source.options.table)));
        }
        if self.server.find_slot()?.is_some_and(|slot| slot.status == "unreserved") {
            self.handle.report_error(format_args!(
                "replication slot {} is behind by more than max_slot_wal_keep_size. The server's next checkpoint can remove the \
                 changes after {}",
                self.server.slot, self.group.stored.lsn
            ));
        }
        self.check_membership()
    }
}
