//! What the driver reports to the outside: the status behind the users' handles, events, metrics, the status file, and
//! the error that stops the context.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::batches::Observer;
use super::listen::{Bus, CheckpointInfo, RecoveryInfo};
use super::metrics::{Gauges, OperatorState};
use super::status::{ContextState, Status, Upkeep};
use crate::protocol::machine::Machine;
use crate::storage::history::{End, Entry, History};
use crate::storage::status_file::{Note, Noted};
use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::log::BatchPlan;
use millpond_connector::printable;
use millpond_connector::source::without_record;
use millpond_connector::time::BatchTime;

/// Maximum number of durations kept for benchmarks.
const KEPT_DURATIONS: usize = 1 << 20;

pub(crate) struct Reporting {
    pub(crate) status: Arc<Status>,
    pub(crate) observer: Observer,
    bus: Arc<Bus>,
    note: Note,
    history: History,
    /// The error behind the failure that is being handled.
    failure: Option<Error>,
    /// The last error since then.
    later_failure: Option<Error>,
    /// The error of a source that did not stop during a graceful stop.
    stop_failure: Option<Error>,
}

/// Returns the first line of an error, because the others may quote a record.
fn headline(error: &str) -> String {
    printable::first_line(without_record(error))
}

impl Reporting {
    pub(crate) fn new(status: Arc<Status>, observer: Observer, bus: Arc<Bus>) -> Self {
        Reporting {
            status,
            observer,
            bus,
            note: Note::default(),
            history: History::default(),
            failure: None,
            later_failure: None,
            stop_failure: None,
        }
    }

    /// Creates the status file in the context's directory.
    pub(crate) fn create_note(&mut self, directory: &Path, noted: &Noted) {
        self.note = Note::create(directory, noted);
    }

    /// Reports that the context is live. `ready`: every source has durable positions (H5).
    pub(crate) fn live(&self, ready: bool) {
        self.status.update(|shown| {
            shown.state = ContextState::Active;
            shown.ready = ready;
        });
    }

    /// Publishes the cursors, after every step of the driver.
    pub(crate) fn show(
        &self,
        machine: &Machine,
        state_bytes: u64,
        missed_batches: u64,
        (crash_cost, uncommitted): (Duration, (u64, u64)),
        now_ms: u64,
    ) {
        self.status.update(|shown| {
            shown.active_ms = now_ms;
            if machine.outage_failures() == 0 && shown.away.take().is_some() {
                shown.stuck = None;
            }
            (shown.progress.missed_batches, shown.uncommitted) = (missed_batches, uncommitted);
            shown.progress.snapshot = machine.snapshot;
            shown.progress.committed = machine.committed;
            shown.progress.planned = machine.planned;
            shown.progress.state_bytes = state_bytes;
            shown.progress.crash_cost_ms = crash_cost.as_millis() as u64;
        });
        self.observer.metrics().gauges(&Gauges {
            cursors_ms: [machine.snapshot, machine.committed, machine.planned].map(BatchTime::as_ms),
            waiting_batches: machine.waiting_batches(),
            missed_batches,
            state_bytes,
            crash_cost_ms: crash_cost.as_millis() as u64,
        });
    }

    /// Returns a function that reports a wait for room in the log. The next plan ends it.
    pub(crate) fn on_full_disk(&self, now_ms: u64) -> impl Fn(&Error) + use<> {
        let status = self.status.clone();
        move |error| status.update(|shown| shown.stuck = Some((format!("the log: {error}"), now_ms)))
    }

    /// Reports that a plan is durable.
    pub(crate) fn planned(&mut self, plan: &BatchPlan, now_ms: u64) {
        let behind = {
            let shown = self.status.read();
            (!shown.behind.is_empty()).then(|| shown.behind.iter().map(|behind| behind.records).sum())
        };
        self.observer.submitted(plan, behind, now_ms);
        let records = plan.records();
        self.status.update(|shown| {
            shown.ready = true;
            shown.stuck = None;
            *shown.source_at_work.waits().reason() = None;
            shown.progress.records += records;
        });
    }

    pub(crate) fn computed(&self, batch: BatchTime, took: Duration) {
        self.status.update(|shown| {
            keep(&mut shown.batch_us, took);
            shown.postponed.take_if(|(postponed, _)| *postponed <= batch);
        });
    }

    /// Reports what is away. An outage keeps its beginning, and its first words about a part, because later errors often follow from it.
    pub(crate) fn away(&self, error: &Error, now_ms: u64) {
        let what = headline(&error.to_string());
        self.status.update(|shown| {
            *shown.sink_at_work.waits().reason() = Some(what.clone());
            match &mut shown.away {
                Some((first, _)) if first.split('`').nth(1) == what.split('`').nth(1) => {}
                Some((first, _)) => *first = what,
                None => shown.away = Some((what, now_ms)),
            }
        });
    }

    /// Reports how some work after a checkpoint has ended. A failure is shown until that work succeeds.
    pub(crate) fn upkept(&self, work: Upkeep, failure: Option<&Error>, now_ms: u64) {
        let what = match work {
            Upkeep::Upload => "the upload of a checkpoint",
            Upkeep::CleanStore => "the deletion of old checkpoints and plans",
            Upkeep::CleanLog => "the deletion of old files of the log",
            Upkeep::Erase => "the erasure of removed keys",
        };
        if let Some(error) = failure {
            tracing::warn!(%error, "{what} has failed, and is tried again after the next checkpoint");
        }
        self.status.update(|shown| {
            let since_ms = shown.upkeep.remove(&work).map_or(now_ms, |(_, since_ms)| since_ms);
            shown.upkeep.extend(failure.map(|error| (work, (format!("{what}: {error}"), since_ms))));
        });
    }

    /// Reports that a function or a decoder has said "later".
    pub(crate) fn postponed(&mut self, batch: BatchTime, error: Error, now_ms: u64) {
        tracing::warn!(error = %printable::lines(&error), "a batch waits, and is computed again after a pause");
        self.status.update(|shown| {
            let since_ms = shown.postponed.as_ref().map_or(now_ms, |(_, (_, since_ms))| *since_ms);
            // The cause and further lines may quote a record.
            shown.postponed = Some((batch, (printable::first_line(error.message()), since_ms)));
        });
        self.failed(error);
    }

    /// Reports that every sink has committed up to `batch`, which completes `plans` plans.
    pub(crate) fn committed(&mut self, batch: BatchTime, plans: u64, now_ms: u64) {
        self.note.committed(batch);
        self.observer.committed(batch, now_ms);
        self.status.update(|shown| {
            shown.progress.batches += plans.max(1);
            *shown.sink_at_work.waits().reason() = None;
        });
    }

    pub(crate) fn checkpointed(&self, checkpoint: CheckpointInfo) {
        self.status.update(|shown| {
            keep(&mut shown.checkpoint_us, checkpoint.took);
            shown.checkpointed(checkpoint.clone());
        });
        self.observer.checkpointed(checkpoint);
    }

    /// Reports the sizes of the operators' state.
    pub(crate) fn state(&self, stored: Vec<OperatorState>) {
        stored.iter().for_each(|state| self.observer.metrics().state(state));
        self.status.update(|shown| shown.stored = stored);
    }

    /// Reports the start of the process. `directory` has the list of earlier ones.
    pub(crate) fn started(&mut self, directory: Option<&Path>, mut start: Entry) {
        self.history = directory.map(History::open).unwrap_or_default();
        start.why = self.history.reason_to_start().unwrap_or(start.why);
        start.end = End::Open;
        self.status.update(|shown| shown.progress.recovery_ms = start.took_ms);
        self.remember(start);
    }

    fn remember(&mut self, start: Entry) {
        self.history.add(start);
        self.status.update(|shown| shown.starts = self.history.entries().to_vec());
    }

    /// Reports a recovery inside the process that began at `start_ms`. One that has found records to leave out is no trouble.
    pub(crate) fn recovered(
        &mut self,
        committed: BatchTime,
        [start_ms, now_ms]: [u64; 2],
        replayed_batches: u64,
        has_found: bool,
    ) {
        let reason = self.failure.as_ref().map_or("a graceful stop had no time for its batch".into(), Error::to_string);
        let took_ms = now_ms.saturating_sub(start_ms);
        self.status.update(|shown| shown.progress.recoveries += 1);
        let why = headline(&reason);
        // An outage or a postponed batch is one entry, however often it is tried.
        let away_since_ms = {
            let shown = self.status.read();
            shown.away.as_ref().or(shown.postponed.as_ref().map(|(_, why)| why)).map(|(_, since_ms)| *since_ms)
        };
        let newest = self.history.entries().first().filter(|newest| newest.recovered);
        if !has_found && away_since_ms.zip(newest).is_none_or(|(since_ms, newest)| newest.at_ms < since_ms) {
            self.remember(Entry {
                at_ms: start_ms,
                took_ms,
                recovered: true,
                replayed_batches,
                why,
                end: End::Unknown,
            });
        }
        let took = Duration::from_millis(took_ms);
        self.observer.recovered(committed, RecoveryInfo { start_ms, took, replayed_batches, reason }, now_ms);
    }

    /// Reports what a stop is waiting for.
    pub(crate) fn waits_for(&self, what: String) {
        self.status.update(|shown| shown.waits_for = what);
    }

    /// Keeps the error behind a failure event. An error that occurs before the context has recovered is often a
    /// consequence of the first one, and never replaces it.
    pub(crate) fn failed(&mut self, error: Error) {
        let place = if self.failure.is_none() { &mut self.failure } else { &mut self.later_failure };
        *place = Some(error);
    }

    /// Forgets the failure that the context has recovered from.
    pub(crate) fn forget_failure(&mut self) {
        (self.failure, self.later_failure) = (None, None);
    }

    /// Keeps the first error of a source that did not stop.
    pub(crate) fn source_did_not_stop(&mut self, error: Error) {
        self.stop_failure.get_or_insert(error);
    }

    /// Returns the error that stops the context. Its text includes the last later error.
    pub(crate) fn take_failure(&mut self) -> Option<Error> {
        let first = self.failure.take()?;
        let Some(later) = self.later_failure.take() else { return Some(first) };
        // Starting again only helps if it helps against both.
        let kind = match first.kind() {
            ErrorKind::Retry | ErrorKind::Restart => later.kind(),
            kind => kind,
        };
        Some(Error::new(kind, format!("{first}. After that: {later}")))
    }

    pub(crate) fn take_stop_failure(&mut self) -> Option<Error> {
        self.stop_failure.take()
    }

    /// Notes how the process has ended, while it still has its directory.
    pub(crate) fn close(&mut self, failure: Option<&Error>) {
        self.history.end(failure.map_or(End::Stopped, |error| End::Failed(headline(&error.to_string()))));
        self.bus.close();
    }

    /// Reports that the context has stopped. From then on, the caller may reopen the directory.
    pub(crate) fn stopped(self, failure: Option<Error>) {
        self.status.stopped(failure);
    }
}

fn keep(durations: &mut Vec<u64>, took: Duration) {
    if durations.len() < KEPT_DURATIONS {
        durations.push(took.as_micros() as u64);
    }
}
