//! Takes the new records of files into a batch, up to its limits, and groups them into partitions.

use std::io::{self, Read};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::cut::{Cut, Limits};
use super::entry::{Entry, Rest};
use super::finished::Writing;
use super::plan::Part;
use super::probe::{Likeness, Obstacle, Probe};
use super::text::{Open, Parked, Text, in_memory, unreadable};
use crate::formats::Compression;
use millpond_connector::cluster::Task;

/// Size of a part in a plan, without its path, pieces and content.
const PART_BYTES: usize = 37;
/// A larger compressed file is not tested for completeness while it grows, because each test reads all of it.
const TESTED_AT_ONCE_BYTES: u64 = 4 << 20;
/// Maximum number of bytes of a file that decide which task reads it.
const OWNER_BYTES: u64 = 64 << 10;

/// A batch that is being filled.
pub(super) struct Taking<'a> {
    pub(super) probe: Probe<'a>,
    pub(super) writing: Writing<'a>,
    pub(super) parked: &'a Parked,
    /// The task whose share is taken, if the listing has the files of all.
    pub(super) task: Option<&'a Task>,
    pub(super) limits: Limits,
    /// The room for the content of files in the plan.
    pub(super) content_bytes: usize,
    pub(super) partitions: Partitions,
}

impl Taking<'_> {
    /// Takes what fits of a file, and advances its entry. Returns whether the rest of a record had to be left out, because
    /// its beginning was taken for a whole one.
    pub(super) fn take(&mut self, entry: &mut Entry) -> Result<bool, Obstacle> {
        let (Probe { place, format }, file) = (self.probe, entry.file.clone());
        if !format.fits(&entry.cursor) {
            entry.cursor = crate::formats::Cursor::default();
        }
        let (path, was_skipped) = (place.full(&file.path), entry.cursor.offset < entry.mark.len);
        let failed = |error| unreadable(&path, error);
        let is_plain = entry.cursor.offset > 0 && !entry.is_compressed;
        let first = if is_plain { entry.cursor.offset } else { 0 };

        // A small rest is read only once, so that the counted records are exactly the logged ones.
        let mut content: Option<Arc<[u8]>> = None;
        if file.size.saturating_sub(first) <= self.content_bytes as u64 {
            let mut stored =
                Text::plain(&|range| place.open(&file, range), first..file.size)?.ok_or(Obstacle::Changed)?;
            content = Some(stored.next_bytes(file.size.saturating_sub(first)).map_err(failed)?.into());
        }
        let open: Open<'_> = &|range| match &content {
            Some(content) => Ok(Some(in_memory(content, first, range))),
            None => place.open(&file, range),
        };
        let text_at = |from| match is_plain {
            true => Text::plain(open, from..file.size)?.ok_or(Obstacle::Changed),
            false => Text::any(open, &path, format, from, file.size)?.ok_or(Obstacle::Changed),
        };
        let key = (&file.path, file.version(), file.arrived_ns);
        let resumed = entry.is_compressed.then(|| self.parked.resume(key, entry.cursor.offset)).flatten();
        let mut text = resumed.map_or_else(|| text_at(entry.cursor.offset), Ok)?;
        let identity = place.identity(&file).unwrap_or_default();
        let is_compressed = text.is_compressed;
        let mut part = Part { path: file.path.clone(), identity, size: file.size, is_compressed, ..Part::default() };

        if let Some(task) = self.task.filter(|_| entry.cursor.offset == 0 || !entry.live.is_own) {
            let beginning = if is_plain {
                Text::plain(&|range| place.open(&file, range), 0..file.size)?.ok_or(Obstacle::Changed)
            } else {
                text_at(0)
            };
            let owner = self.owner(entry, beginning?).map_err(failed)?;
            entry.live.is_own = owner.as_ref().is_some_and(|owner| task.has_name(owner));
            if !entry.live.is_own {
                entry.rest = if owner.is_some() { Rest::Nothing } else { Rest::Unfinished };
                return Ok(false);
            }
        }
        if is_compressed && !entry.live.is_intact {
            entry.rest = Rest::Unfinished;
            if file.size > TESTED_AT_ONCE_BYTES && !self.writing.is_finished(entry) {
                return Ok(false);
            }
            part.damage = damage(text_at(0)?).map_err(failed)?;
            if part.damage.is_some() {
                if self.writing.is_finished(entry) {
                    (entry.rest, self.limits.records) = (Rest::Nothing, self.limits.records - 1);
                    self.add(part, 0);
                }
                return Ok(false);
            }
            (entry.rest, entry.live.is_intact) = (Rest::Unseen, true);
        }

        let mut cut = Cut::at(entry.cursor.clone(), entry.mark, self.limits);
        if was_skipped {
            // The header, the encoding and the number of the line are in the part that is not delivered.
            let mut skipped = Cut::at_start(Limits::NONE);
            skipped.advance(format, text.by_ref().take(entry.mark.len), || true).map_err(failed)?;
            cut = Cut { ahead: skipped.ahead, ..Cut::at(skipped.cursor, skipped.mark, self.limits) };
        }
        let rest =
            cut.advance(format, &mut text, || is_compressed || self.writing.is_finished(entry)).map_err(failed)?;
        let after = Entry { cursor: cut.cursor, mark: cut.mark, rest, is_compressed, ..entry.clone() };
        if !place.is_unchanged(&file) {
            self.check([entry, &after])?;
        }
        *entry = after;
        if rest == Rest::Backlog {
            text.put_back(cut.ahead);
            self.parked.park(key, text);
        }
        self.limits = cut.limits;
        if !cut.pieces.is_empty() {
            self.add(Part { pieces: cut.pieces, content: content.clone(), ..part }, first);
        }
        Ok(cut.continues_taken_record && !was_skipped)
    }

    /// Checks that a file that has changed while it was read has only grown.
    fn check(&self, entries: [&Entry; 2]) -> Result<(), Obstacle> {
        let opening = self.probe.opening(&entries[0].file)?;
        entries.into_iter().try_for_each(|entry| match self.probe.compare(entry, &entry.file, &opening)? {
            Likeness::Holds => Ok(()),
            _ => Err(Obstacle::Changed),
        })
    }

    /// Returns a name that decides which task reads a file; `None` if it is too early. It depends only on the text up to
    /// the end of the first record, so all tasks agree, under whichever path each has seen the file.
    fn owner(&mut self, entry: &mut Entry, text: Text) -> io::Result<Option<String>> {
        let mut bytes = Vec::new();
        if let Err(error) = text.take(OWNER_BYTES).read_to_end(&mut bytes)
            && !Compression::is_damage(&error)
        {
            return Err(error);
        }
        let mut cursor = crate::formats::Cursor::default();
        if self.probe.format.scan(&mut cursor, &bytes, false, 1) == 1 {
            bytes.truncate(cursor.offset as usize);
        } else if (bytes.len() as u64) < OWNER_BYTES && !self.writing.is_finished(entry) {
            return Ok(None);
        }
        bytes.retain(u8::is_ascii_alphanumeric);
        Ok(Some(xxh3_64(&bytes).to_string()))
    }

    /// Adds a part whose content, if it has any, begins at `first`.
    fn add(&mut self, part: Part, first: u64) {
        let own_bytes = PART_BYTES + part.path.as_os_str().len() + part.damage.as_ref().map_or(0, String::len);
        for part in split(part, first, self.limits.partition_bytes) {
            self.limits.plan_bytes = self.limits.plan_bytes.saturating_sub(own_bytes);
            self.content_bytes -= part.content.as_ref().map_or(0, |content| content.len());
            self.partitions.add(part, self.limits.partition_bytes);
        }
    }
}

/// Reads a compressed text to its end, and returns what is wrong with it.
fn damage(mut text: Text) -> io::Result<Option<String>> {
    match io::copy(&mut text, &mut io::sink()) {
        Err(error) if Compression::is_damage(&error) => Ok(Some(error.to_string())),
        copied => copied.map(|_| None),
    }
}

/// Splits a part for several tasks. A compressed file is read by one, because it can only be read from its beginning.
pub(super) fn split(mut part: Part, first: u64, limit_bytes: u64) -> Vec<Part> {
    if part.is_compressed {
        return vec![part];
    }
    let mut parts: Vec<Part> = Vec::new();
    for piece in std::mem::take(&mut part.pieces) {
        match parts.last_mut().filter(|last| last.len() + piece.len <= limit_bytes) {
            Some(last) => last.pieces.push(piece),
            None => parts.push(Part { pieces: vec![piece], ..part.clone() }),
        }
    }
    for part in &mut parts {
        let (from, len) = ((part.pieces[0].from.offset - first) as usize, part.len() as usize);
        part.content = part.content.take().map(|content| content[from..][..len].into());
    }
    parts
}

/// Groups parts into partitions. Small files share one.
#[derive(Default)]
pub(super) struct Partitions {
    pub(super) done: Vec<Vec<Part>>,
    newest_bytes: u64,
}

impl Partitions {
    fn add(&mut self, part: Part, limit_bytes: u64) {
        self.newest_bytes += part.len();
        match self.done.last_mut() {
            Some(newest) if self.newest_bytes <= limit_bytes => newest.push(part),
            _ => {
                self.newest_bytes = part.len();
                self.done.push(vec![part]);
            }
        }
    }
}
