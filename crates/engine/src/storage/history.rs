//! The file `starts`: the newest starts of an application and its recoveries from errors, so that a restart does not
//! destroy the evidence. Like the status file, it is only informational: recovery never reads it, and it is not synced.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// File name in the directory.
pub(crate) const NAME: &str = "starts";
/// File name during writing.
pub(crate) const NEW: &str = "starts.new";

/// Number of entries to keep.
const KEPT: usize = 50;

/// A start of the process, or a recovery inside it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) at_ms: u64,
    pub(crate) took_ms: u64,
    /// Whether the process recovered from an error, instead of starting.
    pub(crate) recovered: bool,
    /// Planned batches after the newest checkpoint, which were applied or computed.
    pub(crate) replayed_batches: u64,
    /// Why it was necessary. It has no content of records.
    pub(crate) why: String,
    #[serde(default)]
    pub(crate) end: End,
}

/// How the process of a start has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum End {
    #[default]
    Unknown,
    /// It runs, or was killed.
    Open,
    Stopped,
    Failed(String),
}

pub(crate) const AFTER_CRASH: &str = "a start after the process had ended without a graceful stop";

/// The entries of a directory, the newest first.
#[derive(Debug, Default)]
pub(crate) struct History {
    path: Option<PathBuf>,
    entries: Vec<Entry>,
}

impl History {
    /// Reads the entries of earlier processes. A damaged file counts as missing.
    pub(crate) fn open(directory: &Path) -> Self {
        let path = directory.join(NAME);
        let entries = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        History { path: Some(path), entries }
    }

    /// Adds an entry, and writes the file.
    pub(crate) fn add(&mut self, entry: Entry) {
        self.entries.insert(0, entry);
        self.entries.truncate(KEPT);
        self.write();
    }

    /// Notes the end of this process.
    pub(crate) fn end(&mut self, end: End) {
        self.entries.iter_mut().find(|entry| !entry.recovered).into_iter().for_each(|start| start.end = end.clone());
        self.write();
    }

    /// Returns why a start is necessary, if the process before has not stopped by itself. The log cannot tell that of an idle one.
    pub(crate) fn reason_to_start(&self) -> Option<String> {
        match &self.entries.iter().find(|entry| !entry.recovered)?.end {
            End::Open => Some(AFTER_CRASH.into()),
            End::Failed(error) => Some(format!("a start after an error: {error}")),
            End::Unknown | End::Stopped => None,
        }
    }

    fn write(&self) {
        let Some(path) = &self.path else { return };
        let new = path.with_file_name(NEW);
        let json = serde_json::to_vec(&self.entries).map_err(std::io::Error::from);
        if let Err(error) = json.and_then(|json| fs::write(&new, json)).and_then(|()| fs::rename(&new, path)) {
            tracing::debug!(%error, "the list of starts is not written");
        }
    }

    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(at_ms: u64) -> Entry {
        Entry {
            at_ms,
            took_ms: 5,
            recovered: at_ms.is_multiple_of(2),
            replayed_batches: 3,
            why: "a \"reason\"".into(),
            end: End::Open,
        }
    }

    #[test]
    fn the_next_process_reads_the_newest_entries() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut history = History::open(directory.path());
        (1..=60).for_each(|at_ms| history.add(entry(at_ms)));
        let entries = History::open(directory.path()).entries;
        assert_eq!((entries.len(), &entries[0], &entries[49]), (50, &entry(60), &entry(11)));
    }

    #[test]
    fn a_damaged_or_unwritable_file_harms_nobody() {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join(NAME), "[{\"at_ms\":").expect("a file");
        assert!(History::open(directory.path()).entries.is_empty());
        let mut history = History::open(&directory.path().join("gone"));
        history.add(entry(1));
        assert_eq!(history.entries(), [entry(1)]);
    }
}
