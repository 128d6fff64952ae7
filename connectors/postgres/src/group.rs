//! All Postgres sinks of a context on one database: one connection, one transaction.
//!
//! Each sink begins and prepares. The last one to prepare adds the cursors, the first one to commit commits for all.
//! Only the cursors show whether a transaction was committed. After a failure of the connection, the next transaction
//! begins after [`Group::fence`] has read them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_connector::sink::{Cursor, Records, SinkStart};
use millpond_connector::{Error, ErrorKind, Result};

use crate::cursors::Cursors;
use crate::options::{Options, difference};
use crate::session::Session;
use crate::table::Table;
use crate::target::Target;

/// Number of prepared statements for a table after which all are prepared again. Each set of columns has one.
const STATEMENTS_LIMIT: usize = 100;

/// The groups of one context.
#[derive(Default)]
pub(crate) struct Groups(Mutex<Vec<Arc<Group>>>);

pub(crate) struct Group {
    /// Server and database. One database can have several addresses.
    database: String,
    options: Options,
    cursors: Cursors,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    session: Option<Session>,
    /// In the order of the program, which is that of their statements.
    targets: Vec<(String, Target)>,
    /// From the last fence.
    epochs: BTreeMap<String, i64>,
    committed: BTreeMap<String, Cursor>,
    /// The tables know which columns their sinks have filled in committed transactions.
    knows_filled: bool,
    /// Number of fences so far.
    generation: u64,
    transaction: Transaction,
}

#[derive(Default)]
enum Transaction {
    /// None is open, and the outcome of the last one is known.
    #[default]
    None,
    /// The sinks that have begun, with their cursors once they are prepared.
    Open(BTreeMap<String, Option<Cursor>>),
    /// Committed. These sinks have not called commit yet.
    Committed(BTreeSet<String>),
    /// Known only after the next fence.
    Unknown,
}

impl Groups {
    /// Returns the group of the sink's database, creating it for the first sink.
    pub(crate) fn group(&self, options: &Options, start: &SinkStart) -> Result<Arc<Group>> {
        let mut groups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = groups.iter().find(|group| group.options.connection == options.connection).cloned();
        let group = match known {
            Some(group) => group,
            None => {
                let options = &Options { given_up: start.shared.get(), ..options.clone() };
                let session = Session::open_or_borrow(options, &start.application)?;
                let database = session.on_one_server(|| identify(&session))?;
                match groups.iter().find(|group| group.database == database) {
                    Some(group) => Arc::clone(group),
                    None => {
                        let (table, application) = (options.cursor_table.clone(), start.application.clone());
                        let cursors = Cursors { table, application, peers: start.shared.get() };
                        let state = Mutex::new(State { session: Some(session), ..State::default() });
                        let group = Arc::new(Group { database, options: options.clone(), cursors, state });
                        groups.push(Arc::clone(&group));
                        group
                    }
                }
            }
        };
        if let Some(name) = difference(&group.options, options)? {
            let what = format!(
                "{name} of table {} differs from that of table {} in the same database: they share one transaction",
                options.table, group.options.table
            );
            return Err(Error::new(ErrorKind::Configuration, what));
        }
        Ok(group)
    }
}

/// Returns an id of the database that does not depend on the address of the server.
fn identify(session: &Session) -> Result<String> {
    let sql = "SELECT system_identifier::text || '/' || current_database() FROM pg_control_system()";
    let row = session.run("cannot identify the database", session.client().query_one(sql, &[]))?;
    Ok(row.get(0))
}

impl Group {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks up the table of a sink, over a new connection if the last one is lost. Returns the newest committed cursor of the
    /// sink, without fencing.
    pub(crate) fn join(&self, options: &Options, start: &SinkStart) -> Result<Option<Cursor>> {
        let (mut state, name) = (self.state(), &start.name);
        if state.session.as_ref().is_none_or(Session::is_closed) {
            state.session = None;
            state.session = Some(Session::open_or_borrow(&self.options, &self.cursors.application)?);
        }
        if state.session.as_ref().is_some_and(Session::is_pooled) {
            state.roll_back();
        }
        let at = state.targets.iter().position(|(sink, _)| sink == name);
        let (target, cursor) = state.attempt(|state| {
            let session = state.session()?;
            session.on_one_server(|| {
                let cursor = self.cursors.peek(session)?.remove(name);
                let (target, rows) =
                    Target::open(session, options, start, at.map(|at| &state.targets[at].1), cursor.is_some())?;
                // Asked after the look at the rows, which a peer may just have written. New rows of a schema replace none.
                let sink = options.all_of.as_ref().map(|_| name.as_str());
                match rows.filter(|_| !options.is_shared) {
                    Some(error) if !self.cursors.has_committed(session, sink)? => Err(error),
                    _ => Ok((target, cursor)),
                }
            })
        })?;
        match at {
            Some(at) => state.targets[at].1 = target,
            None => state.targets.push((name.clone(), target)),
        }
        state.knows_filled = false;
        Ok(cursor)
    }

    pub(crate) fn remember(&self, sink: &str) -> Option<Vec<u8>> {
        self.state().targets.iter().find(|(name, _)| name == sink)?.1.remember()
    }

    /// Fences every earlier session and returns the cursor, which is final now. `seen` is the generation of the sink's last
    /// fence: one fence serves all sinks.
    pub(crate) fn fence(&self, sink: &str, seen: u64, start: &SinkStart) -> Result<(u64, Option<Cursor>)> {
        let mut state = self.state();
        let is_fenced = state.generation > seen
            && state.epochs.contains_key(sink)
            && matches!(state.transaction, Transaction::None | Transaction::Committed(_));
        if !is_fenced {
            state.roll_back();
            if state.session.is_none() {
                // A follower may have connected long ago.
                state.session = Some(Session::open_or_borrow(&self.options, &self.cursors.application)?);
            }
            let sinks = state.targets.iter().map(|(sink, _)| sink.clone()).collect();
            let fenced = state.attempt(|state| {
                let session = state.session()?;
                session.on_one_server(|| self.cursors.fence(session, &sinks, start))
            })?;
            millpond_connector::failpoints::reach(crate::failpoint::SINK_FENCED);
            state.generation += 1;
            state.transaction = Transaction::None;
            state.epochs = fenced.iter().map(|(sink, fenced)| (sink.clone(), fenced.epoch)).collect();
            state.committed = fenced.into_iter().filter_map(|(sink, fenced)| Some((sink, fenced.cursor?))).collect();
        }
        Ok((state.generation, state.committed.get(sink).cloned()))
    }

    pub(crate) fn begin(&self, sink: &str) -> Result<()> {
        let mut state = self.state();
        match &mut state.transaction {
            Transaction::Unknown => return Err(undecided()),
            Transaction::Open(sinks) => {
                sinks.insert(sink.to_owned(), None);
                return Ok(());
            }
            Transaction::None | Transaction::Committed(_) => {}
        }
        state.attempt(|state| state.session()?.begin(&self.cursors.mark()))?;
        state.transaction = Transaction::Open(BTreeMap::from([(sink.to_owned(), None)]));
        millpond_connector::failpoints::reach(crate::failpoint::TRANSACTION_BEGUN);
        state.attempt(|state| self.read_filled(state))
    }

    /// Tells the upserts which columns they have filled. Another task can add to them at any time.
    fn read_filled(&self, state: &mut State) -> Result<()> {
        let is_current = state.knows_filled && self.cursors.peers.ids().len() <= 1;
        if is_current || state.targets.iter().all(|(_, target)| target.single().and_then(Table::filled).is_none()) {
            return Ok(());
        }
        let mut stored = self.cursors.filled(state.session()?)?;
        for (sink, target) in &mut state.targets {
            if let Target::Table(table) = target {
                table.set_filled(stored.remove(sink).unwrap_or_default());
            }
        }
        state.knows_filled = true;
        Ok(())
    }

    pub(crate) fn write(&self, sink: &str, records: &Records) -> Result<()> {
        let mut state = self.state();
        if !matches!(state.transaction, Transaction::Open(_)) {
            return Err(undecided());
        }
        state.attempt(|State { session, targets, .. }| {
            let (Some(session), Some(at)) = (session, targets.iter().position(|(name, _)| name == sink)) else {
                return Err(undecided());
            };
            let (earlier, own) = targets.split_at_mut(at);
            let table = match &mut own[0].1 {
                Target::Schema(schema) => return schema.write(session, records),
                Target::Table(table) => table,
            };
            for record in records.iter() {
                if table.push(record.key(), record.value().unwrap_or_default(), record.note(), false) {
                    // The foreign keys and triggers of this table may need the rows of earlier ones.
                    send_all(session, if table.is_mirror() { &mut [] } else { earlier })?;
                    table.send(session, false)?;
                }
            }
            Ok(())
        })
    }

    pub(crate) fn prepare(&self, sink: &str, cursor: &Cursor) -> Result<()> {
        let mut state = self.state();
        let Transaction::Open(sinks) = &mut state.transaction else { return Err(undecided()) };
        sinks.insert(sink.to_owned(), Some(cursor.clone()));
        if sinks.values().any(Option::is_none) {
            return Ok(());
        }
        let prepared = state.attempt(|State { session, targets, transaction, epochs, .. }| {
            let (Some(session), Transaction::Open(sinks)) = (session, transaction) else { return Err(undecided()) };
            send_all(session, targets)?;
            session.set_replica("cannot turn triggers on again", false)?;
            targets.iter_mut().flat_map(|(_, target)| target.tables()).for_each(Table::forget_dropped_statements);
            // What a commit would refuse is refused now, with the name of the constraint.
            session.execute("a deferred constraint is violated", "SET CONSTRAINTS ALL IMMEDIATE")?;
            millpond_connector::failpoints::reach(crate::failpoint::OUTPUT_WRITTEN);
            self.cursors.write(session, sinks, epochs, |sink| {
                targets.iter().find(|(name, _)| name == sink)?.1.single()?.filled()
            })
        });
        if prepared.is_err() {
            state.roll_back();
        }
        prepared
    }

    pub(crate) fn commit(&self, sink: &str) -> Result<()> {
        let mut state = self.state();
        match std::mem::take(&mut state.transaction) {
            // Another sink of the group has committed.
            Transaction::Committed(mut left) => {
                left.remove(sink);
                state.transaction = Transaction::Committed(left);
                Ok(())
            }
            Transaction::Open(sinks) if sinks.values().all(Option::is_some) => {
                // Until the answer has arrived.
                state.transaction = Transaction::Unknown;
                millpond_connector::failpoints::reach(crate::failpoint::BEFORE_COMMIT);
                state.attempt(|state| state.session()?.execute("the outcome of a commit is unknown", "COMMIT"))?;
                millpond_connector::failpoints::reach(crate::failpoint::AFTER_COMMIT);
                state.targets.iter_mut().for_each(|(_, target)| target.committed());
                state.transaction =
                    Transaction::Committed(sinks.keys().filter(|name| *name != sink).cloned().collect());
                state.committed.extend(sinks.into_iter().filter_map(|(sink, cursor)| Some((sink, cursor?))));
                let has_many = |table: &mut Table| table.statements() > STATEMENTS_LIMIT;
                if state.targets.iter_mut().flat_map(|(_, target)| target.tables()).any(has_many) {
                    state.reset("DISCARD TEMP");
                }
                Ok(())
            }
            other => {
                state.transaction = other;
                Err(Error::new(ErrorKind::Program, "a batch cannot be committed before it is prepared"))
            }
        }
    }

    pub(crate) fn abort(&self, sink: &str) -> Result<()> {
        let mut state = self.state();
        match &state.transaction {
            Transaction::Open(_) => {
                state.roll_back();
                Ok(())
            }
            Transaction::Committed(left) if left.contains(sink) => {
                Err(Error::new(ErrorKind::Restart, "the batch cannot be aborted: it is committed"))
            }
            // The next fence finds out.
            Transaction::Unknown | Transaction::None | Transaction::Committed(_) => Ok(()),
        }
    }

    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.session = None;
        state.transaction = Transaction::Unknown;
    }
}

impl State {
    fn session(&self) -> Result<&Session> {
        self.session.as_ref().ok_or_else(|| Error::new(ErrorKind::Retry, "the connection to Postgres is lost"))
    }

    /// Runs a step of a transaction. Drops the connection if it is lost, or if its state is unknown.
    fn attempt<R>(&mut self, step: impl FnOnce(&mut State) -> Result<R>) -> Result<R> {
        let outcome = step(self);
        if outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Retry) {
            self.session = None;
        }
        outcome
    }

    /// Ends the open transaction, if there is one, without its output.
    fn roll_back(&mut self) {
        let is_open = matches!(self.transaction, Transaction::Open(_));
        if is_open {
            self.transaction = Transaction::None;
        }
        let discard = if self.session.as_ref().is_some_and(Session::is_pooled) { "" } else { "DISCARD TEMP" };
        self.reset(&[if is_open { "ROLLBACK; " } else { "" }, discard].concat());
    }

    /// Forgets all rows that wait and all statements. If the server does not answer, the connection is replaced.
    fn reset(&mut self, sql: &str) {
        self.targets.iter_mut().for_each(|(_, target)| target.reset());
        self.knows_filled = false;
        if let Some(session) = &self.session
            && let Err(error) = session.execute("cannot reset the connection", sql)
        {
            tracing::debug!(%error, "the connection is replaced");
            self.session = None;
        }
    }
}

fn send_all(session: &Session, targets: &mut [(String, Target)]) -> Result<()> {
    targets.iter_mut().flat_map(|(_, target)| target.tables()).try_for_each(|table| table.send(session, true))
}

fn undecided() -> Error {
    Error::new(
        ErrorKind::Retry,
        "the connection to Postgres was lost during a transaction; recovery finds out its outcome",
    )
}
