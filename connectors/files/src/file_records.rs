//! Reads one local file from start to end, for the tables of SQL.

use std::fs::File;
use std::io::{self, Read};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use millpond_connector::error::{Error, Result};
use millpond_connector::source::{Chunks, Decode, MalformedRecord, OnMalformed, SourceOutput};
use serde::de::DeserializeOwned;

use crate::formats::{Compression, Csv, Cursor, DecodePiece, DecodeRow, Format, Piece, Typed};

/// Minimum number of bytes per read.
const BLOCK_BYTES: usize = 256 << 10;

/// The records of a file. A malformed one is an error.
pub struct FileRecords<T> {
    path: PathBuf,
    format: Format,
    decoder: Box<dyn DecodePiece<T>>,
    text: Box<dyn Read + Send>,
    cursor: Cursor,
    /// What has been read after the cursor.
    buffer: Vec<u8>,
    is_complete: bool,
}

impl<T: Send + 'static> FileRecords<T> {
    /// Opens a CSV file whose rows become records of a Rust type.
    pub fn csv(path: &Path, csv: Csv) -> Result<Self>
    where
        T: DeserializeOwned,
    {
        Self::rows(path, csv, Typed(PhantomData))
    }

    /// Opens a CSV file whose rows a decoder gets.
    pub fn rows(path: &Path, csv: Csv, decoder: impl DecodeRow<Item = T>) -> Result<Self> {
        let mut format = Format::lines();
        let rows = format.expect_csv(csv, decoder);
        Self::open(path, format, Box::new(rows))
    }

    /// Splits the file as for records of the type `S`.
    pub fn json<S: DeserializeOwned>(path: &Path, decoder: impl Decode<Item = T>) -> Result<Self> {
        let mut format = Format::lines();
        format.expect_json::<S>();
        Self::open(path, format, Box::new(decoder))
    }

    fn open(path: &Path, format: Format, decoder: Box<dyn DecodePiece<T>>) -> Result<Self> {
        let (mut file, mut first) = (File::open(path).map_err(|error| unreadable(path, error))?, Vec::new());
        file.by_ref().take(4).read_to_end(&mut first).map_err(|error| unreadable(path, error))?;
        let compression = Compression::of(path, &first, &format).filter(|_| !first.is_empty());
        let mut text: Box<dyn Read + Send> = Box::new(io::Cursor::new(first).chain(file));
        if let Some(compression) = compression {
            text = compression.reader(text);
        }
        let (path, cursor) = (path.to_owned(), Cursor::default());
        Ok(FileRecords { path, format, decoder, text, cursor, buffer: Vec::new(), is_complete: false })
    }

    /// Returns the next `count` records, fewer at the end, and then `None`.
    pub fn next_chunk(&mut self, count: usize) -> Result<Option<Vec<T>>> {
        let mut out = Strict(Vec::new());
        loop {
            let from = self.cursor.clone();
            self.format.scan(&mut self.cursor, &self.buffer, self.is_complete, (count - out.0.len()) as u64);
            let bytes = self.buffer.drain(..(self.cursor.offset - from.offset) as usize);
            let piece = Piece { format: &self.format, path: &self.path, from: &from, bytes: bytes.as_slice() };
            let mut chunks = Chunks::new(&mut out, OnMalformed::Stop);
            self.decoder.decode_piece(piece, &mut chunks)?;
            chunks.finish()?;
            drop(bytes);
            if self.is_complete || out.0.len() >= count {
                return Ok(Some(out.0).filter(|records| !records.is_empty()));
            }
            let wanted = BLOCK_BYTES.max(self.buffer.len());
            let read = self.text.by_ref().take(wanted as u64).read_to_end(&mut self.buffer);
            self.is_complete = read.map_err(|error| unreadable(&self.path, error))? < wanted;
        }
    }

    /// Returns the columns of the header that has been read.
    pub fn columns(&self) -> Result<Vec<crate::Column>> {
        self.format.columns(&self.cursor).map_err(|why| unreadable(&self.path, why))
    }
}

fn unreadable(path: &Path, why: impl std::fmt::Display) -> Error {
    Error::configuration(format!("cannot read {}: {why}", path.display()))
}

struct Strict<T>(Vec<T>);

impl<T> SourceOutput<T> for Strict<T> {
    fn records(&mut self, chunk: Vec<T>) -> Result<()> {
        self.0.extend(chunk);
        Ok(())
    }

    fn wants_malformed(&self) -> bool {
        true
    }

    fn malformed(&mut self, record: MalformedRecord) -> Result<()> {
        Err(Error::configuration(format!("{}: {}", record.origin, record.reason)))
    }

    fn skipped(&mut self, _: u64, _: &str) {}
}
