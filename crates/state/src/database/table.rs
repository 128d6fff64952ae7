//! Binary format of the in-memory database's table files (crates/state/FORMAT.md): sorted rows between a header and a
//! checksum. RocksDB has its own format.
//!
//! The checksum is XXH3 instead of CRC-32. Snapshots name files by their CRC-32, which is the same for all files that
//! end with their own CRC-32.

use crate::error::{Error, ErrorKind, Result};
use crate::files;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

const MAGIC: &[u8; 8] = b"MPTABLE\0";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 12;
const CHECKSUM_BYTES: usize = 8;

/// Value length that marks a removed key.
const REMOVED: u32 = u32::MAX;

/// Number of bytes buffered before they are checksummed and written.
const BUFFER_BYTES: usize = 256 << 10;

pub(crate) struct TableWriter {
    path: PathBuf,
    file: Option<File>,
    buffer: Vec<u8>,
    checksum: Xxh3,
    flushed_bytes: u64,
}

impl TableWriter {
    pub(crate) fn new(path: PathBuf) -> Self {
        TableWriter { path, file: None, buffer: Vec::new(), checksum: Xxh3::new(), flushed_bytes: 0 }
    }

    /// Creates the file and writes its header. `put` does this for the first row, so only a table without rows needs
    /// this call.
    pub(crate) fn create(&mut self) -> Result<()> {
        let file = File::create(&self.path).map_err(|error| Error::io("create a table file", &self.path, error))?;
        self.file = Some(file);
        push_header(&mut self.buffer);
        Ok(())
    }

    /// Appends a row. Keys must be in ascending order. `None` removes the key.
    pub(crate) fn put(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        if self.file.is_none() {
            self.create()?;
        }
        push_row(key, value, &mut self.buffer)?;
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        self.checksum.update(&self.buffer);
        self.flushed_bytes += self.buffer.len() as u64;
        self.write_buffer()
    }

    fn write_buffer(&mut self) -> Result<()> {
        let file = self.file.as_mut().expect("`create` was called");
        file.write_all(&self.buffer).map_err(|error| Error::io("write a table file", &self.path, error))?;
        self.buffer.clear();
        Ok(())
    }

    /// Returns the current size of header and rows in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.flushed_bytes + self.buffer.len() as u64
    }

    pub(crate) fn finish(mut self) -> Result<Option<PathBuf>> {
        if self.file.is_none() {
            return Ok(None);
        }
        self.flush()?;
        self.buffer.extend_from_slice(&self.checksum.digest().to_le_bytes());
        self.write_buffer()?;
        let file = self.file.as_ref().expect("looked at above");
        file.sync_all().map_err(|error| Error::io("sync a table file", &self.path, error))?;
        Ok(Some(self.path))
    }
}

/// Appends the header of a table file.
pub(crate) fn push_header(out: &mut Vec<u8>) {
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&VERSION.to_le_bytes());
}

pub(crate) fn push_row(key: &[u8], value: Option<&[u8]>, out: &mut Vec<u8>) -> Result<()> {
    out.extend_from_slice(&length(key)?.to_le_bytes());
    out.extend_from_slice(&value.map_or(Ok(REMOVED), length)?.to_le_bytes());
    out.extend_from_slice(key);
    out.extend_from_slice(value.unwrap_or_default());
    Ok(())
}

fn length(bytes: &[u8]) -> Result<u32> {
    u32::try_from(bytes.len()).ok().filter(|length| *length != REMOVED).ok_or_else(|| {
        Error::new(ErrorKind::Codec, format!("a key or value of {} bytes does not fit into a table file", bytes.len()))
    })
}

pub(crate) fn read(path: &Path, each: impl FnMut(&[u8], Option<&[u8]>)) -> Result<()> {
    let bytes = files::read(path)?;
    decode(&bytes, each).map_err(|error| error.context(path.display()))
}

/// Verifies the checksum of a table file, then passes its rows to `each`.
///
/// # Errors
/// [`Corrupt`](ErrorKind::Corrupt) if the bytes are not a valid table file. [`Mismatch`](ErrorKind::Mismatch) for a
/// newer version.
pub(crate) fn decode(bytes: &[u8], mut each: impl FnMut(&[u8], Option<&[u8]>)) -> Result<()> {
    let cut = || Error::corrupt("the table file ends too early");
    let body = bytes.len().checked_sub(CHECKSUM_BYTES).filter(|body| *body >= HEADER_BYTES).ok_or_else(cut)?;
    let (body, checksum) = bytes.split_at(body);
    if xxh3_64(body).to_le_bytes() != checksum {
        return Err(Error::corrupt("the table file does not match its checksum"));
    }
    let (magic, mut rest) = body.split_at(MAGIC.len());
    if magic != MAGIC {
        return Err(Error::corrupt("not a table file of the in-memory database"));
    }
    match take_u32(&mut rest) {
        Some(VERSION) => {}
        version => {
            return Err(Error::new(
                ErrorKind::Mismatch,
                format!(
                    "the table file has version {}, this program reads {VERSION}: use a newer one",
                    version.unwrap_or(0)
                ),
            ));
        }
    }
    while !rest.is_empty() {
        let key_bytes = take_u32(&mut rest).ok_or_else(cut)?;
        let value_bytes = take_u32(&mut rest).ok_or_else(cut)?;
        let key = take(&mut rest, key_bytes as usize).ok_or_else(cut)?;
        let value = match value_bytes {
            REMOVED => None,
            bytes => Some(take(&mut rest, bytes as usize).ok_or_else(cut)?),
        };
        each(key, value);
    }
    Ok(())
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(count)?;
    *rest = after;
    Some(taken)
}

fn take_u32(rest: &mut &[u8]) -> Option<u32> {
    take(rest, 4).map(|bytes| u32::from_le_bytes(bytes.try_into().expect("four bytes were taken")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(rows: &[(&[u8], Option<&[u8]>)]) -> Vec<u8> {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = TableWriter::new(directory.path().join("000001.sst"));
        writer.create().unwrap();
        rows.iter().for_each(|(key, value)| writer.put(key, *value).unwrap());
        let bytes = writer.bytes();
        let file = std::fs::read(writer.finish().unwrap().unwrap()).unwrap();
        assert_eq!(file.len() as u64, bytes + CHECKSUM_BYTES as u64);
        file
    }

    #[test]
    fn the_bytes_are_as_documented() {
        let bytes = written(&[(b"a", Some(b"one")), (b"b", None), (b"c", Some(b""))]);
        let mut expected = b"MPTABLE\0\x01\0\0\0".to_vec();
        expected.extend_from_slice(b"\x01\0\0\0\x03\0\0\0aone");
        expected.extend_from_slice(b"\x01\0\0\0\xFF\xFF\xFF\xFFb");
        expected.extend_from_slice(b"\x01\0\0\0\0\0\0\0c");
        expected.extend_from_slice(&xxh3_64(&expected).to_le_bytes());
        assert_eq!(bytes, expected);
    }

    /// Snapshots treat two files with the same name as identical.
    #[test]
    fn tables_of_one_size_differ_in_their_crc() {
        let hash = |value: &[u8]| crc32fast::hash(&written(&[(b"key", Some(value))]));
        assert_ne!(hash(b"one"), hash(b"two"));
    }

    #[test]
    fn rows_come_back() {
        let rows: [(&[u8], Option<&[u8]>); 3] = [(b"", Some(b"empty key")), (b"a", None), (b"b", Some(&[7; 300]))];
        let mut found = Vec::new();
        decode(&written(&rows), |key, value| found.push((key.to_vec(), value.map(<[u8]>::to_vec)))).unwrap();
        let expected: Vec<_> = rows.iter().map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec))).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_found() {
        let bytes = written(&[(b"key", Some(b"value"))]);
        for position in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[position / 8] ^= 1 << (position % 8);
            assert_eq!(decode(&damaged, |_, _| ()).unwrap_err().kind(), ErrorKind::Corrupt, "bit {position}");
        }
        for length in 0..bytes.len() {
            assert_eq!(decode(&bytes[..length], |_, _| ()).unwrap_err().kind(), ErrorKind::Corrupt, "{length} bytes");
        }
    }

    #[test]
    fn a_newer_version_is_named() {
        let mut bytes = written(&[]);
        bytes[8] = 2;
        let body = bytes.len() - CHECKSUM_BYTES;
        let checksum = xxh3_64(&bytes[..body]);
        bytes[body..].copy_from_slice(&checksum.to_le_bytes());
        let error = decode(&bytes, |_, _| ()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Mismatch);
        assert!(error.to_string().contains("version 2"), "{error}");
    }
}
