//! Copies the newest checkpoint of an application's directory.

use std::path::Path;
use std::time::{Duration, Instant};

use millpond_state::collect_garbage;

use super::place::Place;
use crate::storage::savepoint;
use crate::storage::staged::sink_behind;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

/// Maximum time that a savepoint waits for the uploads of sinks.
const UPLOAD_LIMIT: Duration = Duration::from_hours(1);
const LOOK_EVERY: Duration = Duration::from_millis(200);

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
/// A restored application does not write the output before the checkpoint again. So this waits, for up to an hour, until sinks
/// for objects and tables have uploaded it. That usually takes their `object_interval`.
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
/// [`Restore`](millpond_connector::ErrorKind::Restore) if the checkpoint is corrupt, and
/// [`Retry`](millpond_connector::ErrorKind::Retry) if a sink does not upload its output. An incomplete copy is rejected when
/// it is used.
pub fn savepoint(directory: &Path, target: &Path) -> Result<Savepoint> {
    let place = Place::find(directory)?;
    let copy = savepoint::create(target)?;
    let scratch = target.join(".copying");
    let (snapshot, ()) = place.read_newest(|snapshot| snapshot.copy_to(&copy, &scratch, snapshot.meta().to_vec()))?;
    // What was copied of a checkpoint that was then deleted.
    collect_garbage(&copy)?;
    let batch = BatchTime::from_ms(snapshot.batch());
    savepoint::withhold(target, || await_uploads(&place, directory, batch))?;
    let files = &snapshot.manifest().files;
    Ok(Savepoint { batch, files: files.len() as u64, bytes: files.iter().map(|file| file.bytes).sum() })
}

fn await_uploads(place: &Place, directory: &Path, batch: BatchTime) -> Result<()> {
    let deadline = Instant::now() + UPLOAD_LIMIT;
    loop {
        // Asked first, because a process that stops gracefully uploads before it ends.
        let is_running = place.process().is_some_and(|process| process.running);
        let cannot = |error| Error::configuration(format!("cannot look at {}", place.name())).with_source(error);
        let Some(sink) = sink_behind(directory, batch).map_err(cannot)? else { return Ok(()) };
        if !is_running || Instant::now() > deadline {
            let way_out = match is_running {
                true => "See in the console why it waits, or stop the application gracefully",
                false => "Start the application, and make the savepoint while it runs or after a graceful stop",
            };
            let what = format!(
                "the sink `{sink}` in {} has committed output that it has not uploaded, which a savepoint would lose. {way_out}",
                place.name()
            );
            return Err(Error::new(ErrorKind::Retry, what));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}
