//! The outputs of a context: what the driver knows about its sinks, and the committer that owns them.

use std::sync::Arc;
use std::time::Duration;

use super::committer::{AtWork, Committer, NamedSink};
use super::mailbox::{Message, Reporter};
use super::orders::{Order, Room, Saving};
use crate::engine::base::actor::Runtime;
use crate::engine::base::manifest::{Manifest, SinkState};
use crate::engine::base::results::OpenResult;
use crate::engine::base::rules::Stored;
use crate::engine::base::settings::Settings;
use crate::engine::stored::refusals::SINK;
use crate::stream::{Epoch, GraphParts, OutputTarget, SinkEntry};
use millpond_connector::error::Result;
use millpond_connector::guard::Place;
use millpond_connector::incidents::{Incident, Incidents};
use millpond_connector::log::BatchPlan;
use millpond_connector::sink::{Cursor, Digest, Guarantee, Records, Shared, SourcePositions};
use millpond_connector::time::BatchTime;

/// Smaller output of a task is never divided.
const LEAST_PIECE_BYTES: usize = 2 << 20;

pub(crate) struct Outputs {
    incidents: Incidents,
    pub(crate) sinks: Vec<SinkInfo>,
    pub(crate) committer: Committer,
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
    /// A hash of its description and its encoding.
    pub(crate) encoding: u64,
    pub(crate) guarantee: Guarantee,
    checks_in_commit: bool,
    takes_pieces: bool,
    /// Its cursor at the last recovery.
    pub(crate) cursor: Option<Cursor>,
    /// This process has fenced it. A follower has not, and sends it nothing.
    pub(crate) is_fenced: bool,
    pub(crate) introduced: bool,
    /// The sink was missing from the program at the newest checkpoint, so its cursor may be older than that.
    pub(crate) has_returned: bool,
    /// Chained digest of the output up to the last computed batch.
    pub(crate) chain: u64,
    /// The chain lacks the output of a batch that an earlier release has planned, so it continues from the sink's cursor.
    pub(crate) may_differ: bool,
    /// Another machine may compute other output from the same plans (ML8).
    is_machine_dependent: bool,
    /// Records computed since the last commit command.
    pub(crate) uncommitted_records: u64,
}

impl SinkInfo {
    /// Asks a sink for its properties. `introduced` are the sinks that are in the log.
    fn of(
        entry: SinkEntry,
        manifest: &Manifest,
        introduced: &[String],
        parts: &GraphParts,
        at_work: &AtWork,
    ) -> Result<(SinkInfo, NamedSink)> {
        let about = entry.sink.ask(Place::SinkDescribe, |sink| {
            (
                (sink.describe(), sink.encoding()),
                sink.guarantee(),
                sink.takes_several_batches(),
                sink.takes_pieces(),
                sink.checks_in_commit(),
            )
        });
        let ((description, encoding), guarantee, shares, takes_pieces, checks_in_commit) =
            about.map_err(|error| error.context(format!("sink `{}`", entry.name)))?;
        let kept = manifest.sink(&entry.name);
        let is_introduced =
            kept.is_some_and(|kept| kept.introduced) || introduced.iter().any(|name| **name == *entry.name);
        let info = SinkInfo {
            name: entry.name.clone(),
            encoding: xxhash_rust::xxh3::xxh3_64(&[description.as_bytes(), &encoding].concat()),
            description,
            guarantee,
            checks_in_commit,
            takes_pieces,
            cursor: None,
            is_fenced: false,
            introduced: !kept.is_some_and(|kept| kept.absent) && is_introduced,
            has_returned: kept.is_some_and(|kept| kept.absent),
            chain: kept.map_or(0, |kept| kept.digest),
            may_differ: kept.is_some_and(|kept| kept.may_differ),
            is_machine_dependent: parts.machine_dependent.contains(&entry.name),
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
                begun: None,
                busy: Duration::ZERO,
                at_work,
                incidents: parts.incidents.clone(),
            },
        ))
    }

    /// Returns whether the sink stores a cursor; at-least-once sinks do not.
    pub(crate) fn keeps_cursors(&self) -> bool {
        self.guarantee != Guarantee::AtLeastOnce
    }

    /// Returns whether the sink still has to commit a batch.
    fn is_to_commit(&self, batch: BatchTime) -> bool {
        self.is_fenced && self.cursor.as_ref().is_none_or(|cursor| cursor.batch < batch)
    }
}

impl Outputs {
    /// Starts the committer with the graph's sinks.
    pub(crate) fn start(
        parts: &mut GraphParts,
        manifest: &Manifest,
        introduced: &[String],
        runtime: &Runtime,
        settings: &Settings,
        reporter: Reporter,
        at_work: &AtWork,
    ) -> Result<Self> {
        let (entries, epoch) = (std::mem::take(&mut parts.sinks), parts.epoch.clone());
        let mut sinks = Vec::with_capacity(entries.len());
        let mut named = Vec::with_capacity(entries.len());
        for entry in entries {
            let (info, sink) = SinkInfo::of(entry, manifest, introduced, parts, at_work)?;
            sinks.push(info);
            named.push(sink);
        }
        // A shared commit waits for the running batch, which may wait for a service.
        let shares_commits = parts.in_flight.is_empty() && named.iter().all(|sink| sink.shares);
        let report = move |outcome| reporter.send(Message::Outcome(outcome));
        let committer = Committer::start(runtime, named, settings, report)?;
        Ok(Outputs {
            incidents: parts.incidents.clone(),
            sinks,
            committer,
            shared: parts.shared_by_sinks.clone(),
            buffer_bytes: settings.limits.output,
            shares_commits,
            epoch,
        })
    }

    /// Returns the place of a sink in a commit.
    ///
    /// Records for other machines commit first: no sink may have a batch whose plan only this machine knows (CL18). Sinks that can
    /// still refuse a record follow, so that an order can leave it out everywhere.
    fn rank(&self, sink: usize) -> (bool, bool) {
        (!self.is_for_records(sink), !self.sinks[sink].checks_in_commit)
    }

    /// Returns whether the result of a batch has the output of a sink. That of the first sink with a cursor is not needed, because
    /// its commit decides whether the result counts.
    pub(crate) fn is_logged(&self, sink: usize, batch: BatchTime) -> bool {
        let with_cursors = (0..self.sinks.len()).filter(|number| self.sinks[*number].keeps_cursors());
        self.sinks[sink].is_to_commit(batch) && with_cursors.min_by_key(|number| self.rank(*number)) != Some(sink)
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

    /// Commits logged output, and waits.
    pub(crate) fn commit_now(
        &mut self,
        batch: BatchTime,
        mut cursors: Vec<(usize, Cursor)>,
        positions: Arc<[SourcePositions]>,
    ) -> Result<()> {
        cursors.sort_by_key(|(sink, _)| self.rank(*sink));
        self.committer.ask(|answer| Order::CommitNow { batch, cursors: cursors.clone(), positions, answer })??;
        for (number, cursor) in cursors {
            self.sinks[number].cursor = Some(cursor).filter(|_| self.sinks[number].keeps_cursors());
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
            if plan.earlier.is_some() && !sink.is_to_commit(batch) {
                return OutputTarget::unused();
            }
            let Some(queue) = queue.clone().filter(|_| sink.is_to_commit(batch)) else {
                return OutputTarget::new(None);
            };
            let positions = positions.clone();
            let (name, result) = (sink.name.clone(), result.filter(|_| self.is_logged(number, batch)).cloned());
            let write = move |of, records| {
                result.iter().for_each(|result| result.add_output(&name, of, &records));
                queue.write(incarnation, batch, of, number, records, positions.clone());
            };
            let piece_bytes =
                if sink.takes_pieces { (self.buffer_bytes as usize / 2).max(LEAST_PIECE_BYTES) } else { usize::MAX };
            OutputTarget::in_pieces(Some(Box::new(write)), piece_bytes)
        };
        self.sinks.iter().enumerate().map(target).collect()
    }

    /// Adds the output of a computed batch to the sinks' digests. `digests` are in the order of the sinks. `is_earlier` says that an
    /// earlier release has planned the batch.
    pub(crate) fn computed(&mut self, batch: BatchTime, digests: &[Digest], is_earlier: bool) {
        for (sink, digest) in self.sinks.iter_mut().zip(digests) {
            sink.chain = digest.chain(sink.chain, batch);
            // The next cursor of a sink gets this chain, whatever it lacks.
            sink.may_differ = (sink.may_differ || is_earlier) && !sink.is_to_commit(batch);
            sink.uncommitted_records += if sink.is_to_commit(batch) { digest.count } else { 0 };
        }
    }

    /// Compares the replayed output with the committed output of each sink whose cursor is at this batch. If the user
    /// has `accepted` a changed program, the committed digest is continued instead. Returns the sinks whose mismatch
    /// was accepted.
    pub(crate) fn check_digests(
        &mut self,
        batch: BatchTime,
        stored: &Stored<'_>,
        accepted: bool,
    ) -> Result<Vec<Arc<str>>> {
        let mut differing = Vec::new();
        for sink in &mut self.sinks {
            let Some(cursor) = sink.cursor.as_ref().filter(|cursor| cursor.batch == batch) else { continue };
            if std::mem::take(&mut sink.may_differ) {
                sink.chain = cursor.digest;
            } else if accepted {
                differing.extend((sink.chain != cursor.digest).then(|| sink.name.clone()));
                sink.chain = cursor.digest;
            } else if sink.is_machine_dependent && sink.chain != cursor.digest {
                let detail = format!(
                    "replayed output differs from committed output of batch {batch}, which stays as it is: the sink follows a model whose results depend on the CPU"
                );
                self.incidents.at(sink.name.clone()).note(Incident::ReplayOnOtherCpu, 1, detail);
                sink.chain = cursor.digest;
            } else {
                stored.check_digest(&sink.name, cursor, sink.chain)?;
            }
        }
        Ok(differing)
    }

    /// Returns the sink for the records that other machines read, with its number.
    fn records(&self) -> Option<(usize, &SinkInfo)> {
        self.sinks.iter().enumerate().find(|(_, sink)| *sink.name == *SINK)
    }

    /// Whether this is the sink for the records that other machines read.
    pub(crate) fn is_for_records(&self, sink: usize) -> bool {
        self.records().is_some_and(|(number, _)| number == sink)
    }

    /// Returns the newest batch whose record was committed.
    pub(crate) fn recorded(&self) -> Option<BatchTime> {
        self.records()?.1.cursor.as_ref().map(|cursor| cursor.batch)
    }

    /// Adds records for other machines to a batch, before its commit is ordered.
    pub(crate) fn record(&self, incarnation: u64, batch: BatchTime, records: Records, positions: Vec<SourcePositions>) {
        let Some((sink, _)) = self.records().filter(|_| !records.is_empty()) else { return };
        // They are small, and the driver must not wait for the sinks.
        let (positions, room) = (positions.into(), Room::none());
        self.committer.order(Order::Write { incarnation, batch, of: batch, sink, records, positions, room });
    }

    /// Commits records for other machines outside of any batch, and waits. `cursor` repeats the newest committed one.
    pub(crate) fn append_record(&self, records: Records, cursor: Cursor) -> Result<()> {
        let Some((sink, _)) = self.records() else { return Ok(()) };
        self.committer.ask(|answer| Order::Append { sink, records, cursor, answer })?
    }

    /// Lets the sinks complete their committed output. No batch may follow.
    pub(crate) fn finish(&self) -> Result<()> {
        self.committer.ask(|answer| Order::Finish { answer })?
    }

    /// Returns whether [`digest`](Self::digest) covers all output. A follower that has computed plans of an earlier release has no cursors
    /// to continue from.
    pub(crate) fn has_digest(&self) -> bool {
        self.sinks.iter().all(|sink| !sink.may_differ)
    }

    /// Returns a digest of the output up to the last computed batch, which is the same on every machine.
    pub(crate) fn digest(&self) -> u64 {
        self.sinks
            .iter()
            .filter(|sink| !sink.is_machine_dependent)
            .fold(0, |digest, sink| digest.wrapping_add(sink.chain))
    }

    /// Returns the cursors to commit, by sink. `cursor` has what they have in common.
    pub(crate) fn next_cursors(&mut self, cursor: &Cursor) -> Vec<(usize, Cursor)> {
        let next = |(number, sink): (usize, &mut SinkInfo)| {
            // A cursor contains the number of records since the previous one.
            let records = std::mem::take(&mut sink.uncommitted_records);
            let next = || (number, Cursor { digest: sink.chain, records, ..cursor.clone() });
            sink.is_to_commit(cursor.batch).then(next)
        };
        self.sinks.iter_mut().enumerate().filter_map(next).collect()
    }

    /// Orders a commit. Its outcome goes to the driver's mailbox. `saving` is set if the changes of the batch are being saved.
    pub(crate) fn commit(
        &self,
        incarnation: u64,
        batch: BatchTime,
        mut cursors: Vec<(usize, Cursor)>,
        positions: Vec<SourcePositions>,
        saving: Option<Saving>,
    ) {
        cursors.sort_by_key(|(sink, _)| self.rank(*sink));
        self.committer.order(Order::Commit { incarnation, batch, cursors, positions: positions.into(), saving });
    }

    /// Returns what a checkpoint after the last computed batch stores about the sinks.
    pub(crate) fn states(&self) -> Vec<SinkState> {
        let remembered = self.committer.remembered().into_iter().chain(std::iter::repeat(Vec::new()));
        let state = |(sink, remembered): (&SinkInfo, Vec<u8>)| SinkState {
            name: sink.name.to_string(),
            digest: sink.chain,
            introduced: sink.introduced,
            absent: false,
            may_differ: sink.may_differ,
            remembered,
        };
        self.sinks.iter().zip(remembered).map(state).collect()
    }

    /// Makes the sinks abort their open batches. All earlier orders are done or dropped when it returns.
    pub(crate) fn abort(&self) -> Result<()> {
        self.committer.ask(|done| Order::Abort { done })
    }

    pub(crate) fn close(self) {
        self.committer.close();
    }
}
