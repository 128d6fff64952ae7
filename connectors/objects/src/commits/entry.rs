//! An entry of the log of commits (crates/engine/FORMAT.md, "In a cluster"). The newest one says everything that a successor needs.

use std::path::{Path, PathBuf};

use millpond_connector::files::FileStore;
use millpond_connector::sink::Cursor;
use millpond_connector::{Error, ErrorKind, Result};
use serde::{Deserialize, Serialize};

use crate::files::ObjectFiles;

pub(super) const VERSION: u32 = 1;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) version: u32,
    pub(super) number: u64,
    /// Number of the entry with which the writer has fenced.
    pub(super) fence: u64,
    /// The highest epoch of the task so far.
    pub(super) epoch: u64,
    pub(super) run: [u8; 16],
    pub(super) cursor: Option<Vec<u8>>,
    /// The format of the parts, as the end of an object's name.
    pub(super) extension: String,
    /// Committed output that may be in no object yet, oldest first.
    pub(super) parts: Vec<Part>,
    /// How many of the parts form the next object; 0 if that is not decided.
    pub(super) shipment: usize,
    /// Of the entries before this number, only the fences are left.
    pub(super) cleaned: u64,
}

/// A hidden object with output of one commit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Part {
    /// With `sequence`, a name that no other attempt uses.
    pub(super) fence: u64,
    pub(super) sequence: u64,
    /// The first and the last batch.
    pub(super) batches_ms: (u64, u64),
    /// Position within its commit.
    pub(super) index: usize,
    pub(super) bytes: u64,
}

impl Part {
    pub(super) fn path(&self) -> PathBuf {
        format!(".part-{}-{}", self.fence, self.sequence).into()
    }

    pub(super) fn fence_of(path: &Path) -> Option<u64> {
        path.to_str()?.strip_prefix(".part-")?.split_once('-')?.0.parse().ok()
    }
}

impl Entry {
    pub(super) fn path(number: u64) -> PathBuf {
        format!(".commit-{number:020}").into()
    }

    pub(super) fn number_of(path: &Path) -> Option<u64> {
        path.to_str()?.strip_prefix(".commit-")?.parse().ok()
    }

    /// Returns `None` if the entry does not exist.
    pub(super) fn read(log: &ObjectFiles, number: u64) -> Result<Option<Entry>> {
        let path = Entry::path(number);
        log.read(&path)?.map(|bytes| Entry::decode(&bytes, number, &log.root().join(&path))).transpose()
    }

    fn decode(bytes: &[u8], number: u64, name: &Path) -> Result<Entry> {
        /// The only field that a later version is sure to have.
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let invalid = || Error::new(ErrorKind::Restore, format!("{} is damaged. Restore it", name.display()));
        let Versioned { version } = serde_json::from_slice(bytes).map_err(|error| invalid().with_source(error))?;
        if version > VERSION {
            return Err(Error::newer_format(name.display(), format_args!("version {version}")));
        }
        let entry: Entry = serde_json::from_slice(bytes).map_err(|error| invalid().with_source(error))?;
        let is_valid = entry.version == VERSION && entry.number == number && entry.shipment <= entry.parts.len();
        if is_valid { Ok(entry) } else { Err(invalid()) }
    }

    pub(super) fn cursor(&self) -> Result<Option<Cursor>> {
        self.cursor.as_deref().map(Cursor::decode).transpose()
    }

    pub(super) fn waiting_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_version_with_other_fields_is_newer_and_a_known_one_is_damaged() {
        for (version, expected) in [(VERSION + 1, "a was written by a newer Millpond"), (VERSION, "a is damaged")] {
            let json = format!(r#"{{"version": {version}, "parts": 7}}"#);
            let error = Entry::decode(json.as_bytes(), 0, Path::new("a")).unwrap_err();
            assert!(error.to_string().starts_with(expected), "{error}");
        }
    }
}
