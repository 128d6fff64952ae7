//! Copies the newest checkpoint of an application's directory.

use std::path::Path;

use millpond_state::collect_garbage;

use super::place::Place;
use crate::storage::savepoint;
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

/// The result of [`savepoint`](savepoint()).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Savepoint {
    /// The batch after which the state was saved.
    pub batch: BatchTime,
    /// Number of state files.
    pub files: u64,
    /// Total size of the files.
    pub bytes: u64,
}

/// Copies the newest checkpoint of an application to a new directory and verifies all checksums. The application may be
/// running. The copy shares nothing with the original, not even hard links. Start a context from it with
/// [`from_savepoint`](crate::Builder::from_savepoint).
///
/// The savepoint does not contain batches committed since the last checkpoint, or records that receivers have logged
/// since. To include them, stop the application gracefully first.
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
/// let copy = place.path().join("savepoint");
/// let saved = millpond::inspect::savepoint(&pond, &copy)?;
/// println!("{} bytes, up to batch {}", saved.bytes, saved.batch);
/// let from_there = StreamingContext::builder("words-copy").from_savepoint(copy);
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Fails like [`inspect`](super::inspect), or if the target is not empty. Returns
/// [`Restore`](millpond_connector::ErrorKind::Restore) if the checkpoint is corrupt. An incomplete copy is rejected when
/// it is used.
pub fn savepoint(directory: &Path, target: &Path) -> Result<Savepoint> {
    let place = Place::find(directory)?;
    let copy = savepoint::create(target)?;
    let scratch = target.join(".copying");
    let (snapshot, ()) = place.read_newest(|snapshot| snapshot.copy_to(&copy, &scratch, snapshot.meta().to_vec()))?;
    // What was copied of a checkpoint that was then deleted.
    collect_garbage(&copy)?;
    let files = &snapshot.manifest().files;
    Ok(Savepoint {
        batch: BatchTime::from_ms(snapshot.batch()),
        files: files.len() as u64,
        bytes: files.iter().map(|file| file.bytes).sum(),
    })
}
