//! The table of cursors: one row for each sink, written in the transaction of its output.
//!
//! Every fence gives the rows a new epoch. A commit of an older epoch finds no row to change, and fails.
//!
//! In a cluster, one more row has the epoch of the task's newest owner (CL10). Each step of a fence is a single statement that checks
//! this row, so a process that pauses between two steps holds no lock and cannot disturb its successor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millpond_connector::cluster::Peers;
use millpond_connector::sink::{Cursor, SinkStart};
use millpond_connector::{Error, ErrorKind, Result};
use postgres_protocol::escape::escape_literal;
use tokio_postgres::error::SqlState;

use crate::filled::Filled;
use crate::session::Session;

/// What `CREATE TABLE IF NOT EXISTS` answers if another session creates the table at the same moment.
const CREATED_TWICE: [SqlState; 3] =
    [SqlState::UNIQUE_VIOLATION, SqlState::DUPLICATE_TABLE, SqlState::DUPLICATE_OBJECT];

/// Name of the row with the epoch of the task. No sink can have it, because it contains a slash.
const OWNER: &str = "cluster/owner";

/// Time in which an earlier process can end its transaction behind a pool.
const LAST_CHANCE: std::time::Duration = std::time::Duration::from_secs(1);

/// Where the cursors of one application are.
pub(crate) struct Cursors {
    /// The table, as in SQL.
    pub(crate) table: String,
    pub(crate) application: String,
    pub(crate) peers: Arc<Peers>,
}

/// What a fence found: the new epoch of a sink, and its newest cursor.
pub(crate) struct Fenced {
    pub(crate) epoch: i64,
    pub(crate) cursor: Option<Cursor>,
}

impl Cursors {
    /// Returns the newest committed cursors. Takes no lock.
    pub(crate) fn peek(&self, session: &Session) -> Result<BTreeMap<String, Cursor>> {
        if !self.exists(session)? {
            return Ok(BTreeMap::new());
        }
        let sql = format!("SELECT sink, cursor FROM {} WHERE application = $1 AND cursor IS NOT NULL", self.table);
        let rows = session.run(&self.cannot("read"), session.client().query(&sql, &[&self.application]))?;
        rows.iter().map(|row| Ok((row.get(0), self.decode(row.get(1))?.1))).collect()
    }

    /// Returns whether this task or a peer has committed here, with this sink or with any.
    pub(crate) fn has_committed(&self, session: &Session, sink: Option<&str>) -> Result<bool> {
        Ok(self.exists(session)? && self.filled(session)?.keys().any(|name| sink.is_none_or(|sink| sink == name)))
    }

    /// Returns the columns that each sink has filled, in this task and in its peers.
    pub(crate) fn filled(&self, session: &Session) -> Result<BTreeMap<String, Filled>> {
        let applications = Vec::from_iter(self.peers.ids().iter().chain([&self.application]));
        let sql =
            format!("SELECT sink, cursor FROM {} WHERE application = ANY ($1) AND cursor IS NOT NULL", self.table);
        let mut all = BTreeMap::<_, Filled>::new();
        for row in session.run(&self.cannot("read"), session.client().query(&sql, &[&applications]))? {
            all.entry(row.get(0)).or_default().add(self.decode(row.get(1))?.0);
        }
        Ok(all)
    }

    /// Ends the sessions of earlier processes, gives every sink a new epoch and returns the cursors, which are final now.
    pub(crate) fn fence(
        &self,
        session: &Session,
        sinks: &BTreeSet<String>,
        start: &SinkStart,
    ) -> Result<BTreeMap<String, Fenced>> {
        if !self.exists(session)? {
            self.create(session)?;
        }
        self.claim(session, start)?;
        let is_owner = self.is_owner(start.epoch);
        if !session.is_pooled() {
            self.end_sessions(session, &is_owner)?;
        }
        self.end_marked(session, &is_owner)?;
        let names: Vec<&String> = sinks.iter().collect();
        // An earlier program may have had other sinks.
        let sql = format!(
            "UPDATE {} SET epoch = epoch + 1 WHERE application = $1 AND sink <> ALL ($2) AND sink <> '{OWNER}' \
             AND {is_owner}",
            self.table
        );
        session.run(&self.cannot("fence earlier processes with"), async {
            session.client().execute(&sql, &[&self.application, &names]).await
        })?;
        // Waits until an open transaction of an earlier session has ended.
        let sql = format!(
            "INSERT INTO {table} AS old (application, sink, epoch, pid, backend_start) SELECT $1, sink, 1, {pid}, \
             a.backend_start FROM unnest($2::text[]) AS sink, pg_stat_activity a WHERE a.pid = pg_backend_pid() \
             AND {is_owner} ORDER BY sink \
             ON CONFLICT (application, sink) DO UPDATE SET epoch = old.epoch + 1, pid = excluded.pid, backend_start = \
             excluded.backend_start RETURNING sink, epoch, cursor",
            table = self.table,
            pid = if session.is_pooled() { "NULL::int" } else { "a.pid" }
        );
        let rows = session.run(&self.cannot("fence earlier processes with"), async {
            session.client().query(&sql, &[&self.application, &names]).await
        })?;
        if rows.len() < names.len() {
            self.claim(session, start)?;
            return Err(Error::new(ErrorKind::Retry, format!("table {} was changed during a fence", self.table)));
        }
        let fenced = |row: &tokio_postgres::Row| {
            let stored = row.get::<_, Option<&[u8]>>(2).map(|bytes| self.decode(bytes)).transpose()?;
            Ok((row.get(0), Fenced { epoch: row.get(1), cursor: stored.map(|(_, cursor)| cursor) }))
        };
        rows.iter().map(fenced).collect()
    }

    /// Stores the epoch of the task, or fails if a higher one is there.
    fn claim(&self, session: &Session, start: &SinkStart) -> Result<()> {
        if start.epoch == 0 {
            return Ok(());
        }
        let sql = format!(
            "INSERT INTO {} AS old (application, sink, epoch) VALUES ($1, '{OWNER}', {}) ON CONFLICT (application, sink) DO \
             UPDATE SET epoch = greatest(old.epoch, excluded.epoch) RETURNING epoch",
            self.table, start.epoch
        );
        let row = session.run(&self.cannot("fence earlier processes with"), async {
            session.client().query_one(&sql, &[&self.application]).await
        })?;
        start
            .check_epoch(row.get::<_, i64>(0).unsigned_abs())
            .map_err(|error| error.context(format!("table {}", self.table)))
    }

    /// Returns the SQL condition that the task still has this epoch. Its lock makes the next claim wait for the statement.
    fn is_owner(&self, epoch: u64) -> String {
        match epoch {
            0 => "true".to_owned(),
            _ => format!(
                "EXISTS (SELECT FROM {} o WHERE o.application = $1 AND o.sink = '{OWNER}' AND o.epoch = {epoch} FOR SHARE)",
                self.table
            ),
        }
    }

    /// Adds the cursors to the open transaction.
    ///
    /// # Errors
    /// Another process has fenced this one.
    pub(crate) fn write<'t>(
        &self,
        session: &Session,
        cursors: &BTreeMap<String, Option<Cursor>>,
        epochs: &BTreeMap<String, i64>,
        filled: impl Fn(&str) -> Option<&'t Filled>,
    ) -> Result<()> {
        let mut rows = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (sink, cursor) in cursors {
            let Some(cursor) = cursor else { continue };
            rows.0.push(sink.as_str());
            rows.1.push(epochs.get(sink).copied().unwrap_or_default());
            rows.2.push(filled(sink).map_or_else(|| cursor.encode(), |filled| filled.encode(cursor)));
            rows.3.push(cursor.batch.as_ms() as f64 / 1000.0);
        }
        let sql = format!(
            "UPDATE {table} AS c SET cursor = new.cursor, batch = to_timestamp(new.batch) FROM unnest($2::text[], \
             $3::bigint[], $4::bytea[], $5::float8[]) AS new (sink, epoch, cursor, batch) WHERE c.application = $1 AND c.sink = \
             new.sink AND c.epoch = new.epoch",
            table = self.table
        );
        let written = session.run(&self.cannot("write the cursors to"), async {
            session.client().execute(&sql, &[&self.application, &rows.0, &rows.1, &rows.2, &rows.3]).await
        })?;
        if written == rows.0.len() as u64 {
            return Ok(());
        }
        let what = format!("application `{}` was fenced: another process with this name has started", self.application);
        Err(Error::new(ErrorKind::Retry, what))
    }

    fn exists(&self, session: &Session) -> Result<bool> {
        let sql = "SELECT to_regclass($1) IS NOT NULL";
        let row = session.run(&self.cannot("find"), session.client().query_one(sql, &[&self.table]))?;
        Ok(row.get(0))
    }

    fn create(&self, session: &Session) -> Result<()> {
        let sql = format!(
            "CREATE TABLE IF NOT EXISTS {} (application text, sink text, epoch bigint NOT NULL, batch timestamptz, cursor \
             bytea, pid integer, backend_start timestamptz, PRIMARY KEY (application, sink))",
            self.table
        );
        let request = async {
            match session.client().batch_execute(&sql).await {
                // Another application creates it at this moment.
                Err(error) if error.code().is_some_and(|code| CREATED_TWICE.contains(code)) => {
                    session.client().batch_execute(&sql).await
                }
                outcome => outcome,
            }
        };
        let what = format!(
            "cannot create the table of cursors. Create it as its owner, and grant SELECT, INSERT and UPDATE: {sql}"
        );
        session.run(&what, request)
    }

    /// Ends the sessions of this role that have fenced these cursors before. A stopped process would keep its locks.
    fn end_sessions(&self, session: &Session, is_owner: &str) -> Result<()> {
        let sql = format!(
            "SELECT count(pg_terminate_backend(pid)) FROM (SELECT DISTINCT a.pid FROM {} c JOIN pg_stat_activity a ON a.pid = \
             c.pid AND a.backend_start = c.backend_start WHERE c.application = $1 AND a.pid <> pg_backend_pid() \
             AND {is_owner}) AS earlier",
            self.table
        );
        session.run(&self.cannot("end the sessions of earlier processes in"), async {
            session.client().query_one(&sql, &[&self.application]).await.map(|_| ())
        })
    }

    /// Returns the statement by which a transaction behind a pool shows that it is of this application.
    pub(crate) fn mark(&self) -> String {
        format!("SELECT pg_advisory_xact_lock_shared({})", self.lock_keys().join(", "))
    }

    fn lock_keys(&self) -> [String; 2] {
        [&self.table, &self.application].map(|name| format!("hashtext({})", escape_literal(name)))
    }

    /// Ends the marked transactions that do not end by themselves. After each, its session may work for another client.
    fn end_marked(&self, session: &Session, is_owner: &str) -> Result<()> {
        let (what, [table, application]) =
            (self.cannot("end the transactions of earlier processes in"), self.lock_keys());
        let marked = format!(
            "pg_locks JOIN pg_stat_activity a USING (pid) WHERE locktype = 'advisory' AND objsubid = 2 AND \
             classid = {table}::oid AND objid = {application}::oid AND datname = current_database() AND usename = session_user"
        );
        let Some(open) = session.value(&what, &format!("SELECT array_agg(virtualtransaction) FROM {marked}"))? else {
            return Ok(());
        };
        std::thread::sleep(LAST_CHANCE);
        let sql = format!(
            "SELECT pg_terminate_backend(pid) FROM {marked} AND virtualtransaction = ANY ($2::text::text[]) AND $1::text <> '' AND {is_owner}"
        );
        session.run(&what, session.client().execute(&sql, &[&self.application, &open])).map(drop)
    }

    fn decode(&self, bytes: &[u8]) -> Result<(Filled, Cursor)> {
        Filled::decode(bytes).map_err(|error| error.context(format!("table {}", self.table)))
    }

    fn cannot(&self, what: &str) -> String {
        format!("cannot {what} table {}", self.table)
    }
}
