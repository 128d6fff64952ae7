//! The outputs of a context: what the driver knows about its sinks, and the committer that owns them.
//!
//! A trailing sink takes no part in commits. Its `courier` owns it, and `trailing` is the driver's handle of that.

pub(crate) mod barriers;
pub(crate) mod commit_queue;
pub(crate) mod committer;
pub(crate) mod courier;
pub(crate) mod cursors;
pub(crate) mod refused;
pub(crate) mod trailing;

use std::sync::Arc;
use std::time::Duration;

use self::commit_queue::{Feed, Order};
use self::committer::{Committer, NamedSink};
use self::trailing::TrailingSink;
use super::mailbox::{Message, Reporter};
use crate::graph::epoch::Epoch;
use crate::graph::output::OutputTarget;
use crate::graph::parts::SinkEntry;
use crate::observe::at_work::AtWork;
use crate::operators::program::Program;
use crate::protocol::manifest::{Manifest, SinkState};
use crate::protocol::settings::Settings;
use crate::storage::journal::Journal;
use crate::storage::refusals::SINK;
use crate::storage::results::{OpenResult, Section};
use crate::threads::actor::Runtime;
use millpond_connector::error::Result;
use millpond_connector::guard::Place;
use millpond_connector::log::BatchPlan;
use millpond_connector::sink::{Cursor, Guarantee, Records, Shared, SinkCapabilities, SourcePositions};
use millpond_connector::time::BatchTime;

/// Smaller output of a task is never divided.
const LEAST_PIECE_BYTES: usize = 2 << 20;

pub(crate) struct Outputs {
    pub(crate) sinks: Vec<SinkInfo>,
    pub(crate) committer: Committer,
    /// They are not in `sinks`.
    pub(crate) trailing: Vec<TrailingSink>,
    /// Data shared by the sinks, kept across recoveries.
    pub(crate) shared: Arc<Shared>,
    /// How much output the sinks may hold in memory.
    pub(crate) buffer_bytes: u64,
    /// Whether all sinks can commit several batches together.
    pub(crate) shares_commits: bool,
    /// Sinks are fenced with it.
    pub(crate) epoch: Epoch,
}

/// The driver's information about a sink, which is owned by the committer.
pub(crate) struct SinkInfo {
    pub(crate) name: Arc<str>,
    pub(crate) description: String,
    /// A hash of [`Sink::encoding`](millpond_connector::sink::Sink::encoding).
    pub(crate) encoding: u64,
    pub(crate) guarantee: Guarantee,
    /// See [`Sink::transaction`](millpond_connector::sink::Sink::transaction).
    pub(crate) transaction: Option<u64>,
    pub(crate) checks_in_commit: bool,
    takes_pieces: bool,
    /// Its cursor at the last recovery.
    pub(crate) cursor: Option<Cursor>,
    pub(crate) introduced: bool,
    /// The sink was missing from the program at the newest checkpoint, so its cursor may be older than that.
    pub(crate) has_returned: bool,
    /// The newest computed batch with output for it.
    pub(crate) written: BatchTime,
    /// Records computed since the last commit command.
    pub(crate) uncommitted_records: u64,
}

impl SinkInfo {
    /// Asks a sink for its properties. `introduced` are the sinks that are in the log.
    fn of(
        entry: SinkEntry,
        manifest: &Manifest,
        introduced: &[String],
        parts: &Program,
        at_work: &AtWork,
    ) -> Result<(SinkInfo, NamedSink)> {
        let about = entry
            .sink
            .ask(Place::SinkDescribe, |sink| (sink.describe(), sink.encoding(), sink.guarantee(), sink.capabilities()));
        let (
            description,
            encoding,
            guarantee,
            SinkCapabilities { takes_several_batches: shares, takes_pieces, checks_in_commit, .. },
        ) = about.map_err(|error| error.context(format!("sink `{}`", entry.name)))?;
        let kept = manifest.sink(&entry.name);
        let is_introduced =
            kept.is_some_and(|kept| kept.introduced) || introduced.iter().any(|name| **name == *entry.name);
        let info = SinkInfo {
            name: entry.name.clone(),
            encoding: xxhash_rust::xxh3::xxh3_64(&encoding),
            description,
            guarantee,
            checks_in_commit,
            takes_pieces,
            cursor: None,
            transaction: None,
            introduced: !kept.is_some_and(|kept| kept.absent) && is_introduced,
            has_returned: kept.is_some_and(|kept| kept.absent),
            written: kept.map(|kept| kept.written).unwrap_or_default(),
            uncommitted_records: 0,
        };
        let SinkEntry { name, sink, .. } = entry;
        let at_work = at_work.clone();
        Ok((
            info,
            NamedSink {
                name,
                sink,
                shares,
                is_transactional: guarantee == Guarantee::Transactional,
                begun: None,
                busy: Duration::ZERO,
                at_work,
                incidents: parts.graph.incidents.clone(),
            },
        ))
    }

    /// Returns whether the sink stores a cursor; at-least-once sinks do not.
    pub(crate) fn keeps_cursors(&self) -> bool {
        self.guarantee != Guarantee::AtLeastOnce
    }

    pub(crate) fn is_transactional(&self) -> bool {
        self.guarantee == Guarantee::Transactional
    }

    /// Returns whether the sink refuses rows before it shows any, so that some can be tried.
    pub(crate) fn can_try(&self) -> bool {
        self.is_transactional() && !self.checks_in_commit
    }

    /// Returns whether the sink still has to commit a batch.
    fn is_to_commit(&self, batch: BatchTime) -> bool {
        self.cursor.as_ref().is_none_or(|cursor| cursor.batch < batch)
    }
}

impl Outputs {
    /// Starts the committer with the graph's sinks.
    pub(crate) fn start(
        parts: &mut Program,
        manifest: &Manifest,
        introduced: &[String],
        runtime: &Runtime,
        settings: &Settings,
        reporter: Reporter,
        at_work: &AtWork,
    ) -> Result<Self> {
        let (entries, epoch) = (std::mem::take(&mut parts.graph.sinks), parts.graph.epoch.clone());
        let mut sinks = Vec::with_capacity(entries.len());
        let mut named = Vec::with_capacity(entries.len());
        for entry in entries {
            let (info, sink) = SinkInfo::of(entry, manifest, introduced, parts, at_work)?;
            sinks.push(info);
            named.push(sink);
        }
        let mut trailing = Vec::new();
        for (entry, trail) in std::mem::take(&mut parts.graph.trailing).into_iter().zip(&parts.calls.trails) {
            // No batch waits for its calls, so the status does not show them with the others.
            let sink = SinkInfo::of(entry, manifest, introduced, parts, &AtWork::default())?;
            trailing.push(TrailingSink::new(sink, trail.clone()));
        }
        // A shared commit waits for the running batch, which may wait for a service.
        let shares_commits = parts.calls.in_flight.is_empty() && named.iter().all(|sink| sink.shares);
        let report = move |outcome| reporter.send(Message::Outcome(outcome));
        let committer = Committer::start(runtime, named, settings, report)?;
        Ok(Outputs {
            sinks,
            committer,
            trailing,
            shared: parts.graph.shared_by_sinks.clone(),
            buffer_bytes: settings.limits.output,
            shares_commits,
            epoch,
        })
    }

    /// Returns whether the program has a sink of this name, trailing or not.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.sinks.iter().chain(self.trailing.iter().map(|sink| &sink.info)).any(|sink| *sink.name == *name)
    }

    /// Returns the place of a sink in a commit.
    ///
    /// Records for other machines commit first: no sink may have a batch whose plan only this machine knows (CL18). Sinks that can
    /// still refuse a record follow, so that an order can leave it out everywhere. Those without transactions come last.
    pub(crate) fn rank(&self, sink: usize) -> (bool, bool, bool) {
        (!self.sinks[sink].is_transactional(), !self.is_for_records(sink), !self.sinks[sink].checks_in_commit)
    }

    /// Returns whether the result of a batch has the output of a sink. That of the first transaction is not needed, because no result
    /// counts without it.
    pub(crate) fn is_logged(&self, sink: usize, batch: BatchTime) -> bool {
        let own = &self.sinks[sink];
        let first = (0..self.sinks.len()).min_by_key(|number| self.rank(*number)).unwrap_or(sink);
        own.is_to_commit(batch) && !(self.commit_together(first, sink) && own.is_transactional())
    }

    pub(crate) fn commit_together(&self, one: usize, other: usize) -> bool {
        let transaction = self.sinks[one].transaction;
        one == other || transaction.is_some() && transaction == self.sinks[other].transaction
    }

    /// Returns the logged output that the sinks without transactions get with the commit of the batches in a range.
    pub(crate) fn held_back(&self, journal: &Journal, after: BatchTime, until: BatchTime) -> Option<Feed> {
        let sinks = self.sinks.iter().enumerate().filter(|(_, sink)| !sink.is_transactional() && sink.written > after);
        let sinks = Vec::from_iter(sinks.map(|(number, sink)| (number, sink.name.clone())));
        if sinks.is_empty() {
            return None;
        }
        let plans = journal.plans.after(after).take_while(|plan| plan.last <= until);
        let results = Vec::from_iter(plans.filter_map(|plan| journal.plans.result(plan.last).cloned()));
        let log = journal.log.clone();
        Some(Box::new(move |write| {
            let mut each = |section: Section<'_>| {
                let Section::Output { sink, of, records } = section else { return Ok(()) };
                let waiting = sinks.iter().find(|(_, name)| **name == *sink);
                waiting.map_or(Ok(()), |(number, _)| write(*number, of, Records::decode(records)?))
            };
            results.iter().try_for_each(|result| result.read(&*log, &mut each))
        }))
    }

    /// Writes logged output of the batch `of`, to be committed with `batch`, and waits.
    pub(crate) fn write_now(
        &self,
        sink: usize,
        (batch, of): (BatchTime, BatchTime),
        records: Records,
        positions: Arc<[SourcePositions]>,
    ) -> Result<()> {
        self.committer.ask(|answer| Order::WriteNow { batch, of, sink, records, positions, answer })?
    }

    /// Commits cursors with what was written for them, and waits.
    pub(crate) fn commit_now(
        &mut self,
        batch: BatchTime,
        mut cursors: Vec<(usize, Cursor)>,
        positions: Arc<[SourcePositions]>,
    ) -> Result<()> {
        cursors.sort_by_key(|(sink, _)| self.rank(*sink));
        self.committer.ask(|answer| Order::CommitNow { batch, cursors: cursors.clone(), positions, answer })??;
        for (number, cursor) in cursors {
            self.sinks[number].cursor = self.sinks[number].keeps_cursors().then_some(cursor);
        }
        Ok(())
    }

    /// Returns where the tasks of a batch send their output. Sinks that have already committed the batch get none.
    pub(crate) fn targets(
        &self,
        incarnation: u64,
        plan: &BatchPlan,
        positions: Vec<SourcePositions>,
        result: Option<&Arc<OpenResult>>,
    ) -> Vec<Arc<OutputTarget>> {
        let batch = plan.last;
        let (queue, positions): (_, Arc<[SourcePositions]>) = (self.committer.queue(), positions.into());
        let target = |(number, sink): (usize, &SinkInfo)| {
            let Some(queue) = queue.clone().filter(|_| sink.is_to_commit(batch)) else {
                return OutputTarget::unused();
            };
            let positions = positions.clone();
            let (name, result) = (sink.name.clone(), result.filter(|_| self.is_logged(number, batch)).cloned());
            let is_held_back = result.is_some() && !sink.is_transactional();
            let write = move |of, records| {
                result.iter().for_each(|result| result.add_output(&name, of, &records));
                if !is_held_back {
                    queue.write(incarnation, batch, of, number, records, positions.clone());
                }
            };
            let piece_bytes =
                if sink.takes_pieces { (self.buffer_bytes as usize / 2).max(LEAST_PIECE_BYTES) } else { usize::MAX };
            OutputTarget::in_pieces(Some(Box::new(write)), piece_bytes)
        };
        self.sinks.iter().enumerate().map(target).collect()
    }

    /// Notes how many records a computed batch has sent to each sink.
    pub(crate) fn computed(&mut self, batch: BatchTime, sent: &[u64]) {
        for (sink, records) in self.sinks.iter_mut().zip(sent) {
            sink.uncommitted_records += records;
            if *records > 0 || *sink.name == *SINK {
                sink.written = batch;
            }
        }
    }

    /// Returns the sink for the records that other machines read, with its number.
    fn records(&self) -> Option<(usize, &SinkInfo)> {
        self.sinks.iter().enumerate().find(|(_, sink)| *sink.name == *SINK)
    }

    /// Whether this is the sink for the records that other machines read.
    pub(crate) fn is_for_records(&self, sink: usize) -> bool {
        self.records().is_some_and(|(number, _)| number == sink)
    }

    /// Returns the cursor of the newest record that was committed before the last recovery.
    pub(crate) fn recorded(&self) -> Option<&Cursor> {
        self.records()?.1.cursor.as_ref()
    }

    /// Writes records for other machines, which the next [`commit_now`](Self::commit_now) commits.
    pub(crate) fn record(&self, batch: BatchTime, records: Records) -> Result<()> {
        self.records().map_or(Ok(()), |(sink, _)| self.write_now(sink, (batch, batch), records, Arc::default()))
    }

    /// Commits records for other machines outside of any batch, and waits. `cursor` repeats the newest committed one.
    pub(crate) fn append_record(&self, records: Records, cursor: Cursor) -> Result<()> {
        let Some((sink, _)) = self.records() else { return Ok(()) };
        self.committer.ask(|answer| Order::Append { sink, records, cursor, answer })?
    }

    /// Lets the sinks complete their committed output. No batch may follow.
    pub(crate) fn finish(&self) -> Result<()> {
        let trailing = self.close_trailing();
        self.committer.ask(|answer| Order::Finish { answer })?.and(trailing)
    }

    fn close_trailing(&self) -> Result<()> {
        Vec::from_iter(self.trailing.iter().map(TrailingSink::close)).into_iter().collect()
    }

    /// Returns the cursors to commit, by sink. `cursor` has what they have in common.
    pub(crate) fn next_cursors(&mut self, cursor: &Cursor) -> Vec<(usize, Cursor)> {
        let next = |(number, sink): (usize, &mut SinkInfo)| {
            // A cursor contains the number of records since the previous one.
            let records = std::mem::take(&mut sink.uncommitted_records);
            let next = || (number, Cursor { records, ..cursor.clone() });
            sink.is_to_commit(cursor.batch).then(next)
        };
        self.sinks.iter_mut().enumerate().filter_map(next).collect()
    }

    /// Orders a commit. Its outcome goes to the driver's mailbox.
    pub(crate) fn commit(
        &self,
        incarnation: u64,
        batch: BatchTime,
        mut cursors: Vec<(usize, Cursor)>,
        positions: Vec<SourcePositions>,
        (before, after): (Option<Feed>, Option<Feed>),
    ) {
        cursors.sort_by_key(|(sink, _)| self.rank(*sink));
        self.committer.order(Order::Commit { incarnation, batch, cursors, positions: positions.into(), before, after });
    }

    /// Returns what a checkpoint after the last computed batch stores about the sinks.
    pub(crate) fn states(&self) -> Vec<SinkState> {
        let remembered = self.committer.remembered().into_iter().chain(std::iter::repeat(Vec::new()));
        let state = |(sink, remembered): (&SinkInfo, Vec<u8>)| SinkState {
            name: sink.name.to_string(),
            written: sink.written,
            introduced: sink.introduced,
            absent: false,
            remembered,
        };
        self.sinks.iter().zip(remembered).map(state).collect()
    }

    /// Makes the sinks abort their open batches. All earlier orders are done or dropped when it returns.
    pub(crate) fn abort(&self) -> Result<()> {
        self.committer.ask(|done| Order::Abort { done })
    }

    pub(crate) fn close(self) {
        if let Err(error) = self.close_trailing() {
            tracing::warn!(%error, "a trailing sink leaves some committed output to the next start");
        }
        self.committer.close();
    }
}
