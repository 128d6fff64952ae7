//! Lists the source's files on a separate thread, so that a slow or unresponsive file system does not block the engine.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};

use super::place::Place;
use crate::local_files::{Listing, stored};
use millpond_connector::clock::Clock;
use millpond_connector::cluster::Task;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::StoredFile;
use millpond_connector::guard;

/// Maximum time that planning waits for a listing.
const PATIENCE: Duration = Duration::from_millis(100);
/// The same if no plan should come before the listing.
const LONG_PATIENCE: Duration = Duration::from_secs(10);
/// Time between two reports of a listing that does not end.
const OVERDUE_MS: u64 = 40_000;
/// A directory with more files than this is not listed for every batch.
pub(super) const MANY_FILES: usize = 1000;
/// After such a listing, the next waits this many times its duration, up to [`PAUSE_LIMIT`].
const PAUSE_FACTOR: u32 = 10;
pub(super) const PAUSE_LIMIT: Duration = Duration::from_secs(30);

/// The result of a listing.
#[derive(Debug)]
pub(super) struct Look {
    pub(super) listing: Listing,
    /// The files at the paths that were asked for in addition.
    pub(super) strays: Vec<StoredFile>,
    /// The identity of the directory that contains all files, if there is one.
    pub(super) home: Option<u64>,
    /// When the next listing may begin.
    next: Instant,
}

/// Requests listings. The thread ends when this is dropped.
pub(super) struct Looks {
    requests: Sender<Vec<PathBuf>>,
    answers: Receiver<Result<Look>>,
    /// When the listing that is under way has begun, and when it is reported next.
    looking_ms: Option<(u64, u64)>,
    next: Instant,
}

impl Looks {
    /// With a task, only the names of its share are listed.
    pub(super) fn start(source: &str, place: Place, task: Option<Task>) -> Result<Self> {
        let ((requests, requested), (answer, answers)) = (unbounded(), unbounded());
        let mut looker = Looker { place, task, accepted: HashSet::new() };
        let run = move || {
            for strays in requested {
                // A panic must not escape, because a plan may be waiting for the result.
                let failed = |panic| Err(Error::new(ErrorKind::Restart, format!("looking for files failed: {panic}")));
                // Nobody waits for the answer if the source has stopped.
                let _ = answer.send(guard::caught(|| looker.look(strays)).unwrap_or_else(failed));
            }
        };
        thread::Builder::new().name(format!("files {source}")).spawn(run).map_err(|error| {
            Error::new(ErrorKind::Retry, format!("cannot start a thread for source `{source}`")).with_source(error)
        })?;
        Ok(Looks { requests, answers, looking_ms: None, next: Instant::now() })
    }

    /// Returns a listing that begins now, or an earlier one if the new one does not finish in time; `None` if there is
    /// neither. With a manual clock, always waits for a new one.
    pub(super) fn next(
        &mut self,
        strays: &[PathBuf],
        interval: Duration,
        is_needed: bool,
        clock: &dyn Clock,
    ) -> Result<Option<Look>> {
        let earlier = self.receive(Duration::ZERO)?;
        // A listing that has timed out may hang, so nothing waits for it again.
        if self.looking_ms.is_some() || (!is_manual(clock) && Instant::now() < self.next) {
            return Ok(earlier);
        }
        let now_ms = clock.now_ms();
        self.looking_ms = self.requests.send(strays.to_vec()).ok().map(|()| (now_ms, now_ms + OVERDUE_MS));
        let patience = if is_needed { LONG_PATIENCE } else { PATIENCE.min(interval / 2) };
        Ok(self.receive(if is_manual(clock) { Duration::MAX } else { patience })?.or(earlier))
    }

    /// Returns for how many seconds a listing has been under way, if it is time to say so.
    pub(super) fn overdue(&mut self, now_ms: u64) -> Option<u64> {
        let (began_ms, due_ms) = self.looking_ms.as_mut().filter(|(_, due_ms)| now_ms >= *due_ms)?;
        *due_ms = now_ms + OVERDUE_MS;
        Some((now_ms - *began_ms) / 1000)
    }

    fn receive(&mut self, limit: Duration) -> Result<Option<Look>> {
        let Ok(look) = self.answers.recv_timeout(limit) else { return Ok(None) };
        self.looking_ms = None;
        look.inspect(|look| self.next = look.next).map(Some)
    }
}

/// Returns whether a test advances the clock. The system's times of files then say nothing about batches.
pub(super) fn is_manual(clock: &dyn Clock) -> bool {
    clock.until(u64::MAX).is_none()
}

struct Looker {
    place: Place,
    task: Option<Task>,
    /// The paths of the last listing that the program's filter has accepted. It is not asked about them again.
    accepted: HashSet<PathBuf>,
}

impl Looker {
    fn look(&mut self, strays: Vec<PathBuf>) -> Result<Look> {
        let (began, before) = (Instant::now(), std::mem::take(&mut self.accepted));
        let listing = self.place.list(&mut |path: &Path| {
            let is_own = self.task.as_ref().is_none_or(|task| task.has_name(&path.to_string_lossy()));
            Ok(is_own && (before.contains(path) || self.place.accepts(path)?))
        })?;
        if self.place.filter.is_some() {
            self.accepted = listing.files.iter().map(|file| file.path.clone()).collect();
        }
        let mut look = Look { listing, strays: Vec::new(), home: None, next: began };
        if let Some(files) = &self.place.local {
            let is_listed = |path: &PathBuf| {
                look.listing.files.binary_search_by(|file| file.path.as_os_str().cmp(path.as_os_str())).is_ok()
            };
            look.strays =
                strays.into_iter().filter(|path| !is_listed(path)).filter_map(|path| files.file(path)).collect();
            let home = std::fs::metadata(files.full(&files.base())).ok();
            look.home = home.and_then(|home| self.place.identity(&stored(PathBuf::new(), &home)));
            if look.listing.files.len() + look.strays.len() > MANY_FILES {
                look.next = Instant::now() + PAUSE_LIMIT.min(began.elapsed() * PAUSE_FACTOR);
            }
        }
        Ok(look)
    }
}
