//! The gate through which every doubt goes: it is counted, or it becomes an error.

use std::cell::RefCell;
use std::fmt::{self, Display};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use super::edition::{Edition, PART};
use super::ledger::{Ledger, RaisedDoubt};
use super::{Doubt, Treatment};
use crate::error::{Error, ErrorKind, Result};

/// Maximum length of the detail of a doubt.
const DETAIL_CHARS: usize = 1000;

thread_local! {
    /// A thread that works for no context has a ledger of its own, so its doubts are still logged.
    static HERE: RefCell<Doubts> = RefCell::default();
}

/// Takes the doubts of one place in a context.
///
/// The engine sets it for the thread while a pipeline is described, in each compute task, and in each call of a source or a
/// sink. A connector hands [`Doubts::here`] to its own threads.
#[derive(Clone, Default)]
pub struct Doubts {
    program: Arc<Program>,
    place: Arc<str>,
    /// The edition in the plan, if the work is for a batch.
    planned: Option<Arc<Edition>>,
    /// A reader may have seen the results of the batch, so it must not fail.
    is_committed: bool,
    /// Holds `None` once the work has ended.
    watch: Option<Arc<Mutex<Option<Watched>>>>,
}

struct Program {
    edition: Edition,
    ledger: Mutex<Ledger>,
    /// The doubts that the shape of the pipeline rules out, each with its place.
    ruled_out: Mutex<Vec<(Doubt, Arc<str>)>>,
    /// For a task of a cluster, the process. It counts for all its tasks, and logs in their place.
    process: Option<Doubts>,
    process_id: u32,
}

impl Default for Program {
    fn default() -> Self {
        Program {
            edition: Edition::default(),
            ledger: Mutex::default(),
            ruled_out: Mutex::default(),
            process: None,
            process_id: std::process::id(),
        }
    }
}

/// What was raised in work that may still be discarded.
#[derive(Default)]
struct Watched {
    raised: Ledger,
    refused: Option<Error>,
}

impl Doubts {
    /// Creates the doubts of a context.
    pub fn new(edition: Edition) -> Self {
        Doubts { program: Arc::new(Program { edition, ..Program::default() }), ..Doubts::default() }
    }

    /// Creates the doubts of one task of this process.
    pub fn of_task(&self) -> Self {
        let (edition, process) = (self.program.edition.clone(), Some(self.clone()));
        Doubts { program: Arc::new(Program { edition, process, ..Program::default() }), ..self.clone() }
    }

    /// Returns those of the place for which this thread works.
    pub fn here() -> Self {
        HERE.with_borrow(Doubts::clone)
    }

    /// Returns these if they have an edition, and otherwise those of this thread.
    pub fn or_here(self) -> Self {
        if self.program.edition.is_on() { self } else { Doubts::here() }
    }

    /// Changes the place for which this thread works.
    pub fn enter(place: &Arc<str>) {
        HERE.with_borrow_mut(|here| here.place = place.clone());
    }

    /// Returns the name of the place.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Returns those of another source, operator or sink.
    pub fn at(&self, place: impl Into<Arc<str>>) -> Self {
        Doubts { place: place.into(), ..self.clone() }
    }

    /// Returns those of a column, a field or a topic of this place, which a program can allow by itself.
    pub fn part(&self, name: &str) -> Self {
        self.at(format!("{}{PART}{name}", self.place))
    }

    /// Returns those of a batch whose plan has this edition.
    pub fn of_batch(&self, planned: Edition, is_committed: bool) -> Self {
        Doubts { planned: Some(Arc::new(planned)), is_committed, ..self.clone() }
    }

    /// Returns whether the edition takes the safe default for a doubt here, or refuses it.
    ///
    /// A default follows the plan alone, so that a replay has the same results. A refusal also needs today's program, so that
    /// `allow` gets past a batch that is planned already.
    pub fn prevents(&self, doubt: Doubt) -> bool {
        let edition = &self.program.edition;
        let planned = self.planned.as_deref().unwrap_or(edition);
        match doubt.row().treatment {
            Treatment::Shown => false,
            Treatment::SafeDefault(_) => planned.prevents(doubt, &self.place),
            _ => planned.is_on() && !self.is_committed && edition.prevents(doubt, &self.place),
        }
    }

    /// Reports that a doubt concerns `count` records or values. `detail` says what has happened, in lower case and without a full
    /// stop. It may name columns, types and files, but no key and no value.
    ///
    /// # Errors
    /// Fails if the edition refuses the doubt. The surrounding [`watch`](Self::watch) then fails too, whatever becomes of this error.
    #[inline]
    pub fn raise(&self, doubt: Doubt, count: u64, detail: impl Display) -> Result<()> {
        if count == 0 { Ok(()) } else { self.decide(doubt, count, &detail) }
    }

    /// Like [`raise`](Self::raise), for a doubt that is never refused, or in a function that cannot fail and is watched.
    pub fn note(&self, doubt: Doubt, count: u64, detail: impl Display) {
        let _ = self.raise(doubt, count, detail);
    }

    /// Refuses the start, through the surrounding watch, if the edition prevents a doubt that records could raise here.
    pub fn foresee(&self, doubt: Doubt, detail: impl Display) {
        if self.prevents(doubt) {
            self.refuse(ErrorKind::Configuration, self.describe(doubt, 0, &detail));
        }
    }

    /// Says that a later operator settles a doubt of this place, which is then neither counted nor refused.
    pub fn rule_out(&self, doubt: Doubt) {
        lock(&self.program.ruled_out).push((doubt, self.place.clone()));
    }

    #[cold]
    fn decide(&self, doubt: Doubt, count: u64, detail: &dyn Display) -> Result<()> {
        if lock(&self.program.ruled_out).iter().any(|(known, place)| *known == doubt && *place == self.place) {
            return Ok(());
        }
        let refusal = match doubt.row().treatment {
            Treatment::SafeDefault(_) | Treatment::Shown => None,
            // Only after this kind does the engine search for the failing record.
            Treatment::FailsRecord | Treatment::NeedsOutlet => Some(ErrorKind::Program),
            Treatment::RefusesStart | Treatment::Stops => Some(ErrorKind::Configuration),
        };
        if let Some(kind) = refusal.filter(|_| self.prevents(doubt)) {
            return Err(self.refuse(kind, self.describe(doubt, count, detail)));
        }
        let known = self.watched(|watched| watched.raised.find(doubt, &self.place).map(|known| known.count += count));
        if known.flatten().is_none() {
            self.keep([self.describe(doubt, count, detail)]);
        }
        Ok(())
    }

    fn describe(&self, doubt: Doubt, count: u64, detail: &dyn Display) -> RaisedDoubt {
        let (edition, place) = (&self.program.edition, &*self.place);
        RaisedDoubt {
            doubt,
            place: place.to_owned(),
            count,
            detail: detail.to_string().chars().take(DETAIL_CHARS).collect(),
            remedy: edition.remedy(doubt, place),
            is_allowed: edition.allows(doubt, place),
        }
    }

    fn refuse(&self, kind: ErrorKind, refused: RaisedDoubt) -> Error {
        let error = || Error::new(kind, refused.to_string());
        self.watched(|watched| _ = watched.refused.get_or_insert_with(error));
        error()
    }

    /// Runs `work` on this thread for this place. Returns what it has raised, which counts only if you [`keep`](Self::keep) it.
    ///
    /// A refusal replaces its result. Otherwise a decoder or a handler of exceptions could turn the refusal into output.
    pub fn watch<R>(&self, work: impl FnOnce() -> Result<R>) -> (Result<R>, Vec<RaisedDoubt>) {
        let watch = Watch::begin(self);
        let result = work();
        let Watched { raised, refused } = watch.end();
        (refused.map_or(result, Err), raised.0)
    }

    /// Like [`watch`](Self::watch), and keeps what is raised when `work` ends.
    pub fn run<R>(&self, work: impl FnOnce() -> Result<R>) -> Result<R> {
        let (result, raised) = self.watch(work);
        self.keep(raised);
        result
    }

    /// Counts doubts: for the watch from which this value was taken if it lasts, and otherwise for the context.
    pub fn keep(&self, raised: impl IntoIterator<Item = RaisedDoubt>) {
        for more in raised {
            if self.watched(|watched| _ = watched.raised.add(more.clone())).is_none() {
                // A subscriber is the user's code, and must not run under the lock.
                let entry = lock(&self.program.ledger).add(more.clone()).clone();
                match &self.program.process {
                    Some(process) => process.keep([more]),
                    None => entry.log(more.count),
                }
            }
        }
    }

    /// Returns all doubts of the context so far.
    pub fn raised(&self) -> Vec<RaisedDoubt> {
        match self.program.ledger.try_lock() {
            Ok(ledger) => ledger.0.clone(),
            Err(TryLockError::Poisoned(ledger)) => ledger.into_inner().0.clone(),
            // After a fork, the thread that holds the lock is gone.
            Err(TryLockError::WouldBlock) if self.program.process_id != std::process::id() => Vec::new(),
            Err(TryLockError::WouldBlock) => lock(&self.program.ledger).0.clone(),
        }
    }

    fn watched<R>(&self, change: impl FnOnce(&mut Watched) -> R) -> Option<R> {
        lock(self.watch.as_ref()?).as_mut().map(change)
    }
}

impl fmt::Debug for Doubts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Doubts({})", self.place)
    }
}

/// Restores what the thread had before, also after a panic.
struct Watch {
    outer: Doubts,
    watched: Arc<Mutex<Option<Watched>>>,
}

impl Watch {
    fn begin(doubts: &Doubts) -> Self {
        let watched = Arc::new(Mutex::new(Some(Watched::default())));
        Watch { outer: HERE.replace(Doubts { watch: Some(watched.clone()), ..doubts.clone() }), watched }
    }

    fn end(&self) -> Watched {
        lock(&self.watched).take().unwrap_or_default()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.end();
        HERE.with_borrow_mut(|here| std::mem::swap(here, &mut self.outer));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
