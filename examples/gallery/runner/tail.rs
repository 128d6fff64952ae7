//! Prints the last results of each batch. It reads the output files, so it shows only what is committed.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use millpond::listen::{BatchInfo, StreamingListener};

/// Maximum number of lines per batch and sink.
const LINES: usize = 3;

/// Follows a directory that has one subdirectory per sink.
pub(crate) struct Tail(pub(crate) PathBuf);

impl StreamingListener for Tail {
    fn on_batch_completed(&mut self, batch: &BatchInfo) {
        for sink in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            // A batch without output has no file.
            let part = sink.path().join(format!("batch-{}/part-00000", batch.time.as_ms()));
            let text = fs::read_to_string(part).unwrap_or_default();
            for line in text.lines().skip(text.lines().count().saturating_sub(LINES)) {
                // A closed pipe is no reason to stop the service.
                let _ = writeln!(io::stdout(), "{}: {}", sink.file_name().display(), line.replace('\t', " "));
            }
        }
    }
}
