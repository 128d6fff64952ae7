//! Decides which file of a listing has the text of which entry, and which files are new.
//!
//! A file continues an entry only if it has what was read of it, and if there is a reason beyond the content: the same
//! inode, the same path, or the name of a rotated log whose original is gone. So two copies of a text both count.

mod known;
mod new;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::Hash;
use std::path::{Path, PathBuf};

use super::entry::{Absence, Cause, Entry, Reach, Rest};
use super::finished::Writing;
use super::looks::Look;
use super::mark::Sums;
use super::probe::{Likeness, Probe};
use super::report::Report;
use millpond_connector::files::StoredFile;

/// Files that are not judged yet, with their sizes and since when they wait.
pub(super) type Undecided = HashMap<PathBuf, (u64, u64)>;

/// Files that may be in the middle of a rotation, as they were before it, and when that was last noticed.
pub(super) type Rotating = HashMap<PathBuf, (StoredFile, u64)>;

/// Paths that have another file since the last listing, with the number of their entry and the former file.
type Displaced = HashMap<PathBuf, (usize, StoredFile)>;

/// What the comparison of a listing with the entries needs.
pub(super) struct Surroundings<'a> {
    pub(super) probe: Probe<'a>,
    pub(super) writing: Writing<'a>,
    pub(super) report: &'a mut Report,
    pub(super) undecided: &'a mut Undecided,
    pub(super) rotating: &'a mut Rotating,
    /// When this process has started.
    pub(super) started_ms: u64,
    /// The last times at which the directory itself was found replaced or gone.
    pub(super) moved_ms: [u64; 2],
}

/// A file that no entry describes as it is.
struct Candidate {
    file: StoredFile,
    is_listed: bool,
    /// An entry whose text may be copied into this file again.
    may_become: Option<(usize, Likeness)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Found,
    Missing(Cause),
    /// Nothing was read of it, and another entry stands for its text.
    Needless,
}

struct Recognition<'a> {
    around: Surroundings<'a>,
    entries: &'a mut Vec<Entry>,
    states: Vec<State>,
    /// The identities and paths of the entries that were found.
    identities: HashSet<u64>,
    paths: HashMap<PathBuf, usize>,
    waited: Undecided,
}

/// Brings the entries up to date with a listing. The entries of new files are appended.
pub(super) fn recognize<'a>(entries: &'a mut Vec<Entry>, look: Look, around: Surroundings<'a>) {
    let waited = std::mem::take(around.undecided);
    let (states, mut candidates) = find_unchanged(entries, look);
    around.rotating.retain(|_, (_, noticed_ms)| !around.writing.is_quiet_since(*noticed_ms));
    if candidates.is_empty()
        && around.rotating.is_empty()
        && !states.iter().zip(&*entries).any(|(state, entry)| is_sought(*state, entry))
    {
        return;
    }
    let mut this = Recognition { around, entries, states, identities: HashSet::new(), paths: HashMap::new(), waited };
    let changed: HashSet<&Path> = candidates.iter().map(|candidate| &*candidate.file.path).collect();
    let mut displaced = HashMap::new();
    for number in 0..this.entries.len() {
        let Entry { file, absence, .. } = &this.entries[number];
        if this.states[number] == State::Found {
            this.found(number);
        } else if absence.is_none() && changed.contains(&*file.path) {
            if !this.around.writing.arrivals.was_deleted(&file.path) {
                this.states[number] = State::Missing(Cause::Replaced);
            }
            displaced.insert(file.path.clone(), (number, file.clone()));
        }
    }
    // Of several links, the one that was known before goes first.
    candidates.sort_by_cached_key(|candidate| !displaced.contains_key(&candidate.file.path));
    let mut unlisted: Vec<Candidate> = candidates.extract_if(.., |candidate| !candidate.is_listed).collect();

    // The directory of a missing file may have been renamed to one of these.
    let new_paths =
        candidates.iter().map(|candidate| &candidate.file.path).filter(|path| !displaced.contains_key(*path));
    let new_homes: BTreeSet<PathBuf> = new_paths.filter_map(|path| Some(path.parent()?.into())).collect();
    this.by_identity(&mut candidates, |_, _| true);
    displaced.retain(|_, (number, _)| this.cause(*number).is_some());
    for (path, (_, file)) in &displaced {
        this.around.rotating.entry(path.clone()).or_insert((file.clone(), 0)).1 = this.around.writing.now_ms;
    }
    unlisted.extend(this.neighbours(candidates.iter().chain(&unlisted), &new_homes));
    // An editor's backup gives way to the new version, but a rotated log with unread lines does not.
    this.by_identity(&mut unlisted, |entry, file| entry.rest != Rest::Nothing || entry.file.size != file.size);
    this.by_path(&mut candidates);
    this.by_identity(&mut unlisted, |_, _| true);
    this.by_path(&mut unlisted);
    candidates.append(&mut unlisted);
    this.by_rotation(&mut candidates);
    this.by_content(&mut candidates);
    this.admit(candidates, &displaced);
    this.note_absences();
}

fn find_unchanged(entries: &[Entry], look: Look) -> (Vec<State>, Vec<Candidate>) {
    let unreadable: HashSet<&Path> = look.listing.unreadable.iter().map(|(path, _)| &**path).collect();
    let state = |entry: &Entry| match entry.absence {
        Some(absence) => State::Missing(absence.cause),
        None if entry.file.path.ancestors().any(|path| unreadable.contains(path)) => State::Found,
        None => State::Missing(Cause::Gone),
    };
    let mut states: Vec<State> = entries.iter().map(state).collect();
    let present = entries.iter().enumerate().filter(|(_, entry)| entry.absence.is_none());
    let present: HashMap<_, _> =
        present.map(|(number, entry)| (entry.file.path.as_os_str(), (number, entry))).collect();
    let mut candidates = Vec::new();
    for (files, is_listed) in [(look.listing.files, true), (look.strays, false)] {
        for file in files {
            match present.get(file.path.as_os_str()) {
                Some((number, entry)) if entry.file == file && (entry.reach == Reach::Listed) == is_listed => {
                    states[*number] = State::Found;
                }
                _ => candidates.push(Candidate { file, is_listed, may_become: None }),
            }
        }
    }
    (states, candidates)
}

/// Returns whether a missing file is worth a search under names that do not match.
fn is_sought(state: State, entry: &Entry) -> bool {
    let may_have_more = !entry.is_whole || entry.rest != Rest::Nothing;
    state != State::Found && entry.absence.is_none_or(|absence| !absence.is_judged && may_have_more)
}

impl Recognition<'_> {
    /// Lets a file continue an entry.
    fn adopt(&mut self, number: usize, Candidate { file, is_listed, .. }: &Candidate, is_compressed: bool) {
        let entry = &mut self.entries[number];
        let has_more = match entry.is_begun() {
            true => {
                file.size != entry.file.size || is_compressed != entry.is_compressed && entry.mark.sums != Sums::None
            }
            false => file.version() != entry.file.version(),
        };
        if has_more {
            entry.rest = if entry.rest == Rest::Backlog { Rest::Backlog } else { Rest::Unseen };
            (entry.is_whole, entry.live.is_intact) = (false, false);
            entry.live.changed_ms = self.around.writing.changed_ms(file);
        }
        // A file that keeps growing would otherwise always be newer than the batch.
        entry.live.due_ns =
            if entry.is_begun() || entry.file.size == 0 { file.mtime_ns } else { file.mtime_ns.min(entry.live.due_ns) };
        entry.reach = match entry.reach {
            _ if *is_listed => Reach::Listed,
            Reach::Listed if file.path == entry.file.path => Reach::Excluded,
            Reach::Excluded => Reach::Excluded,
            _ => Reach::Stray,
        };
        if entry.mark.sums == Sums::None && self.around.probe.place.local.is_some() {
            entry.mark = self.around.probe.samples(file, entry.mark.len).unwrap_or(entry.mark);
        }
        (entry.file, entry.is_compressed, entry.absence, entry.live.is_dirty) =
            (file.clone(), is_compressed, None, true);
        self.found(number);
    }

    fn note_absences(&mut self) {
        let since_ms = self.around.writing.now_ms;
        for (entry, state) in self.entries.iter_mut().zip(&self.states) {
            let absence = match (*state, entry.absence) {
                (State::Missing(cause), None) => Absence { since_ms, cause, is_judged: false },
                (State::Needless, _) => Absence { since_ms, cause: Cause::Gone, is_judged: true },
                _ => continue,
            };
            (entry.absence, entry.live.is_dirty) = (Some(absence), true);
        }
    }

    /// Returns the files beside those that are missing, except the known ones.
    fn neighbours<'c>(
        &self,
        known: impl Iterator<Item = &'c Candidate>,
        new_homes: &BTreeSet<PathBuf>,
    ) -> Vec<Candidate> {
        let sought = self.missing().filter(|(number, entry)| is_sought(self.states[*number], entry));
        let mut directories: BTreeSet<&Path> = sought.filter_map(|(_, entry)| entry.file.path.parent()).collect();
        directories.extend(self.around.rotating.keys().filter_map(|path| path.parent()));
        let Some(files) = self.around.probe.place.local.as_ref().filter(|_| !directories.is_empty()) else {
            return Vec::new();
        };
        let known: HashSet<&Path> = known.map(|candidate| &*candidate.file.path).collect();
        directories.extend(known.iter().filter_map(|path| path.parent()).chain(new_homes.iter().map(PathBuf::as_path)));
        let is_unknown = |path: &Path| !known.contains(path) && !self.paths.contains_key(path);
        let mut found: Vec<_> =
            directories.into_iter().flat_map(|directory| files.files_in(directory, is_unknown)).collect();
        found.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        found.into_iter().map(|file| Candidate { file, is_listed: false, may_become: None }).collect()
    }

    fn found(&mut self, number: usize) {
        self.states[number] = State::Found;
        self.identities.extend(self.identity(&self.entries[number].file));
        self.paths.insert(self.entries[number].file.path.clone(), number);
    }

    fn is_link(&self, candidate: &Candidate) -> bool {
        self.identity(&candidate.file).is_some_and(|id| self.identities.contains(&id))
    }

    fn identity(&self, file: &StoredFile) -> Option<u64> {
        self.around.probe.place.identity(file)
    }

    /// Returns why an entry is missing, if it is.
    fn cause(&self, number: usize) -> Option<Cause> {
        if let State::Missing(cause) = self.states[number] { Some(cause) } else { None }
    }

    fn missing(&self) -> impl Iterator<Item = (usize, &Entry)> {
        self.entries.iter().enumerate().filter(|(number, _)| self.cause(*number).is_some())
    }

    /// Indexes the missing entries. Of those with the same key, the one that was seen last counts.
    fn missing_by<K: Hash + Eq>(&self, key: impl Fn(&Entry) -> Option<K>) -> HashMap<K, usize> {
        let mut missing: Vec<_> = self.missing().collect();
        missing.sort_by_key(|(_, entry)| {
            (entry.absence.map_or(u64::MAX, |absence| absence.since_ms), entry.file.arrived_ns)
        });
        missing.into_iter().filter_map(|(number, entry)| Some((key(entry)?, number))).collect()
    }
}
