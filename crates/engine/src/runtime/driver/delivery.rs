//! Finds out which results count, and gives the sinks that lag their logged output. A row that a sink refuses then is final: only a
//! repaired target, an order or `dead_letters` gets past it.

use std::collections::BTreeSet;
use std::sync::Arc;

use millpond_connector::controls;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::{COMMAND, ON_THE_BUILDER};
use millpond_connector::sink::{Cursor, Records, SourcePositions};
use millpond_connector::source::MalformedRecord;
use millpond_connector::time::BatchTime;

use super::Driver;
use super::admin::listed;
use crate::protocol::admin::{GivenOrder, Order};
use crate::protocol::search::REASON_CHARS;
use crate::runtime::sinks::commit_queue::Order as ToSinks;
use crate::runtime::sinks::refused;
use crate::storage::results::{Sealed, Section};

/// Maximum size of a dead letter in the member topic, as JSON.
const LETTER_BYTES: usize = 800 << 10;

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
        refused::origin(self.batch, row)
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
        let mut transactions: Vec<Vec<Owed>> = Vec::new();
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
            let owed = Owed { sink: number, batch, rows: output.records, skipped: BTreeSet::new() };
            match transactions.iter_mut().find(|others| self.outputs.commit_together(others[0].sink, number)) {
                Some(others) => others.push(owed),
                None => transactions.push(vec![owed]),
            }
        }
        transactions.iter_mut().try_for_each(|all| self.commit_owed(all)).map(|()| None)
    }

    /// Commits the logged output of one transaction, without the rows that orders name, or that orders or `dead_letters` allow to skip.
    fn commit_owed(&mut self, all: &mut [Owed]) -> Result<()> {
        let is_open = |given: &GivenOrder| given.outcome.is_none() && !self.has_expired(given);
        let (letters, orders): (Vec<_>, Vec<_>) =
            self.all_orders()?.into_iter().filter(is_open).partition(|given| given.letter.is_some());
        let mut orders = Vec::from_iter(orders.into_iter().map(|given| (given, Vec::new())));
        for owed in all.iter_mut() {
            let name = self.outputs.sinks[owed.sink].name.clone();
            owed.skipped = letters.iter().filter_map(|given| refused::named_by(given, &name, owed.batch)).collect();
            for (given, skipped) in &mut orders {
                if let Some(row) = refused::named_by(given, &name, owed.batch) {
                    skipped.push(self.leave_out(owed, row, &format!("skipped by order {}", given.id))?);
                }
            }
        }
        let standing = self.calls.outside.dead_letters.get().map_or(0, |at_most| *at_most as usize);
        while let Some(refusal) = self.offer(all, None)? {
            let Some((index, row)) = self.find_refused(all)? else { return Err(self.refused(all, None, &refusal)) };
            let allows = |(given, skipped): &&mut (GivenOrder, Vec<String>)| matches!(given.order, Order::SkipFailing { at_most } if skipped.len() < at_most as usize);
            let (order, owed) = (orders.iter_mut().find(allows), &mut all[index]);
            if order.is_none() && (owed.skipped.len() >= standing || self.letter(owed, row)?.is_none()) {
                return Err(self.refused(&all[index..=index], Some(row), &refusal));
            }
            let named = self.leave_out(owed, row, &refusal.to_string())?;
            order.into_iter().for_each(|(_, skipped)| skipped.push(named.clone()));
        }
        for (mut given, skipped) in orders.into_iter().filter(|(_, skipped)| !skipped.is_empty()) {
            given.outcome = Some(format!("Skipped {}: {}", skipped.len(), listed(skipped)));
            tracing::warn!("{given}");
            self.close_with(given)?;
        }
        Ok(())
    }

    /// Leaves a row out of its sink, and returns its name. Its dead letter is durable before the sink commits without it.
    fn leave_out(&mut self, owed: &mut Owed, row: u64, reason: &str) -> Result<String> {
        let sink = self.outputs.sinks[owed.sink].name.clone();
        if owed.skipped.insert(row) {
            self.post_refused(&sink, self.letter(owed, row)?, reason)?;
        }
        Ok(format!("row {} of sink `{sink}`", owed.origin(row)))
    }

    /// Makes a row a dead letter, if the program takes those and it fits. Returns whether it is one.
    pub(super) fn post_refused(&mut self, sink: &str, row: Option<MalformedRecord>, reason: &str) -> Result<bool> {
        let letter = row.filter(|letter| self.calls.outside.dead_letters.get().is_some() && self.fits(letter));
        let Some(letter) = letter else { return Ok(false) };
        self.post_letter(sink, MalformedRecord { reason: reason.chars().take(REASON_CHARS).collect(), ..letter })?;
        Ok(true)
    }

    /// Returns whether a dead letter is small enough for the member topic.
    fn fits(&self, letter: &MalformedRecord) -> bool {
        self.member.is_none() || serde_json::to_vec(letter).is_ok_and(|json| json.len() <= LETTER_BYTES)
    }

    /// Returns a row as a dead letter, unless it is too large.
    fn letter(&self, owed: &Owed, row: u64) -> Result<Option<MalformedRecord>> {
        let (mut seen, mut letter) = (0, None);
        self.read_owed(owed, |_, records| {
            letter = letter.take().or(refused::letter(&records, &mut seen, owed.batch, row));
            Ok(())
        })?;
        Ok(letter.filter(|letter| self.fits(letter)))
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

    /// Writes the logged rows of a sink up to the `last`, and returns its cursor.
    fn write_owed(&self, owed: &Owed, last: u64, positions: &Arc<[SourcePositions]>) -> Result<(usize, Cursor)> {
        let mut seen = 0;
        self.read_owed(owed, |of, mut records| {
            refused::retain(&mut records, &mut seen, &owed.skipped, last);
            match records.is_empty() {
                true => Ok(()),
                false => self.outputs.write_now(owed.sink, (owed.batch, of), records, Arc::clone(positions)),
            }
        })?;
        let records = owed.rows.saturating_sub(owed.skipped.len() as u64);
        Ok((owed.sink, Cursor { records, ..self.cursor_at(owed.batch) }))
    }

    /// Commits the rows, or tries them with only the first rows of one sink and aborts. Returns the refusal, after which the sinks
    /// are fenced again.
    fn offer(&mut self, all: &[Owed], tried: Option<(usize, u64)>) -> Result<Option<Error>> {
        let (sink, batch) = (all[0].sink, all[0].batch);
        let positions = self.positions_after(batch);
        let shared = Arc::from(positions.clone());
        let last = |index| tried.filter(|tried| tried.0 == index).map_or(u64::MAX, |tried| tried.1);
        let written: Result<Vec<_>> =
            all.iter().enumerate().map(|(index, owed)| self.write_owed(owed, last(index), &shared)).collect();
        let outcome = written.and_then(|cursors| match tried {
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
        Ok(self.outputs.sinks[sink].cursor.as_ref().is_none_or(|cursor| cursor.batch < batch).then_some(error))
    }

    /// Returns the first refused row of the sink without whose rows the others pass. It must be able to try rows without showing them,
    /// unless only one is left.
    fn find_refused(&mut self, all: &[Owed]) -> Result<Option<(usize, u64)>> {
        if !self.outputs.sinks[all[0].sink].can_try() {
            return Ok(refused::only(all[0].rows, &all[0].skipped).map(|row| (0, row)));
        }
        for (index, owed) in all.iter().enumerate() {
            if let Some(row) = refused::first(owed.rows, |rows| Ok(self.offer(all, Some((index, rows)))?.is_some()))? {
                return Ok(Some((index, row)));
            }
        }
        Ok(None)
    }

    /// Returns the error for a refusal that no order gets past. With `row`, there is only one sink.
    fn refused(&mut self, all: &[Owed], row: Option<u64>, refusal: &Error) -> Error {
        self.admin.advice = None;
        self.list_owed(all);
        let (name, place) = (|owed: &Owed| &self.outputs.sinks[owed.sink].name, self.place());
        let range = |owed: &Owed| format!("{} to {} of `{}`", owed.origin(1), owed.origin(owed.rows), name(owed));
        let (which, named) = match row.map(|row| all[0].origin(row)) {
            Some(origin) => (format!("row {origin}"), format!("{} {origin}", name(&all[0]))),
            None => (format!("the rows {}", listed(all.iter().map(range).collect())), "SINK ROW".into()),
        };
        let rest = format!(", and start again. `{COMMAND} records {place}` lists the rows");
        refused::advised(refusal, &which, (&place, &named), &rest)
    }
}
