//! Decides where reading continues: at the stored position if the slot still has everything after it, otherwise with a new copy.
//!
//! The source acknowledges only stored positions. A slot that is ahead of the stored position therefore has another reader.

use millpond_connector::remedy::SKIP_LOSS;
use millpond_connector::source::{DataLoss, OwnedRecord};
use millpond_connector::{Error, ErrorKind, Result};
use postgres_protocol::escape::escape_identifier;

use super::catalog::{Server, Table};
use super::pgoutput::malformed;
use super::position::{Lsn, Position, Readers, TableState};
use super::record::{Header, Kind};
use super::wire::Wire;
use super::{Handle, retry};

const REPLACED: &str = "the table, its primary key, its skipped columns, its replica identity or its publication was replaced, or \
                        the table may have been out of the publication for a while";

pub(super) struct Slot {
    confirmed: Lsn,
    /// The column `wal_status`.
    pub(super) status: String,
    /// The column `invalidation_reason` of version 17 and later.
    invalidation: String,
    /// Standbys get a copy of it.
    has_failover: bool,
}

/// The answer to `IDENTIFY_SYSTEM`.
struct System {
    id: String,
    timeline: u32,
    end: Lsn,
}

/// Starts replication, and returns the position from which it runs, with a state for each table.
pub(super) fn resume(server: &Server<'_>, tables: &[Table], wire: &mut Wire, handle: &Handle) -> Result<Position> {
    let mut position = Position::default();
    if let Some(stored) = handle.last_position() {
        // In a cluster, this write fails if another process has taken over. That one's slot must not be touched.
        handle.store_batch_with_position(&[], &stored)?;
        position = Position::decode(&stored)?;
    }
    let [id, timeline, end] = wire.command("IDENTIFY_SYSTEM")?;
    let system = System { id, timeline: timeline.parse().map_err(|_| malformed())?, end: Lsn::parse(&end)? };
    let (name, slot) = (&server.slot, server.find_slot()?);
    // This pipeline reads a slot only after it has stored the slot's position.
    let is_taken = position.lsn == Lsn(0) && server.is_slot_streaming()?;
    if slot.is_some() && (is_taken || position.slot != *name || position.system != system.id) {
        return Err(Error::configuration(format!(
            "replication slot {name} exists, and this pipeline has not created it. If this source had another name, keep that name, \
             or call renamed(old, new). A new slot copies all rows again, which existing state and sinks then count twice. If the \
             slot is that of another pipeline, choose another name with `slot`. Drop it only if it is unused: SELECT pg_drop_replication_slot('{name}')"
        )));
    }
    let (is_new, has_position) = (position.lsn == Lsn(0), !position.slot.is_empty());
    let of_slot = if is_new { None } else { cause_of_gap(server, wire, &position, &system, slot.as_ref())? };
    let (mut earlier, mut announcements, mut keeps_slot) = (std::mem::take(&mut position.tables), Vec::new(), false);
    for table in tables {
        let name = if server.source.is_list { table.label.clone() } else { String::new() };
        let found = earlier.extract_if(.., |state| state.name == name).next();
        let mut state = found.unwrap_or(TableState { name, ..TableState::default() });
        if is_new || state.generation == 0 {
            let is_first_copy = is_new && (state.generation == 0 && !has_position || state.readers.is_first_copy);
            announcements.extend(begin_copy(server, table, &mut state, position.lsn, "")?);
            state.readers.is_first_copy = is_first_copy;
        } else if let Some(cause) = of_slot.as_deref().or((state.identity != table.identity).then_some(REPLACED)) {
            let (label, from, to) = (&table.label, position.lsn, system.end);
            let mut gap = format!(
                "{cause}. The changes of table {label} from log position {from} to the server's position {to} are lost"
            );
            if let Some((commit, changes)) = position.partial {
                gap += &format!(", except the first {changes} of the transaction at {commit}");
            }
            report_gap(server, handle, &gap)?;
            announcements.extend(begin_copy(server, table, &mut state, position.lsn, &gap)?);
        } else {
            check_publication(server, table, &mut state, handle)?;
            keeps_slot = true;
        }
        note_readers(server, table, &mut state);
        position.tables.push(state);
    }
    (position.system, position.timeline, position.slot) = (system.id, system.timeline, name.clone());
    server.release_slot()?;
    if !keeps_slot {
        // A process that is killed before it has the new slot leaves a position of zero.
        (position.lsn, position.partial) = (Lsn(0), None);
        handle.store_batch_with_position(&announcements, &position.encode(false)?)?;
        position.lsn = server.replace_slot()?;
        handle.store_batch_with_position(&[], &position.encode(false)?)?;
    } else if !announcements.is_empty() {
        handle.store_batch_with_position(&announcements, &position.encode(position.partial.is_some())?)?;
    }
    if keeps_slot && server.has_failover && slot.is_some_and(|slot| !slot.has_failover) {
        let [] = wire.command(&format!("ALTER_REPLICATION_SLOT \"{name}\" (FAILOVER true)"))?;
    }
    let publication = escape_identifier(&server.publication).replace('\'', "''");
    let options = format!("proto_version '1', publication_names '{publication}', messages 'true'");
    let [] = wire.command(&format!("START_REPLICATION SLOT \"{name}\" LOGICAL {} ({options})", position.lsn))?;
    // The server would skip to the slot's position without a word. From here on, no other reader can move it.
    match server.find_slot()? {
        Some(slot) if slot.confirmed <= position.lsn => Ok(position),
        _ => Err(retry(format!("replication slot {name} has moved while the source connected"))),
    }
}

/// Notes which columns the program leaves out. Asks for a refresh if it reads one that it has left out before.
pub(super) fn note_readers(server: &Server<'_>, table: &Table, state: &mut TableState) {
    let unread = server.database.unread(&table.label, state.columns.iter().map(|column| &column.name));
    let before = std::mem::replace(&mut state.readers.unread, unread);
    let count = |names: &[String], name: &String| names.iter().filter(|other| *other == name).count();
    let mut names = state.columns.iter().map(|column| &column.name);
    if let Some(name) = names.find(|name| count(&state.readers.unread, name) < count(&before, name)) {
        let cause = format!("the program reads column {name} of table {} now", table.label);
        tracing::info!("{cause}, so the table is copied again");
        state.stale.get_or_insert(cause);
    }
}

/// Fails unless the program accepts gaps.
fn report_gap(server: &Server<'_>, handle: &Handle, gap: &str) -> Result<()> {
    if server.source.on_data_loss == DataLoss::Stop {
        let what = format!("{gap}. To copy the table again, start with {SKIP_LOSS}");
        return Err(Error::new(ErrorKind::Restore, what));
    }
    // The number of lost changes is unknown.
    handle.report_loss(1, format_args!("{gap}. The table is copied again"));
    Ok(())
}

/// Asks for a refresh if the publication may have withheld changes. Those that the slot has are still read.
pub(super) fn check_publication(
    server: &Server<'_>,
    table: &Table,
    state: &mut TableState,
    handle: &Handle,
) -> Result<()> {
    if !table.publication.continues(&state.publication) {
        let gap = format!(
            "publication {} was altered, and may have withheld changes of table {}",
            server.publication, table.label
        );
        report_gap(server, handle, &gap)?;
        state.stale = Some(gap);
    }
    state.publication.clone_from(&table.publication.revision);
    Ok(())
}

/// Returns why the slot cannot continue at the position, if it cannot.
fn cause_of_gap(
    server: &Server<'_>,
    wire: &mut Wire,
    position: &Position,
    system: &System,
    slot: Option<&Slot>,
) -> Result<Option<String>> {
    let name = &server.slot;
    let newest = position.partial.map_or(position.lsn, |(commit, _)| Lsn(commit.0 + 1));
    if position.system != system.id {
        return Ok(Some(format!("the server is database system {}, and was {}", system.id, position.system)));
    }
    if position.timeline != system.timeline {
        let failover = format!("there was a failover from timeline {} to {}", position.timeline, system.timeline);
        match end_of_timeline(wire, position.timeline, system.timeline)? {
            None => return Ok(Some(format!("{failover}, which does not descend from it"))),
            Some(end) if end < newest => {
                return Ok(Some(format!(
                    "{failover} at {end}, and the new server lacks what the pipeline has read since"
                )));
            }
            Some(end) if slot.is_none_or(|slot| slot.confirmed > position.lsn) => {
                return Ok(Some(format!("{failover} at {end}, and replication slot {name} has not survived it")));
            }
            Some(_) => {}
        }
    }
    Ok(match slot {
        None => Some(format!("replication slot {name} is gone")),
        Some(slot) if slot.confirmed > position.lsn => {
            let what = format!(
                "replication slot {name} is at {}, ahead of this pipeline at {}: another reader uses it, or the directory was restored \
                 from a backup. To copy the table again, drop the slot or choose another with `slot`",
                slot.confirmed, position.lsn
            );
            return Err(Error::new(ErrorKind::Restore, what));
        }
        Some(slot) if slot.invalidation == "idle_timeout" => {
            Some(format!("replication slot {name} was unused for longer than idle_replication_slot_timeout"))
        }
        Some(slot) if slot.status == "lost" => Some(format!(
            "replication slot {name} fell behind, and the server has removed its log (max_slot_wal_keep_size)"
        )),
        Some(_) if system.end < newest => Some("the server was restored to an earlier state".into()),
        Some(_) => None,
    })
}

/// Returns the position at which the history of the `current` timeline leaves an earlier one.
fn end_of_timeline(wire: &mut Wire, timeline: u32, current: u32) -> Result<Option<Lsn>> {
    if current < timeline {
        return Ok(None);
    }
    let [_file, history] = wire.command(&format!("TIMELINE_HISTORY {current}"))?;
    let end = history.lines().find_map(|line| line.strip_prefix(&format!("{timeline}\t"))?.split('\t').next());
    end.map(Lsn::parse).transpose()
}

/// Prepares a copy, and returns its announcement unless that is stored already.
fn begin_copy(
    server: &Server<'_>,
    table: &Table,
    state: &mut TableState,
    lsn: Lsn,
    gap: &str,
) -> Result<Option<OwnedRecord>> {
    let mut announcement = None;
    if state.generation == 0 || !gap.is_empty() {
        let now = server.query_one("cannot read the time", "SELECT (extract(epoch FROM now()) * 1000)::int8")?;
        let time_ms = now.get::<_, i64>(0) as u64;
        // The time keeps generations rising even if the state of a table outlives the position of its source.
        state.generation = time_ms.max(state.generation + 1);
        let header = Header { kind: Kind::CopyStarted, lsn, time_ms, generation: state.generation };
        announcement = Some(table.named(header.record(Vec::new(), gap.as_bytes())));
    }
    if state.columns.is_empty() {
        state.columns = server.present_layout(table)?.columns;
    }
    (state.copied, state.ceiling, state.is_refresh, state.stale) = (Some(Vec::new()), None, false, None);
    state.readers = Readers::default();
    state.identity.clone_from(&table.identity);
    state.publication.clone_from(&table.publication.revision);
    state.survey = server.survey(table)?.survey;
    Ok(announcement)
}

impl Server<'_> {
    fn select_of_slot(&self, what: &str, list: &str) -> Result<Option<tokio_postgres::Row>> {
        let sql = format!("SELECT {list} FROM pg_replication_slots WHERE slot_name = '{}'", self.slot);
        Ok(self.query(&format!("cannot {what} replication slot {}", self.slot), &sql)?.pop())
    }

    pub(super) fn find_slot(&self) -> Result<Option<Slot>> {
        let list = "coalesce(confirmed_flush_lsn, '0/0')::text, coalesce(wal_status, ''), \
                    coalesce(to_jsonb(pg_replication_slots) ->> 'invalidation_reason', ''), \
                    (to_jsonb(pg_replication_slots) ->> 'failover' = 'true') IS TRUE";
        let row = self.select_of_slot("read", list)?;
        row.map(|row| {
            Ok(Slot {
                confirmed: Lsn::parse(row.get(0))?,
                status: row.get(1),
                invalidation: row.get(2),
                has_failover: row.get(3),
            })
        })
        .transpose()
    }

    /// A standby keeps its copy of a new slot only when the slot has passed a list of the running transactions. The server logs one
    /// every 15 seconds, and this logs one now if the role may.
    pub(super) fn hasten_standbys(&self) -> Result<()> {
        let sql = "DO $$ BEGIN IF has_function_privilege('pg_log_standby_snapshot()', 'execute') THEN \
                   PERFORM pg_log_standby_snapshot(); END IF; END $$";
        self.session.execute("cannot log the running transactions", sql)
    }

    fn is_slot_streaming(&self) -> Result<bool> {
        let row = self.select_of_slot("read", "EXISTS (SELECT FROM pg_stat_replication WHERE pid = active_pid)")?;
        Ok(row.is_some_and(|row| row.get(0)))
    }

    /// Ends the session of an earlier process. If its machine has vanished, it would hold the slot until a timeout.
    fn release_slot(&self) -> Result<()> {
        self.wait_for("an earlier session to release the replication slot", || {
            let row = self.select_of_slot("release", "pg_terminate_backend(active_pid) IS NULL")?;
            Ok(row.is_none_or(|row| row.get(0)))
        })
    }

    /// Returns the position of the new slot. Queries see every transaction before it.
    fn replace_slot(&self) -> Result<Lsn> {
        self.select_of_slot("drop", "pg_drop_replication_slot(slot_name)")?;
        let what = format!("cannot create replication slot {}, which waits for all open transactions", self.slot);
        let failover = if self.has_failover { ", failover => true" } else { "" };
        let create =
            format!("SELECT lsn::text FROM pg_create_logical_replication_slot('{}', 'pgoutput'{failover})", self.slot);
        let lsn = Lsn::parse(self.query_one(&what, &create)?.get(0))?;
        let now: String = self.query_one(&what, "SELECT pg_current_xact_id()::text")?.get(0);
        let have_ended = format!("SELECT pg_snapshot_xmin(pg_current_snapshot()) > '{now}'");
        self.wait_for("the transactions that are older than the slot", || {
            Ok(self.query_one(&what, &have_ended)?.get(0))
        })?;
        Ok(lsn)
    }
}
