//! Splits a file into records (lines, or records of fixed length) and decodes them.

use std::path::Path;

use millpond_connector::error::Result;
use millpond_connector::source::{Chunks, Decode, MalformedRecord, RecordRef};

/// Maximum number of bytes shown of a record that violates its framing.
const SHOWN: usize = 1024;

/// How a file is split into records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Lines of at most `limit_bytes` bytes, terminated by `\n` or `\r\n`. The last line may have no terminator.
    Lines { limit_bytes: usize },
    /// Binary records of this length in bytes.
    FixedLength(usize),
}

impl Framing {
    /// Returns the length of the whole records at the start of `bytes`.
    pub(crate) fn whole_records(self, bytes: &[u8]) -> usize {
        match self {
            Framing::Lines { .. } => memchr::memrchr(b'\n', bytes).map_or(0, |last| last + 1),
            Framing::FixedLength(length) => bytes.len() / length * length,
        }
    }

    /// Whether the bytes of one line exceed the limit.
    pub(crate) fn is_too_long(self, bytes: &[u8]) -> bool {
        matches!(self, Framing::Lines { limit_bytes } if bytes.len() > limit_bytes)
    }

    /// Returns why a record violates the framing, if it does.
    #[inline]
    fn problem(self, record: &[u8]) -> Option<String> {
        match self {
            Framing::Lines { limit_bytes } if record.len() > limit_bytes => {
                Some(format!("the line is longer than the limit of {limit_bytes} bytes"))
            }
            Framing::FixedLength(length) if record.len() < length => {
                Some(format!("the file ends with {} bytes of a record of {length} bytes", record.len()))
            }
            _ => None,
        }
    }
}

/// Consecutive whole records of one file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run<'a> {
    pub(crate) path: &'a Path,
    /// Byte offset of the run in the file.
    pub(crate) offset: u64,
    pub(crate) bytes: &'a [u8],
    pub(crate) framing: Framing,
}

impl Run<'_> {
    /// Calls a function with the offset and the bytes of each record. Lines have no terminator.
    fn for_each(self, mut record: impl FnMut(u64, &[u8]) -> Result<()>) -> Result<()> {
        let Run { offset, bytes, framing, .. } = self;
        match framing {
            Framing::Lines { .. } => {
                let mut from = 0;
                while from < bytes.len() {
                    let end = memchr::memchr(b'\n', &bytes[from..]).map_or(bytes.len(), |found| from + found);
                    let line = &bytes[from..end];
                    record(offset + from as u64, line.strip_suffix(b"\r").unwrap_or(line))?;
                    from = end + 1;
                }
            }
            Framing::FixedLength(length) => {
                for (index, bytes) in bytes.chunks(length).enumerate() {
                    record(offset + (index * length) as u64, bytes)?;
                }
            }
        }
        Ok(())
    }
}

/// Decodes runs of records, with one dynamic call per run instead of per record.
pub(crate) trait DecodeRun<T>: Send + Sync {
    fn decode(&self, run: Run<'_>, out: &mut Chunks<'_, T>) -> Result<()>;
}

impl<D: Decode> DecodeRun<D::Item> for D {
    fn decode(&self, run: Run<'_>, out: &mut Chunks<'_, D::Item>) -> Result<()> {
        let path = run.path.to_string_lossy();
        run.for_each(|offset, bytes| {
            if let Some(problem) = run.framing.problem(bytes) {
                return out.reject(|| malformed(run.path, offset, bytes, problem));
            }
            out.decode(self, &RecordRef::new(&path, 0, offset as i64, Some(bytes)), || origin(run.path, offset))
        })
    }
}

fn origin(path: &Path, offset: u64) -> String {
    format!("{}, byte {offset}", path.display())
}

pub(crate) fn malformed(path: &Path, offset: u64, bytes: &[u8], reason: String) -> MalformedRecord {
    MalformedRecord {
        origin: origin(path, offset),
        reason,
        key: None,
        value: Some(bytes.to_vec()),
        headers: Vec::new(),
    }
}

/// Returns the malformed record for a line of which only the beginning was read.
pub(crate) fn malformed_part(path: &Path, offset: u64, bytes: &[u8], framing: Framing) -> MalformedRecord {
    let reason = framing.problem(bytes).unwrap_or_default();
    malformed(path, offset, &bytes[..bytes.len().min(SHOWN)], reason)
}
