//! Read-only inspection of an application's directory, whether the application is running or not. This is what
//! `millpond inspect` and `millpond verify` print.
//!
//! [`inspect`] reports the three cursors, the stored data, and whether the next start would find everything it needs.
//! It reads the log, but no state. [`verify`] reads everything and checks every checksum. [`savepoint`](savepoint())
//! copies the newest checkpoint, and [`read_state`] reads its keys and values. None of them takes the lock or writes to the directory. Files that a running process
//! appends to, renames or deletes meanwhile are not reported as damage.
//!
//! `place` finds the parts of the directory, `checkpoints` and `log` read them, and `judge` finds inconsistencies.

mod checkpoints;
mod judge;
mod key_text;
mod log;
mod place;
mod positions;
mod report;
mod savepoint;
pub(crate) mod state;
mod verify;

use std::path::Path;

pub use report::{
    Committed, CommittedFrom, InspectedCheckpoint, InspectedLog, InspectedOperator, InspectedSegment, InspectedSink,
    InspectedSource, Inspection, Position, Process,
};
pub use savepoint::{Savepoint, savepoint};
pub use state::{SavedEntry, SavedOperator, SavedState, StoredValue, read_state};
pub(crate) use state::{saved_state, scratch_directory};
pub use verify::{Verification, verify};

use crate::storage::status_file;
use millpond_connector::error::Result;
use millpond_connector::inspect::Inspect;
use place::Place;

/// Inspects the directory of an application. `connectors` explain the stored data of their sources and sinks.
///
/// ```
/// # use millpond::{StreamingContext, sink::FileSink, source::FileSource};
/// # fn main() -> millpond::Result<()> {
/// # let place = tempfile::tempdir().unwrap();
/// # let (input, output, pond) = (place.path().join("in"), place.path().join("out"), place.path().join("words.pond"));
/// # std::fs::create_dir(&input).unwrap();
/// # let context = StreamingContext::builder("words").directory(&pond).open(|graph| {
/// #     graph.source("lines", FileSource::directory(&input)).sink("out", FileSink::text(&output));
/// #     Ok(())
/// # })?;
/// # context.start()?.stop_gracefully()?;
/// let found = millpond_engine::inspect::inspect(&pond, &[])?;
/// assert_eq!((&*found.application, found.batches_to_replay), ("words", 0));
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// - [`Configuration`](millpond_connector::ErrorKind::Configuration) if the directory cannot be read, is not an
///   application's directory, or was written by a newer version of Millpond.
/// - [`Restore`](millpond_connector::ErrorKind::Restore) if no checkpoint can be read. Other damage is reported in
///   [`Inspection::problems`].
pub fn inspect(directory: &Path, connectors: &[&dyn Inspect]) -> Result<Inspection> {
    let place = Place::find(directory)?;
    // This order preserves S <= C <= P even if a process is running, because each cursor is read after the smaller
    // ones.
    let process = place.process();
    let checkpoints = checkpoints::read(&place)?;
    let noted = status_file::read(directory);
    let cursors = judge::sink_cursors(connectors, &checkpoints.newest);
    let log = log::read(&place, &checkpoints.newest)?;
    Ok(judge::inspection(connectors, directory, process, checkpoints, noted, cursors, log))
}
