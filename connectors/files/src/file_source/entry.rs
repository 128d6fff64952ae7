//! [`Entry`]: what the source knows about one file, and its bytes as a position (crates/engine/FORMAT.md, "Files").

use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use super::legacy::plan::relative;
use super::mark::{Mark, SAMPLE_BYTES, Sums};
use super::plan::{VERSION, read_path, write_path};
use crate::formats::Cursor;
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::Result;
use millpond_connector::files::{FileVersion, StoredFile};
use millpond_connector::source::PartitionPosition;

/// One text, in whichever file it is at present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The file when it was last seen to have this text.
    pub(crate) file: StoredFile,
    pub(crate) mark: Mark,
    /// Where the next record begins. It is behind the mark if the text was skipped instead of read.
    pub(crate) cursor: Cursor,
    pub(crate) rest: Rest,
    pub(crate) reach: Reach,
    pub(crate) is_compressed: bool,
    /// The file was complete when it arrived.
    pub(crate) is_whole: bool,
    pub(crate) absence: Option<Absence>,
    pub(crate) live: Live,
}

/// What a file has after the mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rest {
    Nothing,
    /// Bytes that were not looked at yet.
    Unseen,
    /// Records that did not fit into a batch.
    Backlog,
    /// Half a record, or half a compressed file.
    Unfinished,
}

/// How the source gets to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    Listed,
    /// It was renamed to a name that does not match, and is followed there.
    Stray,
    /// The program no longer wants its name. It is remembered, but not read.
    Excluded,
}

/// No file has the text at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Absence {
    pub(crate) since_ms: u64,
    pub(crate) cause: Cause,
    /// A loss was reported, if there was one.
    pub(crate) is_judged: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Gone,
    /// Another file has taken the path.
    Replaced,
    /// The same file has another text.
    Overwritten,
}

/// The part of an entry that is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Live {
    /// The name of its position, if it has one.
    pub(crate) name: Option<Arc<str>>,
    /// The stored position is outdated.
    pub(crate) is_dirty: bool,
    /// The mtime that decides on the order of files, and on the first batch of this one.
    pub(crate) due_ns: u64,
    /// When the file was last seen to change.
    pub(crate) changed_ms: u64,
    /// No attempt to read is made before this time.
    pub(crate) retry_ms: u64,
    /// The compressed file was found to be complete.
    pub(crate) is_intact: bool,
    /// Its first record has shown that it belongs to this task.
    pub(crate) is_own: bool,
    /// The last attempt to read it has failed for a reason that needs the operator.
    pub(crate) is_refused: bool,
    /// Its size when the open survey began, if that waits for it.
    pub(crate) surveyed_bytes: Option<u64>,
}

impl Entry {
    /// Returns the entry of a file of which nothing was read.
    pub(crate) fn new(file: StoredFile) -> Self {
        Entry {
            live: Live { due_ns: file.mtime_ns, ..Live::default() },
            file,
            mark: Mark::default(),
            cursor: Cursor::default(),
            rest: Rest::Unseen,
            reach: Reach::Listed,
            is_compressed: false,
            is_whole: false,
            absence: None,
        }
    }

    /// Returns whether a part of the text was read or skipped.
    pub(crate) fn is_begun(&self) -> bool {
        self.mark.len > 0
    }

    pub(crate) fn encode(&self, name: &str) -> PartitionPosition {
        let Entry { file, mark, absence, .. } = self;
        let mut out = Writer::new();
        out.u8(VERSION);
        for value in [file.size, file.mtime_ns, mark.len, file.arrived_ns, file.id] {
            out.u64(value);
        }
        out.list(file.created_ns.as_slice(), |out, created_ns| out.u64(*created_ns));
        for value in [mark.head, mark.tail, mark.tail_len, mark.all] {
            out.u32(value);
        }
        out.fixed(&[
            mark.sums as u8,
            self.rest as u8,
            self.reach as u8,
            self.is_compressed.into(),
            self.is_whole.into(),
        ]);
        out.list(absence.as_slice(), |out, absence| {
            out.u64(absence.since_ms);
            out.fixed(&[absence.cause as u8, absence.is_judged.into()]);
        });
        self.cursor.write(&mut out);
        if name.as_bytes() != file.path.as_os_str().as_bytes() {
            write_path(&mut out, &file.path);
        }
        PartitionPosition { partition: name.into(), position: out.into_bytes() }
    }

    /// Decodes a position of any version, for a store with the given root.
    pub(crate) fn decode(position: &PartitionPosition, root: &Path) -> Result<Self> {
        let mut bytes = Reader::new("a position of a file source", &position.position);
        let version = bytes.version(VERSION)?;
        let (size, mtime_ns, len) = (bytes.u64()?, bytes.u64()?, bytes.u64()?);
        let mut entry = Entry::new(StoredFile { id: 0, ..StoredFile::new("", FileVersion { size, mtime_ns }) });
        if version < 3 {
            (entry.mark, entry.is_whole) = (Mark::without_sums(len), true);
            entry.rest = if len < size { Rest::Backlog } else { Rest::Nothing };
        } else {
            entry.read_details(&mut bytes, len)?;
        }
        let path = if bytes.end().is_ok() { position.partition.clone().into() } else { read_path(&mut bytes)? };
        bytes.end()?;
        entry.file.path = relative(path, version, root);
        entry.live.name = Some(position.partition.as_str().into());
        Ok(entry)
    }

    fn read_details(&mut self, bytes: &mut Reader<'_>, len: u64) -> Result<()> {
        (self.file.arrived_ns, self.file.id) = (bytes.u64()?, bytes.u64()?);
        self.file.created_ns = bytes.optional(Reader::u64)?;
        let (head, tail, tail_len, all) = (bytes.u32()?, bytes.u32()?, bytes.u32()?, bytes.u32()?);
        self.mark =
            Mark { len, head, tail, tail_len, all, sums: one_of(bytes, [Sums::All, Sums::Samples, Sums::None])? };
        if u64::from(tail_len) > len.min(SAMPLE_BYTES as u64) {
            return Err(bytes.broken("its sample is too long"));
        }
        self.rest = one_of(bytes, [Rest::Nothing, Rest::Unseen, Rest::Backlog, Rest::Unfinished])?;
        self.reach = one_of(bytes, [Reach::Listed, Reach::Stray, Reach::Excluded])?;
        (self.is_compressed, self.is_whole) = (bytes.u8()? != 0, bytes.u8()? != 0);
        self.absence = bytes.optional(|bytes| {
            let (since_ms, cause) = (bytes.u64()?, one_of(bytes, [Cause::Gone, Cause::Replaced, Cause::Overwritten])?);
            Ok(Absence { since_ms, cause, is_judged: bytes.u8()? != 0 })
        })?;
        self.cursor = Cursor::read(bytes)?;
        Ok(())
    }
}

fn one_of<T: Copy, const N: usize>(bytes: &mut Reader<'_>, kinds: [T; N]) -> Result<T> {
    let kind = bytes.u8()?;
    kinds.get(usize::from(kind)).copied().ok_or_else(|| bytes.unknown("kind", kind))
}
