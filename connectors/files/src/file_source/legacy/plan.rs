//! Plans of versions 1 and 2, of 581ced1 and fdf0251 (crates/engine/FORMAT.md, "Files").

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millpond_connector::bytes::Reader;
use millpond_connector::error::Result;

use crate::file_source::plan::read_path;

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

/// Decodes the partitions of a batch, for a store with the given root.
pub(crate) fn decode(bytes: &[u8], root: &Path) -> Result<Vec<Vec<Range>>> {
    let mut bytes = Reader::new("a plan of files", bytes);
    let version = bytes.version(2)?;
    let partitions = bytes.list(|bytes| {
        bytes.list(|bytes| {
            Ok(Range {
                path: relative(read_path(bytes)?, version, root),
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

/// Returns a stored path relative to the root. A path of version 1 stays absolute if it is elsewhere.
pub(crate) fn relative(path: PathBuf, version: u8, root: &Path) -> PathBuf {
    match path.strip_prefix(root) {
        Ok(below) if version == 1 => below.to_owned(),
        _ if path.starts_with(".") => path.components().skip(1).collect(),
        _ => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let root = Path::new("/in");
        assert_eq!(decode(&written(2, b"a", &[0, 0, 0, 0]), root).ok(), Some(vec![vec![range.clone()]]));
        let bytes = written(2, b"a", &[1, 0, 0, 0, 1, 0, 0, 0, b'x']);
        assert_eq!(decode(&bytes, root).ok(), Some(vec![vec![with_content]]));
        assert!((1..bytes.len()).all(|length| decode(&bytes[..length], root).is_err()));
        let old = written(1, b"/in/a", &[]);
        assert_eq!(decode(&old, Path::new("/in")).ok(), Some(vec![vec![range.clone()]]));
        let elsewhere = Range { path: "/in/a".into(), ..range };
        assert_eq!(decode(&old, Path::new("/elsewhere")).ok(), Some(vec![vec![elsewhere]]));
    }
}
