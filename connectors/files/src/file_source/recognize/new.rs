//! Admits the files that continue no entry.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use super::{Candidate, Displaced, Recognition, State};
use crate::file_source::entry::{Entry, Reach, Rest};
use crate::file_source::probe::Likeness;
use crate::file_source::report::Concern;
use crate::file_source::rotation;
use millpond_connector::files::StoredFile;

/// The longest time between the renaming of a log and the birth of the next one.
const ROTATION_NS: u64 = 10_000_000_000;

impl Recognition<'_> {
    /// Gives the other files entries of their own, unless they may still turn out to be known.
    pub(super) fn admit(&mut self, mut candidates: Vec<Candidate>, displaced: &Displaced) {
        let unread = self.missing_by(|entry| self.identity(&entry.file).filter(|_| !entry.is_begun()));
        let (mut paths, mut truncated, mut others) = (HashSet::new(), Vec::new(), Vec::new());
        let known = self.entries.len();
        // A compressed copy waits for its original only if that has an entry by then.
        let all: HashSet<PathBuf> = candidates.iter().map(|candidate| candidate.file.path.clone()).collect();
        candidates.sort_by_cached_key(|Candidate { file, .. }| {
            rotation::is_compressed(&file.path) && all.contains(&file.path.with_extension(""))
        });
        for candidate in candidates {
            let file = &candidate.file;
            if self.is_link(&candidate) {
                self.around.report.pass_over(
                    &file.path,
                    Concern::Hint,
                    "it is a link to a file that is read under another name",
                );
                continue;
            }
            let own = self.identity(file).and_then(|id| unread.get(&id).copied());
            let originals = rotation::originals(&file.path);
            if !candidate.is_listed
                && own.is_none()
                && !originals.iter().any(|path| is_generation(file, self.around.rotating.get(path).map(|(log, _)| log)))
            {
                others.extend(originals.iter().find_map(|path| displaced.get(path)).map(|log| (candidate, log)));
                continue;
            }
            if self.waits(&candidate, &originals) {
                own.into_iter().for_each(|own| self.found(own));
            } else if let Some(own) = own {
                let entry = &self.entries[own];
                if file.size < entry.file.size && entry.rest != Rest::Nothing && file.path == entry.file.path {
                    truncated.push(file.path.clone());
                }
                self.adopt(own, &candidate, false);
            } else {
                if !unread.is_empty() {
                    paths.extend(originals);
                }
                self.add(candidate);
            }
        }
        others.into_iter().for_each(|(candidate, log)| self.admit_backdated(candidate, log));
        self.pass_on_headers(known);
        for path in truncated.iter().filter(|path| !paths.contains(*path)) {
            self.around.report.incident(path, "was truncated before it was read: lines that are in no copy are lost");
        }
        for number in 0..self.entries.len() {
            let entry = &self.entries[number];
            let lives_on = || {
                let successor = self.paths.get(&entry.file.path).map(|other| &self.entries[*other].file);
                self.identity(&entry.file).is_some_and(|id| self.identities.contains(&id))
                    || paths.contains(&entry.file.path)
                    || successor.is_some_and(|file| file.version() == entry.file.version())
            };
            if self.cause(number).is_some() && !entry.is_begun() && lives_on() {
                self.states[number] = State::Needless;
            }
        }
    }

    /// Admits a generation that was born after its log, but has an older mtime, as `rsync -t` leaves it.
    fn admit_backdated(&mut self, candidate: Candidate, (number, log): &(usize, StoredFile)) {
        let (file, is_found) = (&candidate.file, self.cause(*number).is_none());
        let has_moved = self.around.moved_ms.contains(&self.around.writing.now_ms);
        if has_moved || file.size == 0 || file.created_ns < Some(log.arrived_ns) || self.is_link(&candidate) {
            return;
        }
        let Some(age) = rotation::age(&file.path, &log.path) else { return };
        if is_found {
            if Some(age) < rotation::age(&self.entries[*number].file.path, &log.path) {
                self.add(candidate);
            }
            return;
        }
        let is_rotated = self.paths.get(&log.path).map(|number| &self.entries[*number].file).is_some_and(|new| {
            self.identity(new) != self.identity(log)
                && new.created_ns <= Some(file.arrived_ns.saturating_add(ROTATION_NS))
        });
        // Compressing an old generation gives it a new birth too.
        if is_rotated && (age <= 1 || !rotation::is_compressed(&file.path)) {
            let what = "has arrived after its log, but has an older mtime. It is read, although it may be an old copy";
            self.around.report.incident(&file.path, what);
            self.add(candidate);
        }
    }

    /// Gives each new log the header of its rotated predecessor, because its writer may not repeat it.
    fn pass_on_headers(&mut self, known: usize) {
        let (former, new) = self.entries.split_at_mut(known);
        let mut new: HashMap<_, _> =
            new.iter_mut().map(|entry| (entry.file.path.clone(), (0, &mut entry.cursor))).collect();
        if new.is_empty() {
            return;
        }
        for (file, start) in former.iter().filter_map(|entry| Some((&entry.file, entry.cursor.for_successor()?))) {
            for path in rotation::originals(&file.path) {
                if let Some((newest_ns, cursor)) =
                    new.get_mut(&path).filter(|(newest_ns, _)| *newest_ns <= file.mtime_ns)
                {
                    (*newest_ns, **cursor) = (file.mtime_ns, start.clone());
                }
            }
        }
    }

    /// Returns whether it is too early to call a file new.
    fn waits(&mut self, candidate: &Candidate, originals: &[PathBuf]) -> bool {
        let file = &candidate.file;
        // The baseline judges only the first listing, so that must leave no file undecided.
        if file.size == 0 || self.around.writing.is_very_first || self.around.probe.place.local.is_none() {
            return false;
        }
        let former = candidate.may_become.filter(|(number, likeness)| {
            let is_missing = self.cause(*number).is_some();
            let writing = &mut self.around.writing;
            is_missing
                && if *likeness == Likeness::Begins { !writing.arrived_whole(file) } else { writing.is_open(file) }
        });
        if former.is_none() && !originals.iter().any(|path| self.resembles(file, path)) {
            return false;
        }
        // Only a file that resembles a known one may prolong its wait by growing.
        let prolongs = former.is_none_or(|(_, likeness)| likeness == Likeness::Begins);
        let since = self.waited.get(&file.path).filter(|(size, _)| *size == file.size || !prolongs);
        let since_ms = since.map_or_else(|| self.around.writing.changed_ms(file), |(_, since_ms)| *since_ms);
        if self.around.writing.is_quiet_since(since_ms) {
            return false;
        }
        self.around.undecided.insert(file.path.clone(), (file.size, since_ms));
        self.around.report.pass_over(
            &file.path,
            Concern::Waiting,
            "it may be a copy of a file that was read, and waits until it is quiet",
        );
        former.into_iter().for_each(|(number, _)| self.entries[number].live.changed_ms = self.around.writing.now_ms);
        true
    }

    /// Returns whether a file may begin like the known one at `path`.
    fn resembles(&self, file: &StoredFile, path: &Path) -> bool {
        let Some(original) = self.paths.get(path).map(|number| &self.entries[*number]) else { return false };
        let probe = self.around.probe;
        let (Ok(copy), Ok(current)) = (probe.opening(file), probe.opening(&original.file)) else { return true };
        let is_marked = original.is_begun() && copy.has_head_of(&original.mark);
        (is_marked && !probe.place.is_unchanged(&original.file)) || current.bytes.starts_with(&copy.bytes)
    }

    fn add(&mut self, Candidate { file, is_listed, .. }: Candidate) {
        let (is_whole, changed_ms) = (self.around.writing.arrived_whole(&file), self.around.writing.changed_ms(&file));
        let mut entry =
            Entry { is_whole, reach: if is_listed { Reach::Listed } else { Reach::Stray }, ..Entry::new(file) };
        // No listing would show a stray file to the next process.
        (entry.live.changed_ms, entry.live.is_dirty) = (changed_ms, !is_listed);
        self.entries.push(entry);
        self.states.push(State::Found);
        self.found(self.entries.len() - 1);
    }
}

/// Returns whether a file is a generation of a log that was begun and rotated away since `log` was seen.
fn is_generation(file: &StoredFile, log: Option<&StoredFile>) -> bool {
    log.is_some_and(|log| {
        let has_suffix = file.path.as_os_str().as_encoded_bytes().starts_with(log.path.as_os_str().as_encoded_bytes());
        let is_young = file.mtime_ns >= log.mtime_ns && file.created_ns.is_none_or(|ns| ns >= log.arrived_ns);
        has_suffix && (is_young || file.id == log.id)
    })
}
