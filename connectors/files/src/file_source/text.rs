//! [`Text`]: the bytes of a file after decompression, from any offset.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::formats::{Compression, Format};
use millpond_connector::error::{Error, Result};
use millpond_wal::durable::input_failed;

/// Number of bytes by which a compression is recognized.
const MAGIC_BYTES: u64 = 4;
/// Maximum number of compressed files that stay open between batches.
const PARKED_LIMIT: usize = 4;

/// Opens a range of a file's stored bytes; `None` if the file is not there.
pub(super) type Open<'a> = &'a dyn Fn(Range<u64>) -> Result<Option<Box<dyn Read + Send>>>;

pub(super) struct Text {
    reader: Box<dyn Read + Send>,
    /// Bytes that come before those of the reader.
    ahead: VecDeque<u8>,
    /// Offset of the next of these bytes.
    at: u64,
    /// Bytes before this offset are dropped.
    from: u64,
    pub(super) is_compressed: bool,
}

impl Text {
    /// Opens a range of a file that is not compressed.
    pub(super) fn plain(open: Open<'_>, range: Range<u64>) -> Result<Option<Text>> {
        let at = range.start;
        Ok(open(range)?.map(|reader| Text { reader, ahead: VecDeque::new(), at, from: at, is_compressed: false }))
    }

    /// Opens a file that may be compressed. `from` counts bytes of text, and `size` stored bytes.
    pub(super) fn any(open: Open<'_>, path: &Path, format: &Format, from: u64, size: u64) -> Result<Option<Text>> {
        let Some(mut stored) = Text::plain(open, 0..size)? else { return Ok(None) };
        let magic = stored.next_bytes(MAGIC_BYTES).map_err(|error| unreadable(path, error))?;
        let compression = Compression::of(path, &magic, format).filter(|_| !magic.is_empty());
        let unpack = format.unpack.filter(|_| !magic.is_empty());
        stored.put_back(magic);
        let reader = match (unpack, compression) {
            (Some(unpack), _) => unpack(path, Box::new(stored)),
            (None, Some(compression)) => compression.reader(Box::new(stored)),
            (None, None) => return if from == 0 { Ok(Some(stored)) } else { Text::plain(open, from..size) },
        };
        Ok(Some(Text { reader, ahead: VecDeque::new(), at: 0, from, is_compressed: true }))
    }

    /// Reads `len` bytes, or fewer at the end.
    pub(super) fn next_bytes(&mut self, len: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(len.min(1 << 20) as usize);
        self.take(len).read_to_end(&mut bytes).map(|_| bytes)
    }

    /// Makes the bytes that were read last the next ones.
    pub(super) fn put_back(&mut self, mut bytes: Vec<u8>) {
        self.at -= bytes.len() as u64;
        bytes.extend(&self.ahead);
        self.ahead = bytes.into();
    }
}

impl Read for Text {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut all = (&mut self.ahead).chain(&mut self.reader);
        if self.at < self.from {
            self.at += io::copy(&mut all.by_ref().take(self.from - self.at), &mut io::sink())?;
        }
        all.read(buffer).inspect(|read| self.at += *read as u64)
    }
}

/// Opens bytes in memory that were stored at `offset`.
pub(super) fn in_memory(content: &Arc<[u8]>, offset: u64, range: Range<u64>) -> Box<dyn Read + Send> {
    let mut bytes = io::Cursor::new(content.clone());
    bytes.set_position(range.start.saturating_sub(offset));
    Box::new(bytes)
}

pub(super) fn unreadable(path: &Path, error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::Unsupported => Error::configuration(format!("cannot read {}: {error}", path.display())),
        _ => input_failed("read", path, error),
    }
}

/// Compressed files that stay open for their next batch, which would otherwise decompress them from the beginning.
#[derive(Clone, Default)]
pub(super) struct Parked(Arc<Mutex<VecDeque<(u64, Text)>>>);

impl Parked {
    pub(super) fn park(&self, file: impl Hash, text: Text) {
        if text.is_compressed {
            let mut parked = self.lock();
            parked.truncate(PARKED_LIMIT - 1);
            parked.push_front((key(file), text));
        }
    }

    pub(super) fn resume(&self, file: impl Hash, from: u64) -> Option<Text> {
        let (file, mut parked) = (key(file), self.lock());
        let found = parked.iter().position(|(key, text)| *key == file && text.at == from)?;
        parked.remove(found).map(|(_, text)| text)
    }

    pub(super) fn close(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(u64, Text)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(file: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    file.hash(&mut hasher);
    hasher.finish()
}
