//! Reads the planned ranges of files. Returns exactly the planned bytes of exactly the planned files.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use super::super::report::{Losses, lost};
use super::decode::{DecodeRun, Framing, Run, malformed, malformed_part};
use super::plan::Range;
use crate::formats::Compression;
use millpond_connector::error::{Error, Result};
use millpond_connector::files::{FileReader, FileStore, FileVersion};
use millpond_connector::source::{Chunks, MalformedRecord, OnMalformed};
use millpond_connector::source::{SourceOutput, SourcePartition};
use millpond_wal::durable::input_failed;

/// Bytes per read.
const BLOCK: usize = 256 << 10;

/// One partition: some ranges of files.
pub(crate) struct FilePartition<T> {
    pub(crate) ranges: Ranges,
    pub(crate) decoder: Arc<dyn DecodeRun<T>>,
    pub(crate) on_malformed: OnMalformed,
}

pub(crate) struct Ranges {
    pub(crate) store: Arc<dyn FileStore>,
    pub(crate) ranges: Vec<Range>,
    pub(crate) framing: Framing,
    /// Receives reports of lost files, if the program accepts losses.
    pub(in super::super) losses: Option<Losses>,
}

/// Why a range could not be read.
enum Failure {
    /// The file is not the planned one any more.
    DataLoss(Error),
    Other(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Other(error)
    }
}

impl<T: Send> SourcePartition<T> for FilePartition<T> {
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()> {
        let mut chunks = Chunks::new(out, self.on_malformed);
        self.ranges.read_all(&mut (&*self.decoder, &mut chunks))?;
        chunks.finish().map(drop)
    }

    fn records(&self) -> u64 {
        self.ranges.records()
    }
}

/// A decoder with its [`Chunks`], of any type.
trait Decoding {
    fn decode(&mut self, run: Run<'_>) -> Result<()>;
    fn reject(&mut self, record: MalformedRecord) -> Result<()>;
    fn total(&self) -> u64;
}

impl<T> Decoding for (&dyn DecodeRun<T>, &mut Chunks<'_, T>) {
    fn decode(&mut self, run: Run<'_>) -> Result<()> {
        self.0.decode(run, self.1)
    }

    fn reject(&mut self, record: MalformedRecord) -> Result<()> {
        self.1.reject(|| record)
    }

    fn total(&self) -> u64 {
        self.1.total()
    }
}

impl Ranges {
    fn records(&self) -> u64 {
        self.ranges.iter().map(|range| range.records).sum()
    }

    fn read_all(&self, chunks: &mut dyn Decoding) -> Result<()> {
        for range in &self.ranges {
            match (self.read(range, chunks), &self.losses) {
                (Ok(()), _) => {}
                (Err(Failure::DataLoss(error)), Some(losses)) => losses.accept(error, range.records),
                (Err(Failure::DataLoss(error) | Failure::Other(error)), _) => return Err(error),
            }
        }
        Ok(())
    }

    fn read(&self, range: &Range, chunks: &mut dyn Decoding) -> Result<(), Failure> {
        let path = &self.store.root().join(&range.path);
        if let Some(content) = &range.content {
            return self.read_range(Box::new(io::Cursor::new(content.clone())), path, range, chunks);
        }
        let Some(file) = self.store.open(&range.path, range.from..range.to)? else {
            return Err(Failure::DataLoss(lost(path, "has gone")));
        };
        check(&*file, path, range)?;
        let before = chunks.total();
        self.read_range(file, path, range, chunks)?;
        if chunks.total() - before != range.records {
            return Err(Failure::DataLoss(lost(path, "has changed")));
        }
        Ok(())
    }

    fn read_range(
        &self,
        mut file: Box<dyn Read + Send>,
        path: &Path,
        range: &Range,
        chunks: &mut dyn Decoding,
    ) -> Result<(), Failure> {
        if !is_compressed(path) {
            return self.read_text(&mut file, path, range.from, Some(range.to - range.from), chunks);
        }
        if range.from == range.to && range.records > 0 {
            let what = "the file is damaged, or is not a complete gzip file".into();
            return Ok(chunks.reject(malformed(path, 0, &[], what))?);
        }
        self.read_text(&mut Compression::Gzip.reader(file), path, 0, None, chunks)
    }

    /// Reads records up to the end of `text`, which begins at byte `start` and has `length` bytes, if that is known.
    fn read_text(
        &self,
        text: &mut impl Read,
        path: &Path,
        mut start: u64,
        length: Option<u64>,
        chunks: &mut dyn Decoding,
    ) -> Result<(), Failure> {
        let capacity = length.map_or(BLOCK, |length| BLOCK.min(length as usize));
        let mut buffer: Vec<u8> = Vec::with_capacity(capacity);
        let mut total = 0;
        // True while skipping the rest of a line that was rejected as too long.
        let mut passing = false;
        loop {
            let read = text.by_ref().take(BLOCK as u64).read_to_end(&mut buffer).map_err(|error| {
                let is_changed = is_compressed(path) && Compression::is_damage(&error);
                match error.kind() {
                    io::ErrorKind::UnexpectedEof => Failure::DataLoss(lost(path, "has become shorter")),
                    _ if is_changed => Failure::DataLoss(lost(path, "has changed")),
                    _ => input_failed("read", path, error).into(),
                }
            })?;
            total += read as u64;
            let at_end = read < BLOCK;
            if at_end && length.is_some_and(|length| length != total) {
                return Err(Failure::DataLoss(lost(path, "has become shorter")));
            }
            if passing {
                let end = memchr::memchr(b'\n', &buffer);
                passing = end.is_none();
                let passed = end.map_or(buffer.len(), |end| end + 1);
                buffer.drain(..passed);
                start += passed as u64;
            }
            let whole = if at_end { buffer.len() } else { self.framing.whole_records(&buffer) };
            chunks.decode(Run { path, offset: start, bytes: &buffer[..whole], framing: self.framing })?;
            buffer.drain(..whole);
            start += whole as u64;
            if at_end {
                return Ok(());
            }
            if self.framing.is_too_long(&buffer) {
                chunks.reject(malformed_part(path, start, &buffer, self.framing))?;
                passing = true;
                start += buffer.len() as u64;
                buffer.clear();
            }
        }
    }
}

fn is_compressed(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("gz"))
}

/// Checks that the file is the planned one.
fn check(file: &dyn FileReader, path: &Path, range: &Range) -> Result<(), Failure> {
    if file.version()? == (FileVersion { size: range.size, mtime_ns: range.mtime_ns }) {
        Ok(())
    } else {
        Err(Failure::DataLoss(lost(path, "has changed")))
    }
}
