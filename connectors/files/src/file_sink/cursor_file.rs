//! The cursor file of a file sink. It is replaced as a whole, and its rename is the commit (H23).
//!
//! Layout (crates/engine/FORMAT.md): magic `MPFS`, version, length-prefixed cursor, times of the batches with staged output,
//! CRC-32 of everything before it. Version 1 had the name of one staged directory instead of the times. Version 3 is
//! written only with an open directory, which follows the times.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::sink::Cursor;
use millpond_connector::time::BatchTime;
use millpond_wal::durable::{failed, rename, sync_directory, sync_file};

const MAGIC: [u8; 4] = *b"MPFS";
const VERSION: u8 = 3;
const NAME: &str = "cursor";
const NEW: &str = "cursor.new";
/// Prefix of a batch's directory name. The batch time follows.
pub(super) const BATCH: &str = "batch-";

/// The content of the cursor file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) cursor: Cursor,
    /// Committed batches with output, in order. Their directories are then renamed to their final names.
    pub(crate) staged: Vec<BatchTime>,
    pub(crate) open: Option<OpenDirectory>,
}

/// How much of a directory is committed, while later batches still add to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpenDirectory {
    pub(crate) first: BatchTime,
    pub(crate) parts: u32,
    pub(crate) last_part_bytes: u64,
}

impl Committed {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        out.fixed(&MAGIC);
        out.u8(if self.open.is_some() { VERSION } else { 2 });
        out.bytes(&self.cursor.encode());
        out.list(&self.staged, |out, batch| out.u64(batch.as_ms()));
        if let Some(open) = self.open {
            out.u64(open.first.as_ms());
            out.u32(open.parts);
            out.u64(open.last_part_bytes);
        }
        let checksum = crc32fast::hash(out.as_bytes());
        out.u32(checksum);
        out.into_bytes()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        let mut reader = Reader::new("the cursor of a file sink", bytes);
        if reader.fixed()? != MAGIC {
            return Err(reader.broken("its magic is missing"));
        }
        // Every version ends with this checksum, so a flipped bit does not pass for a newer format.
        let (body, checksum) = bytes.split_at(bytes.len() - 4);
        if crc32fast::hash(body).to_le_bytes() != checksum {
            return Err(reader.broken("its checksum does not fit"));
        }
        let version = reader.version(VERSION)?;
        let cursor = reader.bytes()?;
        let staged = match version {
            1 => from_name(&reader.text()?).ok_or_else(|| reader.broken("its staged directory has a strange name"))?,
            _ => reader.list(|reader| reader.u64().map(BatchTime::from_ms))?,
        };
        let open = match version {
            ..3 => None,
            _ => Some(OpenDirectory {
                first: BatchTime::from_ms(reader.u64()?),
                parts: reader.u32()?,
                last_part_bytes: reader.u64()?,
            }),
        };
        let _checksum = reader.u32()?;
        reader.end()?;
        Ok(Committed { cursor: Cursor::decode(cursor)?, staged, open })
    }
}

/// Parses the name of a staged directory. An empty name means no batch.
fn from_name(name: &str) -> Option<Vec<BatchTime>> {
    match name {
        "" => Some(Vec::new()),
        name => name.strip_prefix(BATCH)?.parse().ok().map(|ms| vec![BatchTime::from_ms(ms)]),
    }
}

/// Reads the cursor; `None` if there is none.
pub(super) fn read(directory: &Path) -> Result<Option<Committed>> {
    let path = directory.join(NAME);
    match fs::read(&path) {
        Ok(bytes) => Committed::decode(&bytes).map(Some).map_err(|error| {
            if error.kind() == ErrorKind::Configuration {
                return error.context(path.display());
            }
            Error::new(
                ErrorKind::Restore,
                format!("cannot tell what was committed: {} is no cursor of a file sink", path.display()),
            )
            .with_source(error)
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read", &path, error)),
    }
}

/// Makes the cursor durable. An earlier process may have died between renaming and syncing it.
pub(super) fn sync(directory: &Path) -> Result<()> {
    let path = directory.join(NAME);
    match File::open(&path) {
        Ok(file) => sync_file(&file, &path)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(failed("open", &path, error)),
    }
    sync_directory(directory)
}

/// Writes the next cursor to a separate file and syncs it.
pub(super) fn stage(directory: &Path, committed: &Committed) -> Result<()> {
    let path = directory.join(NEW);
    let written = |file: &mut File| file.write_all(&committed.encode());
    let mut file = File::create(&path).map_err(|error| failed("create", &path, error))?;
    written(&mut file).map_err(|error| failed("write to", &path, error))?;
    sync_file(&file, &path)
}

/// Renames the staged cursor into place and syncs the directory.
pub(super) fn commit(directory: &Path) -> Result<()> {
    rename(&directory.join(NEW), &directory.join(NAME))?;
    sync_directory(directory)
}

/// Deletes a staged cursor.
pub(super) fn unstage(directory: &Path) -> Result<()> {
    millpond_wal::durable::delete(&directory.join(NEW))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor() -> Cursor {
        Cursor { deployment: [1; 16], run: [2; 16], batch: BatchTime::from_ms(3), plans: 4, digest: 5, records: 6 }
    }

    #[test]
    fn a_cursor_of_version_1_is_read() {
        for (name, staged) in [("", vec![]), ("batch-0000000001000", vec![BatchTime::from_ms(1000)])] {
            let mut out = Writer::new();
            out.fixed(&MAGIC);
            out.u8(1);
            out.bytes(&cursor().encode());
            out.text(name);
            let checksum = crc32fast::hash(out.as_bytes());
            out.u32(checksum);
            assert_eq!(
                Committed::decode(out.as_bytes()).ok(),
                Some(Committed { cursor: cursor(), staged, open: None })
            );
        }
    }

    #[test]
    fn a_cursor_comes_back_as_written_and_every_flip_and_cut_is_noticed() {
        for staged in [vec![], vec![BatchTime::from_ms(1000)], vec![BatchTime::from_ms(1000), BatchTime::from_ms(2000)]]
        {
            let committed = Committed { cursor: cursor(), staged, open: None };
            let bytes = committed.encode();
            assert_eq!(Committed::decode(&bytes).ok(), Some(committed));
            for bit in 0..bytes.len() * 8 {
                let mut broken = bytes.clone();
                broken[bit / 8] ^= 1 << (bit % 8);
                assert!(Committed::decode(&broken).is_err(), "bit {bit}");
            }
            for length in 0..bytes.len() {
                assert!(Committed::decode(&bytes[..length]).is_err(), "{length} bytes");
            }
        }
    }
}
