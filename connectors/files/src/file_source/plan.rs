//! Binary format of a plan's ranges of text (crates/engine/FORMAT.md, "Files").

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::formats::Cursor;
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::Result;

/// The version of plans and positions. Plans of versions 1 and 2 are in `legacy`.
pub(crate) const VERSION: u8 = 3;

/// Consecutive whole records of one text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) from: Cursor,
    pub(crate) len: u64,
    pub(crate) records: u64,
    /// XXH3 of the bytes. Any file that has them at this offset will do for a replay.
    pub(crate) hash: u64,
    /// The limit of a record, if the piece ends within a longer one. A higher limit must not make a record of that part.
    pub(crate) exceeded_limit: Option<u64>,
}

/// What a partition reads of one file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) path: PathBuf,
    /// Finds the file after a rename; 0 if it has none.
    pub(crate) identity: u64,
    pub(crate) size: u64,
    pub(crate) is_compressed: bool,
    pub(crate) pieces: Vec<Piece>,
    /// The stored bytes from the first piece on, or the whole file if it is compressed. The file may then be deleted.
    pub(crate) content: Option<Arc<[u8]>>,
    /// Why the file cannot be decompressed. It counts as one malformed record.
    pub(crate) damage: Option<String>,
}

impl Part {
    /// Returns the number of bytes of text.
    pub(crate) fn len(&self) -> u64 {
        self.pieces.iter().map(|piece| piece.len).sum()
    }

    pub(crate) fn records(&self) -> u64 {
        self.pieces.iter().map(|piece| piece.records).sum::<u64>() + u64::from(self.damage.is_some())
    }
}

impl Piece {
    pub(crate) fn write(&self, out: &mut Writer) {
        self.from.write(out);
        [self.len, self.records, self.hash].into_iter().for_each(|value| out.u64(value));
        out.list(self.exceeded_limit.as_slice(), |out, limit| out.u64(*limit));
    }
}

pub(crate) fn encode(partitions: &[Vec<Part>]) -> Vec<u8> {
    let mut out = Writer::new();
    out.u8(VERSION);
    out.list(partitions, |out, parts| {
        out.list(parts, |out, part| {
            write_path(out, &part.path);
            out.u64(part.identity);
            out.u64(part.size);
            out.u8(part.is_compressed.into());
            out.list(&part.pieces, |out, piece| piece.write(out));
            out.list(part.content.as_slice(), |out, content| out.bytes(content));
            out.list(part.damage.as_slice(), |out, damage| out.text(damage));
        });
    });
    out.into_bytes()
}

/// Decodes the output of [`encode`].
pub(crate) fn decode(bytes: &[u8]) -> Result<Vec<Vec<Part>>> {
    let mut bytes = Reader::new("a plan of files", bytes);
    bytes.version(VERSION)?;
    let piece = |bytes: &mut Reader<'_>| {
        Ok(Piece {
            from: Cursor::read(bytes)?,
            len: bytes.u64()?,
            records: bytes.u64()?,
            hash: bytes.u64()?,
            exceeded_limit: bytes.optional(Reader::u64)?,
        })
    };
    let partitions = bytes.list(|bytes| {
        bytes.list(|bytes| {
            Ok(Part {
                path: read_path(bytes)?,
                identity: bytes.u64()?,
                size: bytes.u64()?,
                is_compressed: bytes.u8()? != 0,
                pieces: bytes.list(piece)?,
                content: bytes.optional(|bytes| Ok(bytes.bytes()?.into()))?,
                damage: bytes.optional(Reader::text)?,
            })
        })
    })?;
    bytes.end()?;
    Ok(partitions)
}

pub(super) fn write_path(out: &mut Writer, path: &Path) {
    out.bytes(path.as_os_str().as_bytes());
}

pub(super) fn read_path(bytes: &mut Reader<'_>) -> Result<PathBuf> {
    Ok(OsString::from_vec(bytes.bytes()?.to_vec()).into())
}
