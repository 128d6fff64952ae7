//! Binary format of a plan's file ranges (docs/formats.md, "Plans and positions of sources").

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::Result;

/// Paths are relative to the root of the store. In version 1 they were absolute.
const VERSION: u8 = 2;

/// Consecutive whole records of one file, and the file's size and mtime when it was planned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) path: PathBuf,
    pub(crate) size: u64,
    pub(crate) mtime_ns: u64,
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) records: u64,
    /// The bytes of the range, if they are few. The file may then be deleted.
    pub(crate) content: Option<Arc<[u8]>>,
}

impl Range {
    /// Upper bound for the encoded size of the range, without its content.
    pub(crate) fn encoded_bytes(&self) -> usize {
        self.path.as_os_str().len() + 52
    }
}

/// Encodes the partitions of a batch. Each consists of ranges of files.
pub(crate) fn encode(partitions: &[Vec<Range>]) -> Vec<u8> {
    let mut out = Writer::new();
    out.u8(VERSION);
    out.list(partitions, |out, ranges| {
        out.list(ranges, |out, range| {
            write_path(out, &range.path);
            for value in [range.size, range.mtime_ns, range.from, range.to, range.records] {
                out.u64(value);
            }
            out.list(range.content.as_slice(), |out, content| out.bytes(content));
        });
    });
    out.into_bytes()
}

/// Decodes the output of [`encode`] for a store with the given root. Empty bytes mean an empty batch.
pub(crate) fn decode(bytes: &[u8], root: &Path) -> Result<Vec<Vec<Range>>> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut bytes = Reader::new("a plan of files", bytes);
    let version = read_version(&mut bytes)?;
    let partitions = bytes.list(|bytes| {
        bytes.list(|bytes| {
            Ok(Range {
                path: read_path(bytes, version, root)?,
                size: bytes.u64()?,
                mtime_ns: bytes.u64()?,
                from: bytes.u64()?,
                to: bytes.u64()?,
                records: bytes.u64()?,
                content: if version == 1 { None } else { bytes.optional(|bytes| Ok(bytes.bytes()?.into()))? },
            })
        })
    })?;
    bytes.end()?;
    Ok(partitions)
}

pub(super) fn read_version(bytes: &mut Reader<'_>) -> Result<u8> {
    bytes.version(VERSION)
}

pub(super) fn write_version(out: &mut Writer) {
    out.u8(VERSION);
}

pub(super) fn write_path(out: &mut Writer, path: &Path) {
    out.bytes(path.as_os_str().as_bytes());
}

pub(super) fn read_path(bytes: &mut Reader<'_>, version: u8, root: &Path) -> Result<PathBuf> {
    Ok(relative(PathBuf::from(OsString::from_vec(bytes.bytes()?.to_vec())), version, root))
}

/// Returns a stored path relative to the root. A path of version 1 stays absolute if it is elsewhere.
pub(super) fn relative(path: PathBuf, version: u8, root: &Path) -> PathBuf {
    match path.strip_prefix(root) {
        Ok(below) if version == 1 => below.to_owned(),
        _ => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(from: u64, content: Option<&[u8]>) -> Range {
        let path = PathBuf::from("a.txt");
        Range { path, size: 100, mtime_ns: 5, from, to: from + 10, records: 3, content: content.map(Into::into) }
    }

    #[test]
    fn the_bytes_are_those_of_the_page() {
        let range = Range { path: "a".into(), size: 2, mtime_ns: 3, from: 4, to: 5, records: 6, content: None };
        let with_content = Range { content: Some(b"x"[..].into()), ..range.clone() };
        let written = |version: u8, path: &[u8], content: &[u8]| {
            let mut expected = vec![version, 1, 0, 0, 0, 1, 0, 0, 0, path.len() as u8, 0, 0, 0];
            expected.extend(path);
            (2..=6_u64).for_each(|value| expected.extend(value.to_le_bytes()));
            expected.extend(content);
            expected
        };
        assert_eq!(encode(&[vec![range.clone()]]), written(2, b"a", &[0, 0, 0, 0]));
        assert_eq!(encode(&[vec![with_content]]), written(2, b"a", &[1, 0, 0, 0, 1, 0, 0, 0, b'x']));
        // Version 1, used until December 2026.
        let old = written(1, b"/in/a", &[]);
        assert_eq!(decode(&old, Path::new("/in")).ok(), Some(vec![vec![range.clone()]]));
        let elsewhere = Range { path: "/in/a".into(), ..range };
        assert_eq!(decode(&old, Path::new("/elsewhere")).ok(), Some(vec![vec![elsewhere]]));
    }

    #[test]
    fn plans_come_back_as_written_and_cut_ones_are_errors() {
        let partitions = vec![vec![range(0, None), range(10, Some(b"0123456789"))], vec![range(20, None)]];
        let root = Path::new("/in");
        let bytes = encode(&partitions);
        assert_eq!(decode(&bytes, root).ok(), Some(partitions));
        for length in 1..bytes.len() {
            assert!(decode(&bytes[..length], root).is_err(), "cut to {length}");
        }
        assert!(decode(&[9], root).is_err(), "a newer version");
    }
}
