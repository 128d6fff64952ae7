//! Reads as much of a file as it takes to tell whether it has the text of an entry.

use std::io::{self, Read, Write};
use std::ops::Range;

use super::entry::Entry;
use super::mark::{Mark, SAMPLE_BYTES, Sums};
use super::place::Place;
use super::text::{Text, unreadable};
use crate::formats::{Compression, Format};
use millpond_connector::error::Error;
use millpond_connector::files::StoredFile;

/// A text up to this length is always compared in full. For a longer one, samples suffice if its file has only grown or
/// moved.
const ALWAYS_COMPARED_BYTES: u64 = 64 << 10;

/// How a file relates to the text that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Likeness {
    /// It has all of it, and perhaps more.
    Holds,
    /// It begins in the same way, but is shorter.
    Begins,
    /// It is too short to tell.
    TooShort,
    Differs,
}

/// Why nothing can be said about a file at present.
pub(super) enum Obstacle {
    /// It has changed since the listing.
    Changed,
    Failed(Error),
}

impl From<Error> for Obstacle {
    fn from(error: Error) -> Self {
        Obstacle::Failed(error)
    }
}

/// The first bytes of a file's text.
#[derive(Clone)]
pub(super) struct Opening {
    pub(super) bytes: Vec<u8>,
    pub(super) is_compressed: bool,
}

impl Opening {
    pub(super) fn has_head_of(&self, mark: &Mark) -> bool {
        self.bytes.get(..mark.head_len()).is_some_and(|head| crc32fast::hash(head) == mark.head)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Probe<'a> {
    pub(super) place: &'a Place,
    pub(super) format: &'a Format,
}

impl Probe<'_> {
    pub(super) fn opening(&self, file: &StoredFile) -> Result<Opening, Obstacle> {
        let mut bytes = Vec::new();
        let is_compressed = self.copy(file, 0..SAMPLE_BYTES as u64, true, &mut bytes)?;
        Ok(Opening { bytes, is_compressed })
    }

    pub(super) fn compare(&self, entry: &Entry, file: &StoredFile, opening: &Opening) -> Result<Likeness, Obstacle> {
        let (mark, is_same_version) = (&entry.mark, entry.file.version() == file.version());
        let verdict = |holds| Ok(if holds { Likeness::Holds } else { Likeness::Differs });
        let is_same_file = match self.place.identity(&entry.file) {
            // The position does not have it, but a file cannot have been read before it was made.
            None => self.place.local.is_some() && file.created_ns.is_none_or(|ns| ns <= entry.file.mtime_ns),
            identity => identity == self.place.identity(file),
        };
        let has_grown = is_same_file && !opening.is_compressed && file.size > entry.file.size;
        if mark.sums == Sums::None {
            return verdict(is_same_version || has_grown || (is_same_file && file.size == entry.file.size));
        }
        if mark.sums == Sums::Samples && entry.is_compressed {
            return verdict(self.samples(file, file.size)? == *mark);
        }
        if !opening.has_head_of(mark) {
            return Ok(if opening.bytes.len() < mark.head_len() { Likeness::TooShort } else { Likeness::Differs });
        }
        if mark.len <= SAMPLE_BYTES as u64 || (opening.is_compressed && is_same_version) {
            return Ok(Likeness::Holds);
        }
        let is_shorter = !opening.is_compressed && file.size < mark.len;
        let sample_suffices = is_shorter || (mark.len > ALWAYS_COMPARED_BYTES && (is_same_version || has_grown));
        let (len, sum) = match mark.sums == Sums::All && !sample_suffices {
            true => (mark.len, mark.all),
            false => (mark.tail_len.into(), mark.tail),
        };
        let found = self.mark(file, mark.len - len..mark.len, opening.is_compressed)?;
        if found.len < len { Ok(Likeness::Begins) } else { verdict(found.all == sum) }
    }

    /// Returns a mark for the first `len` stored bytes of a file, without reading all of them.
    pub(super) fn samples(&self, file: &StoredFile, len: u64) -> Result<Mark, Obstacle> {
        let sample = len.min(SAMPLE_BYTES as u64);
        let head = self.mark(file, 0..sample, false)?.all;
        let tail = if sample == len { head } else { self.mark(file, len - sample..len, false)?.all };
        Ok(Mark { len, sums: Sums::Samples, head, tail, tail_len: sample as u32, all: 0 })
    }

    /// Returns the checksums of a range.
    pub(super) fn mark(&self, file: &StoredFile, range: Range<u64>, decompresses: bool) -> Result<Mark, Obstacle> {
        let mut mark = Mark::default();
        self.copy(file, range, decompresses, &mut mark).map(|_| mark)
    }

    /// Copies what the file has of a range by now, and returns whether it was decompressed.
    fn copy(
        &self,
        file: &StoredFile,
        range: Range<u64>,
        decompresses: bool,
        to: &mut impl Write,
    ) -> Result<bool, Obstacle> {
        let (path, len, open) =
            (self.place.full(&file.path), range.end - range.start, |range| self.place.open(file, range));
        let text = match decompresses {
            true => Text::any(&open, &path, self.format, range.start, u64::MAX),
            false => Text::plain(&open, range),
        };
        let mut text = text?.ok_or(Obstacle::Changed)?;
        match io::copy(&mut text.by_ref().take(len), to) {
            Err(error) if !Compression::is_damage(&error) => Err(unreadable(&path, error).into()),
            _ => Ok(text.is_compressed),
        }
    }
}
