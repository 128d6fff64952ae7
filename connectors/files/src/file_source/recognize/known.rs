//! The ways in which a file can continue an entry.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use super::{Candidate, Recognition, State};
use crate::file_source::entry::{Cause, Entry, Rest};
use crate::file_source::mark::Sums;
use crate::file_source::probe::{Likeness, Obstacle, Opening};
use crate::file_source::report::Concern;
use crate::file_source::rotation;
use crate::formats::Cursor;
use millpond_connector::files::StoredFile;

/// Maximum number of entries of one family that a file is compared with.
const GENERATIONS_LIMIT: usize = 1000;

const SAME: &str =
    "is another file with the same content as before, and is not read again. Give it another name if it should be";
const LONGER: &str = "was replaced by a longer version: only the new lines are read";

impl Recognition<'_> {
    /// Finds files that have grown, or were renamed or touched.
    pub(super) fn by_identity(
        &mut self,
        candidates: &mut Vec<Candidate>,
        applies: impl Fn(&Entry, &StoredFile) -> bool,
    ) {
        let missing = self.missing_by(|entry| self.identity(&entry.file).filter(|_| entry.is_begun()));
        let pick = |this: &Self, candidate: &Candidate| missing.get(&this.identity(&candidate.file)?).copied();
        self.decide(candidates, pick, |this, number, candidate| {
            let (entry, file) = (&this.entries[number], &candidate.file);
            // Without a time of birth, this may be a new file with the inode of a deleted one.
            let is_certain = file.created_ns.is_some() || file.path == entry.file.path;
            let is_plausible = is_certain || file.mtime_ns == entry.file.mtime_ns || file.size > entry.file.size;
            if !is_plausible
                || !applies(entry, file)
                || (this.cause(number) == Some(Cause::Overwritten) && this.is_past(number))
            {
                return Ok(false);
            }
            let opening = this.holds(number, candidate)?;
            match &opening {
                Some(opening) => this.adopt(number, candidate, opening.is_compressed),
                None if is_certain && this.entries[number].absence.is_none() => {
                    this.states[number] = State::Missing(Cause::Overwritten);
                }
                None => {}
            }
            Ok(opening.is_some())
        });
    }

    /// Finds files that were replaced by a copy or by a longer version.
    pub(super) fn by_path(&mut self, candidates: &mut Vec<Candidate>) {
        let missing = self.missing_by(|entry| entry.is_begun().then(|| entry.file.path.clone()));
        let pick = |_: &Self, candidate: &Candidate| missing.get(&candidate.file.path).copied();
        self.decide(candidates, pick, |this, number, candidate| {
            let is_gone = this.cause(number) == Some(Cause::Gone);
            if this.cause(number) == Some(Cause::Overwritten) || (!is_gone && this.is_past(number)) {
                return Ok(false);
            }
            let Some(opening) = this.holds(number, candidate)? else { return Ok(false) };
            let (entry, file, report) = (&this.entries[number], &candidate.file, &mut *this.around.report);
            let since_ms = entry.absence.map_or(this.around.writing.now_ms, |absence| absence.since_ms);
            let has_moved = file.version() == entry.file.version() || this.around.moved_ms.contains(&since_ms);
            if is_gone && !has_moved {
                report.guess(&file.path, "has the content of a deleted file of this name, and is read as a new file");
                return Ok(false);
            }
            match file.size == entry.file.size {
                _ if entry.mark.sums == Sums::None || entry.rest == Rest::Backlog => {}
                true if has_moved => report.notice(&file.path, SAME),
                true => report.incident(&file.path, SAME),
                false if entry.is_whole => report.notice(&file.path, LONGER),
                false => {}
            }
            this.adopt(number, candidate, opening.is_compressed);
            Ok(true)
        });
    }

    /// Finds copies whose original was then truncated or replaced, and files that were compressed.
    pub(super) fn by_rotation(&mut self, candidates: &mut Vec<Candidate>) {
        let mut families: HashMap<String, Vec<usize>> = HashMap::new();
        for (number, entry) in self.missing().filter(|(_, entry)| entry.is_begun() && entry.mark.sums != Sums::None) {
            families.entry(rotation::family(&entry.file.path)).or_default().push(number);
        }
        if families.is_empty() {
            return;
        }
        candidates.retain(|candidate| {
            let related = rotation::families(&candidate.file.path).into_iter().filter_map(|name| families.get(&name));
            let related = related.flat_map(|numbers| numbers.iter().rev().take(GENERATIONS_LIMIT).copied());
            let is_other = |number: &usize| {
                self.cause(*number).is_some()
                    && self.entries[*number].file.path.file_name() != candidate.file.path.file_name()
            };
            let mut related: Vec<usize> = related.filter(is_other).collect();
            related.sort_by_key(|number| Reverse(self.entries[*number].mark.len));
            if related.is_empty() || self.is_link(candidate) {
                return true;
            }
            let outcome = self.rotated(candidate, &related);
            !outcome.map_err(|obstacle| self.postpone(candidate, obstacle)).unwrap_or(true)
        });
    }

    fn rotated(&mut self, candidate: &Candidate, related: &[usize]) -> Result<bool, Obstacle> {
        let (probe, file) = (self.around.probe, &candidate.file);
        let opening = probe.opening(file)?;
        for &number in related {
            let (cause, entry) = (self.cause(number), &mut self.entries[number]);
            if cause == Some(Cause::Gone) && entry.is_compressed == opening.is_compressed {
                continue;
            }
            match probe.compare(entry, file, &opening)? {
                Likeness::Holds => {}
                Likeness::Begins if cause == Some(Cause::Overwritten) && !opening.is_compressed => {
                    (entry.mark, entry.cursor) = (probe.mark(file, 0..entry.mark.len, false)?, Cursor::default());
                    let what = "was written to between its copy and its truncation: some of those lines may be lost";
                    self.around.report.incident(&entry.file.path, what);
                }
                _ => continue,
            }
            self.adopt(number, candidate, opening.is_compressed);
            return Ok(true);
        }
        Ok(false)
    }

    /// Finds files that have the text of one that has just vanished, but neither its inode nor its name. Such a file is
    /// new, unless the whole directory has moved.
    pub(super) fn by_content(&mut self, candidates: &mut Vec<Candidate>) {
        let has_just_gone =
            |entry: &Entry| entry.is_begun() && entry.absence.is_none() && self.identity(&entry.file).is_some();
        let missing = self.missing_by(|entry| has_just_gone(entry).then(|| (entry.mark.head_len(), entry.mark.head)));
        let lengths: BTreeSet<usize> = missing.keys().map(|(len, _)| *len).collect();
        let has_moved = self.around.moved_ms.contains(&self.around.writing.now_ms);
        let pick = |this: &Self, candidate: &Candidate| {
            let opening = (candidate.is_listed && !missing.is_empty())
                .then(|| this.around.probe.opening(&candidate.file))?
                .ok()?;
            lengths
                .iter()
                .rev()
                .find_map(|len| missing.get(&(*len, crc32fast::hash(opening.bytes.get(..*len)?))).copied())
        };
        self.decide(candidates, pick, |this, number, candidate| {
            let Some(opening) = this.holds(number, candidate)? else { return Ok(false) };
            let former = this.around.probe.place.full(&this.entries[number].file.path);
            let outcome = if has_moved { "That part is not read again" } else { "It is read as a new file" };
            let what = format!("begins with the content of {}, which has gone. {outcome}", former.display());
            this.around.report.guess(&candidate.file.path, &what);
            if has_moved {
                this.adopt(number, candidate, opening.is_compressed);
            }
            Ok(has_moved)
        });
    }

    /// Tries each candidate with the missing entry that `pick` names, and removes it if `continues` returns true. If it
    /// cannot be read, both are left for the next listing.
    fn decide(
        &mut self,
        candidates: &mut Vec<Candidate>,
        pick: impl Fn(&Self, &Candidate) -> Option<usize>,
        continues: impl Fn(&mut Self, usize, &mut Candidate) -> Result<bool, Obstacle>,
    ) {
        candidates.retain_mut(|candidate| {
            let picked =
                pick(self, candidate).filter(|number| self.cause(*number).is_some() && !self.is_link(candidate));
            let Some(number) = picked else { return true };
            !continues(self, number, candidate).unwrap_or_else(|obstacle| {
                self.postpone(candidate, obstacle);
                self.found(number);
                true
            })
        });
    }

    /// Returns the opening of a candidate if it has the text of an entry.
    fn holds(&self, number: usize, candidate: &mut Candidate) -> Result<Option<Opening>, Obstacle> {
        let opening = self.around.probe.opening(&candidate.file)?;
        let likeness = self.around.probe.compare(&self.entries[number], &candidate.file, &opening)?;
        if matches!(likeness, Likeness::Begins | Likeness::TooShort) {
            candidate.may_become = Some((number, likeness));
        }
        Ok((likeness == Likeness::Holds).then_some(opening))
    }

    fn postpone(&mut self, candidate: &Candidate, obstacle: Obstacle) {
        if let Obstacle::Failed(error) = obstacle {
            self.around.report.pass_over(&candidate.file.path, Concern::Warning, error);
        }
    }

    /// Returns whether the text of an entry was displaced so long ago that nobody is copying it back.
    fn is_past(&self, number: usize) -> bool {
        let Entry { absence, live, .. } = &self.entries[number];
        let last_ms = live.changed_ms.max(self.around.started_ms);
        absence.is_some_and(|absence| self.around.writing.is_quiet_since(absence.since_ms.max(last_ms)))
    }
}
