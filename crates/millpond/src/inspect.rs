//! Reads the directory of a running or stopped application without changing it. `millpond inspect` and `millpond
//! verify` print the results.

use std::path::Path;

use millpond_connector::inspect::Inspect;

pub use millpond_engine::inspect::{
    Committed, CommittedFrom, InspectedCheckpoint, InspectedLog, InspectedOperator, InspectedSegment, InspectedSink,
    InspectedSource, Inspection, Position, Process, SavedEntry, SavedOperator, SavedState, Savepoint, StoredValue,
    Verification, read_state, savepoint, verify,
};

use crate::Result;

/// The connectors of this crate.
const CONNECTORS: &[&dyn Inspect] = &[
    &millpond_files::InspectFiles,
    #[cfg(feature = "kafka")]
    &millpond_kafka::InspectKafka,
];

/// Inspects an application's directory.
///
/// # Errors
/// [`Configuration`](crate::ErrorKind::Configuration) if the directory belongs to something else, was written by a
/// newer version of Millpond, or cannot be read. [`Restore`](crate::ErrorKind::Restore) if no checkpoint can be read.
/// Other damage is not an error, but listed in [`Inspection::problems`].
///
/// ```
/// # use millpond::{StreamingContext, seconds, sink::FileSink, source::FileSource};
/// # fn main() -> millpond::Result<()> {
/// # let place = tempfile::tempdir().unwrap();
/// # let (input, output, pond) = (place.path().join("in"), place.path().join("out"), place.path().join("words.pond"));
/// # std::fs::create_dir(&input).unwrap();
/// # let context = StreamingContext::builder("words").directory(&pond).batch_interval(seconds(1)).open(|graph| {
/// #     graph.source("lines", FileSource::directory(&input)).sink("out", FileSink::text(&output));
/// #     Ok(())
/// # })?;
/// # context.start()?.stop_gracefully()?;
/// let found = millpond::inspect::inspect(&pond)?;
/// assert_eq!(found.application, "words");
/// assert!(found.healthy, "{:?}", found.problems);
/// assert_eq!(found.batches_to_replay, 0);
/// # Ok(())
/// # }
/// ```
pub fn inspect(directory: &Path) -> Result<Inspection> {
    millpond_engine::inspect::inspect(directory, CONNECTORS)
}

/// Returns the newest cursor that a file sink has committed to its output directory, or `None` if there is none. Does
/// not change the directory.
///
/// ```
/// let place = tempfile::tempdir().unwrap();
/// assert_eq!(millpond::inspect::committed_to_files(place.path())?, None);
/// # Ok::<_, millpond::Error>(())
/// ```
///
/// # Errors
/// [`Restore`](crate::ErrorKind::Restore) if the cursor is corrupt, with its path. Also fails if it cannot be read.
pub fn committed_to_files(output: &Path) -> Result<Option<crate::sink::Cursor>> {
    millpond_files::committed_in(output)
}
