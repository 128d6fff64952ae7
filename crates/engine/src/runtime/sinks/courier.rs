//! The thread that owns a trailing sink. It commits the parcels of its trail, and tries again for as long as that fails.
//!
//! Only the sink's cursor says what it has, so each failure is followed by a fence. To its server, the sink is an application of its own:
//! it shares no transaction with other sinks, and no fence shuts out another.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millpond_connector::Backoff;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::Place;
use millpond_connector::printable;
use millpond_connector::sink::{Cursor, SinkStart};
use millpond_connector::source::MalformedRecord;
use millpond_connector::source::server_waits::Background;
use millpond_connector::time::BatchTime;

use super::committer::NamedSink;
use super::refused;
use crate::operators::output::trail::{Parcel, Ready, Receipt, Trail};
use crate::protocol::recovery_checks::Origin;

const PAUSES: Backoff = Backoff(Duration::from_millis(50), Duration::from_secs(5));

/// What the courier and the driver tell each other.
#[derive(Default)]
pub(crate) struct Notes {
    pub(crate) is_fenced: bool,
    /// Why the newest attempt has failed.
    pub(crate) failure: Option<String>,
    /// What stops the context.
    pub(crate) fatal: Option<Error>,
    pub(crate) refusal: Option<Refusal>,
    /// The rows that the driver has decided to leave out of a batch.
    pub(crate) skipped: (BatchTime, BTreeSet<u64>),
}

/// The sink refuses the output of a batch.
pub(crate) struct Refusal {
    pub(crate) batch: BatchTime,
    /// The first refused row, if it is known.
    pub(crate) row: Option<u64>,
    pub(crate) reason: String,
    parcels: Vec<Arc<Parcel>>,
}

impl Refusal {
    pub(crate) fn letter(&self, row: u64) -> Result<Option<MalformedRecord>> {
        let (mut seen, mut letter) = (0, None);
        for parcel in &self.parcels {
            parcel.read(|_, records| {
                letter = letter.take().or(refused::letter(&records, &mut seen, self.batch, row));
                Ok(())
            })?;
        }
        Ok(letter)
    }
}

pub(crate) fn lock(notes: &Mutex<Notes>) -> MutexGuard<'_, Notes> {
    notes.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) struct Courier {
    pub(super) named: NamedSink,
    pub(super) keeps_cursors: bool,
    /// It can try rows without showing them.
    pub(super) can_try: bool,
    pub(super) trail: Arc<Trail>,
    pub(super) notes: Arc<Mutex<Notes>>,
    pub(super) start: SinkStart,
    pub(super) origin: Origin,
    /// What the `millpond` command needs to find the context.
    pub(super) place: String,
    /// Shows failures in the status.
    pub(super) calls: Arc<Background>,
    pub(super) wake_driver: Box<dyn Fn() + Send>,
    /// The batches up to this one get a commit each, because one of them has a refused row.
    pub(super) singly_until: BatchTime,
}

impl Courier {
    /// Works until the trail is closed. Returns whether the sink has completed its committed output.
    pub(super) fn run(mut self) -> Result<()> {
        let (calls, mut failures) = (self.calls.clone(), 0);
        loop {
            let outcome = calls.call(|| self.attempt());
            let pause = outcome.is_err().then(|| PAUSES.next(&mut failures));
            failures = pause.map_or(0, |_| failures);
            let can_help = self.note(outcome);
            (self.wake_driver)();
            if !can_help || !pause.map_or_else(|| self.trail.await_work(), |pause| self.trail.is_open_after(pause)) {
                break;
            }
        }
        let is_fenced = lock(&self.notes).is_fenced;
        let finished = if is_fenced { self.named.call(Place::SinkClose, |sink| sink.finish()) } else { Ok(()) };
        self.named.close();
        finished.map_err(|error| error.context(format!("sink `{}`", self.named.name)))
    }

    fn attempt(&mut self) -> Result<()> {
        if !lock(&self.notes).is_fenced {
            self.fence()?;
        }
        self.trail.ready().map_or(Ok(()), |ready| self.deliver(ready))
    }

    /// Tells the driver how an attempt has ended. Returns whether another one can help.
    fn note(&mut self, outcome: Result<()>) -> bool {
        *self.named.at_work.waits().reason() = None;
        let Err(error) = outcome else {
            lock(&self.notes).failure = None;
            return true;
        };
        self.named.abort();
        // Whatever has worked once can be repaired while the pipeline runs.
        let is_fatal = match error.kind() {
            ErrorKind::Restore | ErrorKind::TakenOver => true,
            ErrorKind::Retry | ErrorKind::Stopped => false,
            _ => self.trail.receipt().delivered.is_none(),
        };
        let (mut notes, text) = (lock(&self.notes), printable::lines(&error).to_string());
        let is_outage = matches!(error.kind(), ErrorKind::Retry | ErrorKind::Stopped);
        if !is_fatal && !is_outage && notes.failure.as_ref() != Some(&text) {
            tracing::error!(error = text, "a trailing sink fails, and its output waits");
        }
        (notes.is_fenced, notes.failure, notes.fatal) = (false, Some(text), is_fatal.then_some(error));
        !is_fatal
    }

    /// Shuts out earlier processes and attempts, and learns what the sink has.
    fn fence(&mut self) -> Result<()> {
        lock(&self.notes).is_fenced = false;
        let (name, known) = (self.named.name.clone(), self.trail.receipt().delivered);
        let of_sink = |error: Error| error.context(format!("sink `{name}`"));
        let peek = SinkStart { epoch: 0, ..self.start.clone() };
        let peeked = self.named.call(Place::SinkReadCursor, |sink| sink.read_cursor(&peek)).map_err(of_sink)?;
        self.origin.check_peeked(&name, peeked, known)?;
        // The next process may have begun during a long wait for the server.
        if !self.trail.is_open_after(Duration::ZERO) {
            return Err(Error::new(ErrorKind::Stopped, "the context has stopped"));
        }
        let fenced = self.named.call(Place::SinkFence, |sink| sink.fence(&self.start)).map_err(of_sink)?;
        let delivered = match self.keeps_cursors {
            true => self.origin.check_fenced(&name, fenced, known)?,
            false => known.or(Some(self.origin.zero)),
        };
        match delivered {
            Some(delivered) => self.confirm(delivered)?,
            // With a first cursor, the loss of the sink's data can be noticed (H3).
            None => self.commit(&[], self.origin.zero, None)?,
        }
        lock(&self.notes).is_fenced = true;
        Ok(())
    }

    fn confirm(&mut self, delivered: BatchTime) -> Result<()> {
        let (remembered, due) =
            self.named.sink.ask(Place::SinkRemember, |sink| (sink.remember(), sink.idle_until()))?;
        self.trail.set_receipt(Receipt { delivered: Some(delivered), remembered, due });
        Ok(())
    }

    fn deliver(&mut self, Ready { mut parcels, until }: Ready) -> Result<()> {
        let Some(batch) = parcels.first().map(|parcel| parcel.batch) else { return self.commit(&[], until, None) };
        let shares = self.named.shares && batch > self.singly_until;
        parcels.retain(|parcel| shares || parcel.batch == batch);
        let last = parcels.last().map_or(batch, |parcel| parcel.batch);
        let Some(refusal) = self.offer(&parcels, last, None)? else { return Ok(()) };
        self.singly_until = self.singly_until.max(last);
        if last > batch {
            return Ok(());
        }
        let rows = parcels.iter().map(|parcel| parcel.records).sum();
        let row = match self.can_try {
            true => refused::first(rows, |tried| Ok(self.offer(&parcels, batch, Some(tried))?.is_some()))?,
            false => refused::only(rows, &self.skipped(batch)),
        };
        let (name, origin) = (&self.named.name, |row| refused::origin(batch, row));
        let (which, named) = match row.map(origin) {
            Some(origin) => (format!("row {origin}"), format!("{name} {origin}")),
            None => (format!("the rows {} to {}", origin(1), origin(rows)), format!("{name} ROW")),
        };
        lock(&self.notes).refusal = Some(Refusal { batch, row, reason: refusal.to_string(), parcels });
        Err(refused::advised(
            &refusal.context(&which),
            &which,
            (&self.place, &named),
            ". Either takes effect without a restart",
        ))
    }

    fn skipped(&self, batch: BatchTime) -> BTreeSet<u64> {
        let (of, rows) = &lock(&self.notes).skipped;
        if *of == batch { rows.clone() } else { BTreeSet::new() }
    }

    /// Like [`commit`](Self::commit), but returns a refusal, after which the sink is fenced again.
    fn offer(&mut self, parcels: &[Arc<Parcel>], batch: BatchTime, tried: Option<u64>) -> Result<Option<Error>> {
        match self.commit(parcels, batch, tried) {
            Err(error) if error.is_of_record() => {
                self.named.abort();
                self.fence()?;
                // The answer to a commit may be an error although it has taken place.
                Ok((self.trail.receipt().delivered < Some(batch)).then_some(error))
            }
            outcome => outcome.map(|()| None),
        }
    }

    /// Commits parcels with the cursor of a batch, or tries their first rows and aborts.
    fn commit(&mut self, parcels: &[Arc<Parcel>], batch: BatchTime, tried: Option<u64>) -> Result<()> {
        let (skipped, mut seen, mut records) = (self.skipped(batch), 0, 0);
        let named = &mut self.named;
        named.begin(parcels.first().map_or(batch, |parcel| parcel.batch), &[])?;
        for parcel in parcels {
            parcel.read(|of, mut piece| {
                refused::retain(&mut piece, &mut seen, &skipped, tried.unwrap_or(u64::MAX));
                records += piece.len() as u64;
                if piece.is_empty() {
                    Ok(())
                } else {
                    named.of_batch(of, Place::SinkWrite, |sink| sink.write(of, piece))
                }
            })?;
        }
        let SinkStart { deployment, run, .. } = self.start;
        let cursor = Cursor { deployment, run, batch, plans: 0, digest: 0, records };
        named.of_batch(batch, Place::SinkPrepare, |sink| sink.prepare(&cursor))?;
        if tried.is_some() {
            named.abort();
            return Ok(());
        }
        named.commit(batch)?;
        self.confirm(batch)
    }
}
