//! Describes what file sources and sinks store in a pipeline's directory.

use millpond_connector::Result;
use millpond_connector::inspect::Inspect;
use millpond_connector::sink::Cursor;
use millpond_connector::source::PartitionPosition;

use crate::file_sink::{committed_in, directory_of};
use crate::file_source::describe_position;

/// Describes the positions of file sources and the cursors of file sinks.
#[derive(Clone, Copy, Debug)]
pub struct InspectFiles;

impl Inspect for InspectFiles {
    fn position(&self, kind: &str, position: &PartitionPosition) -> Option<String> {
        (kind == "files").then(|| describe_position(position))?
    }

    fn committed(&self, remembered: &[u8]) -> Option<Result<Option<Cursor>>> {
        directory_of(remembered).map(|directory| committed_in(&directory))
    }
}
