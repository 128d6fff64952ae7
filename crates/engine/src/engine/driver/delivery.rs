//! Finds out which results count, and gives the sinks that lag their logged output. A row that a sink refuses then is final: only a
//! repaired target or an order gets past it.

use std::collections::BTreeSet;
use std::sync::Arc;

use millpond_connector::controls;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::{COMMAND, ON_THE_BUILDER};
use millpond_connector::sink::{Cursor, Records};
use millpond_connector::time::BatchTime;

use super::Driver;
use super::on_call::listed;
use crate::engine::base::results::{Sealed, Section};
use crate::engine::parts::orders::Order as ToSinks;
use crate::orders::{GivenOrder, Order};

/// The logged output of one batch for one sink. Its rows are numbered from 1.
pub(super) struct Owed {
    pub(super) sink: usize,
    pub(super) batch: BatchTime,
    rows: u64,
    /// The rows that orders leave out.
    skipped: BTreeSet<u64>,
}

impl Owed {
    /// Returns the name of a row in messages and orders.
    pub(super) fn origin(&self, row: u64) -> String {
        format!("{}/{row}", self.batch.as_ms())
    }
}

impl Driver {
    /// Returns D, the newest batch that counts. A result counts once a sink has committed its last transactional output, or a later batch.
    fn decided(&self) -> BatchTime {
        let cursors = self.outputs.sinks.iter().filter_map(|sink| sink.cursor.as_ref()).map(|cursor| cursor.batch);
        let known = cursors.fold(self.journal.manifest.batch, BatchTime::max);
        if controls::broken("break-results-end-at-cursor") {
            return known;
        }
        let deciders = self.outputs.sinks.iter().filter(|sink| sink.is_transactional() && sink.cursor.is_some());
        let counts = |sealed: &Sealed| {
            deciders.clone().all(|sink| sealed.output(&sink.name).written <= known)
                || controls::broken("break-void-result-applied")
        };
        let by_log = self.journal.plans.results().rfind(|(_, sealed)| counts(sealed));
        by_log.map_or(known, |(batch, _)| batch.max(known))
    }

    /// Gives the fenced sinks the output that they lack of the decided batches. Returns the newest batch that all sinks have then, and
    /// whose state needs no function. `is_copy` says that the state was fetched.
    pub(super) fn deliver_results(&mut self, is_copy: bool) -> Result<BatchTime> {
        let (snapshot, decided) = (self.journal.manifest.batch, self.decided());
        let newest = self.journal.plans.results().next_back();
        let delivered = newest.map_or(snapshot, |(_, sealed)| sealed.seal.delivered).max(self.machine.reached);
        let (mut settled, mut obstacle) = (snapshot, None);
        for batch in self.with_results(decided)? {
            obstacle = self.deliver(batch, delivered)?;
            if obstacle.is_some() {
                break;
            }
            settled = batch;
        }
        self.check_replay(settled, decided, obstacle, is_copy)?;
        if settled > snapshot {
            self.close_obeyed_orders(settled)?;
        }
        Ok(settled)
    }

    /// Refuses to compute committed batches again, unless an earlier release has left them, or the program accepts it.
    fn check_replay(
        &self,
        settled: BatchTime,
        decided: BatchTime,
        obstacle: Option<String>,
        is_copy: bool,
    ) -> Result<()> {
        let Some(plan) = self.journal.plans.after(settled).next().filter(|plan| plan.last <= decided) else {
            return Ok(());
        };
        let has_begun = self.journal.manifest.additions.is_some() || !self.logs_results();
        if plan.earlier.is_some() || has_begun || self.settings.accept_changed_program {
            return Ok(());
        }
        self.resources.control.lock().cannot_replay = true;
        // A newer checkpoint may have been uploaded since.
        let kind = if is_copy && obstacle.is_none() { ErrorKind::Retry } else { ErrorKind::Restore };
        let obstacle = obstacle.unwrap_or_else(|| {
            format!(
                "{} has no result of it that fits the checkpoint of {settled}. Restore the newer checkpoint",
                self.state.directory.name()
            )
        });
        Err(Error::new(
            kind,
            format!(
                "batch {} is committed, but {obstacle}; or have the batches up to {decided} computed again, which needs their input and \
                 deterministic functions: accept_changed_program() {ON_THE_BUILDER}",
                plan.last
            ),
        ))
    }

    /// Commits a batch to the sinks that lack its output. Those without a cursor have the batches up to `delivered`.
    ///
    /// Returns what is in the way, if the result lacks the output of a sink as it encodes it.
    fn deliver(&mut self, batch: BatchTime, delivered: BatchTime) -> Result<Option<String>> {
        let mut sinks = Vec::from_iter(0..self.outputs.sinks.len());
        sinks.sort_by_key(|sink| self.outputs.rank(*sink));
        for number in sinks {
            let sink = &self.outputs.sinks[number];
            let output = self.journal.plans.result(batch).map(|sealed| sealed.output(&sink.name)).unwrap_or_default();
            let has = sink.cursor.as_ref().map(|cursor| cursor.batch).or((!sink.keeps_cursors()).then_some(delivered));
            if has.is_none_or(|has| has >= batch) || output.records == 0 {
                continue;
            }
            let name = &sink.name;
            if output.encoding == 0 {
                return Ok(Some(format!("sink `{name}` has lost its output. Restore the sink's data")));
            } else if output.encoding != sink.encoding {
                return Ok(Some(format!(
                    "sink `{name}` lacks its output, which was logged for another target or format. Start once with the former sink"
                )));
            }
            self.commit_owed(Owed { sink: number, batch, rows: output.records, skipped: BTreeSet::new() })?;
        }
        Ok(None)
    }

    /// Commits logged output, without the rows that orders name or allow to skip.
    fn commit_owed(&mut self, mut owed: Owed) -> Result<()> {
        let name = self.outputs.sinks[owed.sink].name.clone();
        let is_open = |given: &GivenOrder| given.outcome.is_none() && !self.has_expired(given);
        let mut orders =
            Vec::from_iter(self.all_orders()?.into_iter().filter(is_open).map(|given| (given, Vec::new())));
        for (given, origins) in &mut orders {
            let Order::Skip { source, record } = &given.order else { continue };
            let row = record.rsplit_once('/').and_then(|(_, row)| row.parse().ok());
            if let Some(row) = row.filter(|row| **source == *name && *record == owed.origin(*row)) {
                owed.skipped.insert(row);
                origins.push(record.clone());
            }
        }
        while let Some(refusal) = self.offer(&owed, None)? {
            let row = self.find_refused(&owed)?;
            let allows = |(given, origins): &&mut (GivenOrder, Vec<String>)| matches!(given.order, Order::SkipFailing { at_most } if origins.len() < at_most as usize);
            let Some((row, (_, origins))) = row.zip(orders.iter_mut().find(allows)) else {
                return Err(self.refused(&owed, row, &refusal));
            };
            owed.skipped.insert(row);
            origins.push(owed.origin(row));
        }
        for (mut given, origins) in orders.into_iter().filter(|(_, origins)| !origins.is_empty()) {
            origins
                .iter()
                .for_each(|origin| tracing::warn!(sink = %name, origin, order = given.id, "a row is skipped"));
            given.outcome = Some(format!("Skipped {} for sink `{name}`: {}", origins.len(), listed(origins)));
            self.close_with(given)?;
        }
        Ok(())
    }

    /// Passes the logged rows to `each`, in parts, with the batch that has produced them.
    pub(super) fn read_owed(&self, owed: &Owed, mut each: impl FnMut(BatchTime, Records) -> Result<()>) -> Result<()> {
        let Some(sealed) = self.journal.plans.result(owed.batch) else { return Ok(()) };
        sealed.read(&*self.journal.log, |section| match section {
            Section::Output { sink, of, records } if *self.outputs.sinks[owed.sink].name == *sink => {
                each(of, Records::decode(records)?)
            }
            _ => Ok(()),
        })
    }

    /// Commits the rows, or only tries the first of them and aborts. Returns the sink's refusal, after which it is fenced again.
    fn offer(&mut self, owed: &Owed, tried: Option<u64>) -> Result<Option<Error>> {
        let (sink, batch, mut row) = (owed.sink, owed.batch, 0);
        let positions = self.positions_after(batch);
        let shared = Arc::from(positions.clone());
        let written = self.read_owed(owed, |of, mut records| {
            records.retain(|| {
                row += 1;
                !owed.skipped.contains(&row) && tried.is_none_or(|tried| row <= tried)
            });
            if records.is_empty() {
                Ok(())
            } else {
                self.outputs.write_now(sink, (batch, of), records, Arc::clone(&shared))
            }
        });
        let records = owed.rows.saturating_sub(owed.skipped.len() as u64);
        let cursors = vec![(sink, Cursor { records, ..self.cursor_at(batch) })];
        let outcome = written.and_then(|()| match tried {
            None => self.outputs.commit_now(batch, cursors, shared),
            Some(_) => self.outputs.committer.ask(|answer| ToSinks::Rehearse {
                cursors,
                output: Vec::new(),
                positions,
                answer,
            })?,
        });
        let Err(error) = outcome else { return Ok(None) };
        self.outputs.abort()?;
        if !error.is_of_record() {
            return Err(error);
        }
        let fenced = self.fence_again(|_| ())?;
        self.outputs.take_cursors(fenced, self.journal.manifest.batch);
        // The answer to a commit may be an error although it has taken place.
        Ok(Some(error).filter(|_| self.outputs.sinks[sink].cursor.as_ref().is_none_or(|cursor| cursor.batch < batch)))
    }

    /// Returns the first row that the sink refuses, if it can try rows without showing them.
    fn find_refused(&mut self, owed: &Owed) -> Result<Option<u64>> {
        let sink = &self.outputs.sinks[owed.sink];
        if !sink.is_transactional() || sink.checks_in_commit {
            return Ok(None);
        }
        if self.offer(owed, Some(0))?.is_some() || self.offer(owed, Some(owed.rows))?.is_none() {
            return Ok(None);
        }
        let (mut good, mut bad) = (0, owed.rows);
        while bad > good + 1 {
            let middle = good.midpoint(bad);
            if self.offer(owed, Some(middle))?.is_some() { bad = middle } else { good = middle }
        }
        Ok(Some(bad))
    }

    /// Returns the error for a refusal that no order gets past.
    fn refused(&mut self, owed: &Owed, row: Option<u64>, refusal: &Error) -> Error {
        self.on_call.advice = None;
        self.list_owed(owed);
        let (name, place) = (&self.outputs.sinks[owed.sink].name, self.place());
        let (which, origin) = match row.or((owed.rows == 1).then_some(1)) {
            Some(row) => (format!("row {}", owed.origin(row)), owed.origin(row)),
            None => (format!("one of the rows {} to {}", owed.origin(1), owed.origin(owed.rows)), "ROW".into()),
        };
        let what = format!(
            "{refusal}.\nThe batch is committed elsewhere, so a changed program cannot change {which}. Repair the target, or leave the \
             row out of this sink with `{COMMAND} skip {place} {name} {origin}`, and start again. `{COMMAND} records {place}` lists the rows"
        );
        Error::new(refusal.kind(), what)
    }
}
