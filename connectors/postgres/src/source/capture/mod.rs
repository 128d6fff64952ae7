//! One connection of the source: turns the messages of the log into records, and acknowledges what is stored.

mod ahead;
mod checks;
mod moves;
mod relations;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use millpond_connector::source::OwnedRecord;
use millpond_connector::{Error, Result};

use self::ahead::Ahead;
use self::relations::Relation;
use super::catalog::{Server, Table};
use super::group::Group;
use super::origin::Database;
use super::pgoutput::{self, Message, malformed};
use super::position::{Lsn, Position};
use super::record::{Column, FIRST_COPY, Header, Kind, Layout, Value, size_bytes};
use super::survey::Findings;
use super::wire::Wire;
use super::{Handle, PostgresSource, login, slot};

/// Time between two acknowledgements.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_secs(1);
/// Changes that arrive later than this are a backlog.
const BACKLOG_AGE: Duration = Duration::from_secs(2);
/// Time between two looks at table and slot.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// For this long after a start, the source helps standbys to get the slot.
const STANDBY_TIME: Duration = Duration::from_secs(30);

/// Connects, and captures changes until the source stops. Whenever `is_loaded` is clear, sets it once the copy and the
/// backlog are stored.
pub(super) fn run(source: &PostgresSource, database: &Database, handle: &Handle, is_loaded: &AtomicBool) -> Result<()> {
    let server = &Server::open(source, database, handle)?;
    let mut wire = login::replication(&source.options, &server.session)?;
    let tables = &server.tables(handle)?;
    let position = slot::resume(server, tables, &mut wire, handle)?;
    let mut capture = Capture {
        server,
        tables,
        handle,
        wire,
        ahead: Ahead::default(),
        failure: None,
        is_awaited: false,
        writer_end: None,
        group: Group::new(handle, server, tables, position)?,
        transaction: Transaction::default(),
        relations: BTreeMap::new(),
        findings: tables.iter().map(|_| None).collect(),
        counts_all: source.is_list || tables[0].is_partitioned,
    };
    (0..tables.len()).try_for_each(|at| capture.survey(at))?;
    let (mut backlog_end, began) = (None, Instant::now());
    let (mut acknowledged, mut checked, mut newest_commit) = (Instant::now(), Instant::now(), Lsn(0));
    while !handle.is_stopped() {
        if backlog_end.is_none() && !is_loaded.load(Ordering::Acquire) {
            // The marks of a copy follow the backlog.
            backlog_end = Some(if capture.group.position.is_copying() { Lsn(0) } else { server.end_of_log()? });
        }
        capture.receive_some()?;
        let Transaction { is_open, commit, time_ms, .. } = capture.transaction;
        let is_awaited = std::mem::take(&mut capture.is_awaited);
        let is_time = is_awaited || acknowledged.elapsed() >= ACKNOWLEDGE_INTERVAL;
        let ends_load = |at: &Position| !at.is_copying() && backlog_end.is_some_and(|end| at.lsn >= end);
        if !is_open && (is_awaited || capture.group.is_due() || ends_load(&capture.group.position)) {
            capture.group.store()?;
        }
        if ends_load(&capture.group.stored) {
            is_loaded.store(true, Ordering::Release);
            backlog_end = None;
        }
        if is_time {
            capture.wire.acknowledge(capture.group.stored.lsn)?;
            let age = (SystemTime::UNIX_EPOCH + Duration::from_millis(time_ms)).elapsed().unwrap_or_default();
            let behind = if is_open || commit != newest_commit { age } else { Duration::ZERO };
            handle.report_behind(behind);
            // The copy waits for each of its marks.
            capture.wire.set_backlog(behind > BACKLOG_AGE && !capture.group.position.is_copying());
            (acknowledged, newest_commit) = (Instant::now(), commit);
        }
        if checked.elapsed() >= CHECK_INTERVAL {
            capture.check()?;
            if server.has_failover && began.elapsed() < STANDBY_TIME {
                server.hasten_standbys()?;
            }
            checked = Instant::now();
        }
    }
    capture.wire.acknowledge(capture.group.stored.lsn)
}

/// The transaction that is being received, or the last one.
#[derive(Default)]
struct Transaction {
    is_open: bool,
    commit: Lsn,
    time_ms: u64,
    xid: u32,
    /// Number of its changes so far, and of those that an earlier connection has stored.
    changes: u64,
    stored_changes: u64,
    /// Whether it was reported for a value from the table that the log could not confirm.
    is_unchecked: bool,
    is_mark: bool,
}

struct Capture<'a> {
    server: &'a Server<'a>,
    tables: &'a [Table],
    handle: &'a Handle,
    wire: Wire,
    ahead: Ahead,
    /// The error of the server that follows the messages in `ahead`.
    failure: Option<Error>,
    /// The server waits until all that it has sent is acknowledged.
    is_awaited: bool,
    /// The transaction that was last searched in the log, and a position after its commit.
    writer_end: Option<(u32, Lsn)>,
    group: Group<'a>,
    transaction: Transaction,
    relations: BTreeMap<u32, Relation>,
    /// For each table, a survey that waits until the log reaches its position.
    findings: Vec<Option<(Lsn, Findings)>>,
    /// Whether the changes of other relations count too, because the next connection may capture another set of them.
    counts_all: bool,
}

impl Capture<'_> {
    /// Handles one message that was read ahead, or else those that arrive until one of them needs to read ahead.
    fn receive_some(&mut self) -> Result<()> {
        if let Some(body) = self.ahead.pop() {
            return self.receive(pgoutput::parse(&body)?);
        }
        let mut is_first = true;
        while self.ahead.bytes == 0 {
            let body = self.failure.take().map_or_else(|| self.wire.take_data(), Err);
            if self.wire.lacks_object {
                // The publication did not exist at this point of the log, so the slot can never pass it.
                self.group.store_gap(0..self.tables.len())?;
            }
            match body? {
                Some(body) => {
                    let message = pgoutput::parse(&body)?;
                    self.ahead.follow(&message);
                    self.receive(message)?;
                }
                None if is_first => self.wire.fill()?,
                None => break,
            }
            is_first = false;
        }
        Ok(())
    }

    fn receive(&mut self, message: Message<'_>) -> Result<()> {
        let position = &mut self.group.position;
        match message {
            Message::Keepalive(sent, is_awaited) if !self.transaction.is_open && position.partial.is_none() => {
                self.is_awaited |= is_awaited;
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
                self.settle()?;
                if self.transaction.is_mark {
                    self.reach_mark()?;
                } else if self.group.is_due() {
                    self.group.store()?;
                }
            }
            Message::Relation { table, columns } => self.describe(table, columns)?,
            Message::Row { table, is_update, old, new } if self.relations.contains_key(&table) => {
                self.change(|capture| capture.row(table, is_update, old, new))?;
            }
            Message::Truncate(ids) if ids.iter().any(|id| self.relations.contains_key(id)) => {
                self.change(|capture| capture.truncate(&ids))?;
            }
            Message::Row { .. } | Message::Truncate(_) => self.transaction.changes += u64::from(self.counts_all),
            Message::Mark(content) => self.transaction.is_mark |= self.group.is_mark(content),
            _ => {}
        }
        Ok(())
    }

    fn header(&self, at: usize, kind: Kind) -> Header {
        let Transaction { commit, time_ms, .. } = self.transaction;
        Header { kind, lsn: commit, time_ms, generation: self.group.position.tables[at].generation }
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

    /// Reports a change of the schema before the first record with these columns.
    fn note_columns(&mut self, at: usize, columns: Vec<Column>) -> Result<()> {
        let table = &self.tables[at];
        self.group.copies[at].range.take_if(|range| !table.are_alike(&range.columns, &columns));
        if !table.are_alike(&columns, &self.group.position.tables[at].columns) {
            let present = self.server.present_layout(table)?.columns;
            if table.was_undone(&self.group.position.tables[at].columns, &columns, &present) {
                self.rewritten(at, "a column was altered twice", true)?;
            }
            self.check()?;
            let text = self.server.schema_change(table, &self.group.position.tables[at].columns, &columns)?;
            self.handle.report_error(&text);
            self.group.add(at, self.header(at, Kind::SchemaChanged).record(Vec::new(), text.as_bytes()))?;
            self.group.position.tables[at].columns = columns;
            slot::note_readers(self.server, table, &mut self.group.position.tables[at]);
        }
        Ok(())
    }

    fn row<'m>(
        &mut self,
        id: u32,
        is_update: bool,
        old: Option<Vec<Value<'m>>>,
        new: Option<Vec<Value<'m>>>,
    ) -> Result<()> {
        let relation = self.relations.get_mut(&id).ok_or_else(malformed)?;
        let at = relation.table;
        if self.group.is_waiting(at) {
            return Ok(());
        }
        if !std::mem::replace(&mut relation.is_noted, true) {
            match relation.layout.as_ref().map(|layout| layout.columns.clone()) {
                Some(columns) => self.note_columns(at, columns)?,
                None => return self.gap(at, "has a change without its primary key in the log"),
            }
        }
        let records = self.records(id, is_update, old, new)?;
        self.make_room(records.iter().flatten().map(size_bytes).sum())?;
        records.into_iter().flatten().try_for_each(|record| self.group.add_change(at, record, self.transaction.xid))
    }

    /// Returns the delete and the write of a row. An update of the primary key has both.
    fn records<'m>(
        &mut self,
        id: u32,
        is_update: bool,
        old: Option<Vec<Value<'m>>>,
        new: Option<Vec<Value<'m>>>,
    ) -> Result<[Option<OwnedRecord>; 2]> {
        let relation = &self.relations[&id];
        let header = self.header(relation.table, Kind::Delete);
        let fits = |layout: &&Layout| old.iter().chain(&new).all(|values| values.len() == layout.columns.len());
        let layout = relation.layout.as_ref().filter(fits).ok_or_else(malformed)?;
        let old_key = old.as_ref().map(|old| layout.encode(&layout.key, old));
        let delete = |key| header.record(key, &[]);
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
            row = self.complete_moved(id, &key, row)?;
        }
        let kind = if is_update && moved_from.is_none() { Kind::Update } else { Kind::Insert };
        Ok([moved_from.map(delete), Some(Header { kind, ..header }.record(key, &row))])
    }

    fn truncate(&mut self, ids: &[u32]) -> Result<()> {
        self.make_room(0)?;
        for at in 0..self.tables.len() {
            if !ids.iter().any(|id| self.relations.get(id).is_some_and(|relation| relation.table == at)) {
                continue;
            }
            let (state, mut is_whole) = (&mut self.group.position.tables[at], true);
            for part in state.survey.parts.iter_mut().filter(|part| part.file != 0) {
                match ids.contains(&part.id) {
                    true => part.truncated = self.transaction.xid,
                    false => is_whole = false,
                }
            }
            if is_whole {
                state.generation += 1;
                self.group.copies[at].range = None;
                self.group.add(at, self.header(at, Kind::Truncate).record(Vec::new(), &[]))?;
            } else {
                self.rewritten(at, "a partition was truncated", false)?;
            }
        }
        Ok(())
    }

    /// Stores a part of the transaction if the group is full.
    fn make_room(&mut self, bytes: usize) -> Result<()> {
        if self.group.has_room_for(bytes) { Ok(()) } else { self.group.store() }
    }

    /// Stores the range that ends at this mark, in one group with the progress of the copy, and reads the next one.
    fn reach_mark(&mut self) -> Result<()> {
        self.group.store()?;
        for at in 0..self.tables.len() {
            let Some(range) = self.group.copies[at].range.take() else { continue };
            self.note_columns(at, range.columns)?;
            let header = self.header(at, Kind::Copied);
            range.rows.present().try_for_each(|[key, row]| self.group.add(at, header.record(key.to_vec(), row)))?;
            if range.end.is_none() {
                let is_first = std::mem::take(&mut self.group.position.tables[at].readers.is_first_copy);
                let body = if is_first { FIRST_COPY } else { &[] };
                self.group.add(at, self.header(at, Kind::CopyFinished).record(Vec::new(), body))?;
                tracing::info!(table = self.tables[at].label, "the copy is complete");
            }
            let state = &mut self.group.position.tables[at];
            state.ceiling = range.ceiling.filter(|_| range.end.is_some());
            state.copied = range.end;
            self.group.store()?;
        }
        self.relations.values_mut().for_each(|relation| relation.is_noted = false);
        self.group.read_range()
    }
}
