//! Committed output that waits in the directory of a sink, as folders `batch-TIME` with files.

use std::fs::DirEntry;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::directory::SINK;
use millpond_connector::time::BatchTime;

/// A running sink may delete a folder at any time.
fn entries(folder: &Path) -> io::Result<Vec<DirEntry>> {
    match folder.read_dir() {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

/// Returns the batches in the directory of a sink. A folder without a time counts as the oldest.
pub(super) fn staged_batches(sink: &Path) -> io::Result<Vec<BatchTime>> {
    let mut batches = Vec::new();
    for entry in entries(sink)? {
        if let Some(time) = entry.file_name().to_string_lossy().strip_prefix("batch-")
            && !entries(&entry.path())?.is_empty()
        {
            batches.push(BatchTime::from_ms(time.parse().unwrap_or(0)));
        }
    }
    Ok(batches)
}

/// Returns a sink in an application's directory that has not delivered all output up to a batch.
pub(crate) fn sink_behind(directory: &Path, batch: BatchTime) -> io::Result<Option<String>> {
    for entry in entries(directory)? {
        if let Some(sink) = entry.file_name().to_string_lossy().strip_prefix(SINK)
            && staged_batches(&entry.path())?.iter().any(|staged| *staged <= batch)
        {
            return Ok(Some(sink.to_owned()));
        }
    }
    Ok(None)
}
