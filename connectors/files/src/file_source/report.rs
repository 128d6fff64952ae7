//! Tells the operator about files that are passed over, and about records that may be lost or doubled.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::incidents::{Incident, Incidents};
use millpond_connector::remedy::SKIP_LOST_FILE;
use millpond_connector::source::{PassedOver, SourceEvents};

use super::looks::Look;
use super::place::Place;

/// Maximum number of files that the console shows.
const SHOWN: usize = 20;
/// Maximum number of warnings for one batch. Incidents are always named.
const WARNINGS_LIMIT: usize = 20;

/// How much it matters that a file is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Concern {
    /// Somebody has to act.
    Warning,
    /// It is read later, or once it is renamed.
    Waiting,
    /// It is not meant to be read.
    Hint,
}

struct Note {
    concern: Concern,
    reason: String,
    is_current: bool,
}

pub(super) struct Report {
    pub(super) events: SourceEvents,
    incidents: Incidents,
    root: PathBuf,
    notes: BTreeMap<PathBuf, Note>,
    /// The newest notices and incidents, newest first.
    recent: VecDeque<(String, String)>,
    warnings: usize,
    pub(super) losses: Losses,
}

impl Report {
    pub(super) fn new(events: SourceEvents, root: &Path) -> Self {
        let (notes, recent) = Default::default();
        let losses = Losses { events: events.clone(), incidents: Arc::default(), records: Arc::default() };
        Report { events, incidents: Incidents::here(), root: root.to_owned(), notes, recent, warnings: 0, losses }
    }

    /// Notes that a file is not read at present. The note lasts as long as it is repeated after each listing.
    pub(super) fn pass_over(&mut self, path: &Path, concern: Concern, reason: impl ToString) {
        if self.notes.get(path).is_some_and(|note| note.is_current && note.concern < concern) {
            return;
        }
        let reason = reason.to_string();
        if concern == Concern::Warning && self.notes.get(path).is_none_or(|note| note.concern != concern) {
            self.warn(path, &format!("is not read: {reason}"));
        }
        self.notes.insert(path.to_owned(), Note { concern, reason, is_current: true });
    }

    /// Notes what a listing has left out, and why it is empty if the source `knows_none`.
    pub(super) fn listing(
        &mut self,
        Look { listing, home, .. }: &Look,
        place: &Place,
        is_first: bool,
        knows_none: bool,
    ) {
        let concern = if listing.files.is_empty() && is_first { Concern::Warning } else { Concern::Hint };
        for path in &listing.underscored {
            self.pass_over(path, Concern::Waiting, "its name begins with `_`, which hides it. Rename it");
        }
        for (path, reason) in &listing.ignored {
            let is_hidden = path.iter().any(crate::local_files::is_hidden);
            self.pass_over(path, if is_hidden { Concern::Hint } else { concern }, reason);
        }
        listing.unreadable.iter().for_each(|(path, error)| self.pass_over(path, Concern::Warning, error));
        match place.local.as_ref().filter(|_| listing.files.is_empty() && listing.unreadable.is_empty()) {
            Some(files) if home.is_none() => {
                let reason = format!(
                    "it does not exist, so the {} has no files. Create it, or correct the pattern",
                    files.describe()
                );
                self.pass_over(&files.base(), Concern::Warning, reason);
            }
            Some(files) if knows_none => {
                self.pass_over(&files.base(), Concern::Hint, format!("the {} has no files", files.describe()));
            }
            _ => {}
        }
    }

    /// Reports a decision that is probably what the user wants.
    pub(super) fn notice(&mut self, path: &Path, what: &str) {
        self.warn(path, what);
        self.remember(path, what);
    }

    /// The same, if the other decision could be right too.
    pub(super) fn guess(&mut self, path: &Path, what: &str) {
        self.incidents.note(Incident::FileIncident, 1, format_args!("{} {what}", self.name(path)));
        self.notice(path, what);
    }

    /// Reports that records may be lost or doubled.
    pub(super) fn incident(&mut self, path: &Path, what: &str) {
        self.incidents.note(Incident::FileIncident, 1, format_args!("{} {what}", self.name(path)));
        self.losses.add(Error::new(ErrorKind::Restore, format!("{} {what}", self.name(path))), 0);
        self.remember(path, what);
    }

    /// Reports that records are lost.
    pub(super) fn loss(&mut self, path: &Path, what: &str) {
        self.losses.records.fetch_add(1, Ordering::Relaxed);
        self.incident(path, what);
    }

    pub(super) fn end_batch(&mut self, has_listed: bool) {
        if let more @ 1.. = std::mem::take(&mut self.warnings).saturating_sub(WARNINGS_LIMIT) {
            self.events.error(Error::configuration(format!("warnings about {more} more files are left out")));
        }
        if has_listed {
            self.notes.retain(|_, note| std::mem::take(&mut note.is_current));
        }
    }

    pub(super) fn passed_over(&self) -> PassedOver {
        let notes = |concern| self.notes.iter().filter(move |(_, note)| note.concern == concern);
        let ranked = [Concern::Warning, Concern::Waiting, Concern::Hint].into_iter().flat_map(notes);
        let current = ranked.map(|(path, note)| (self.name(path), note.reason.clone()));
        let mut passed = PassedOver::default();
        passed.count = (self.notes.len() - notes(Concern::Hint).count()) as u64;
        passed.examples = self.recent.iter().cloned().chain(current).take(SHOWN).collect();
        passed.incidents = self.losses.incidents.load(Ordering::Relaxed);
        passed
    }

    fn warn(&mut self, path: &Path, what: &str) {
        self.warnings += 1;
        if self.warnings <= WARNINGS_LIMIT {
            self.events.error(Error::configuration(format!("{} {what}", self.name(path))));
        }
    }

    /// Shows something on the console only.
    pub(super) fn remember(&mut self, path: &Path, what: &str) {
        self.recent.truncate(SHOWN / 2 - 1);
        self.recent.push_front((self.name(path), format!("it {what}")));
    }

    fn name(&self, path: &Path) -> String {
        self.root.join(path).components().as_path().display().to_string()
    }
}

/// Error for a file whose records are still needed. `path` is its full path.
pub(super) fn lost(path: &Path, what: &str) -> Error {
    Error::new(
        ErrorKind::Restore,
        format!(
            "{} {what} before all batches that hold records of it were committed: they cannot be computed. \
             Put the file back as it was, or accept the loss with {SKIP_LOST_FILE}. A file must keep its \
             lines until their batches are committed",
            path.display()
        ),
    )
}

/// Counts the files with incidents, and lost records. Tasks share it with the planner.
#[derive(Clone)]
pub(super) struct Losses {
    events: SourceEvents,
    incidents: Arc<AtomicU64>,
    records: Arc<AtomicU64>,
}

impl Losses {
    /// Reports planned records that are gone, and whose loss the program accepts.
    pub(super) fn accept(&self, lost: Error, records: u64) {
        let what = "records of a file are lost and left out, as on_lost_file says";
        self.add(Error::new(ErrorKind::Restore, what).with_source(lost), records);
    }

    /// Returns a lower bound, because lines that vanished before their plan cannot be counted.
    pub(super) fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    fn add(&self, error: Error, records: u64) {
        self.incidents.fetch_add(1, Ordering::Relaxed);
        self.records.fetch_add(records, Ordering::Relaxed);
        self.events.error(error);
    }
}
