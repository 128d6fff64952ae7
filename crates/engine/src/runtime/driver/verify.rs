//! Verifies all checksums of the newest checkpoint in the background, after each start. A corrupt file is marked as bad, so
//! that the next start does not use it (H22). Until then, retention keeps the oldest checkpoint.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_state::{LocalSnapshotStore, Snapshot};

use super::Driver;
use crate::observe::status::ContextState;
use crate::threads::aside::lower_priority;

/// Pause between two MiB. The batches have a better use for processors and disk.
const PAUSE: Duration = Duration::from_millis(2);
/// Number of pauses before a verification that could not read a file begins again: about a minute.
const RETRY_PAUSES: u32 = 30_000;
/// Maximum time for which a verification delays the end of a context.
const LAST_LIMIT: Duration = Duration::from_secs(10);

impl Driver {
    /// Verifies the checkpoint if damage may be what stops the context. A replay can meet it before the verification in the background
    /// does. Without a mark, every start would then fail in the same way, although an older checkpoint is sound.
    pub(super) fn verify_after(&self, failure: &millpond_connector::Error) {
        if self.settings.verify_in_background && failure.kind() == millpond_connector::ErrorKind::Restore {
            let (directory, until) = (&self.state.directory, Instant::now() + LAST_LIMIT);
            verify(&directory.snapshots, &directory.name(), &|| Instant::now() < until);
        }
    }

    pub(super) fn verify_in_background(&self) {
        if !self.settings.verify_in_background {
            return;
        }
        let directory = &self.state.directory;
        let (snapshots, name) = (directory.snapshots.clone(), directory.name());
        let (status, is_in_cluster) = (self.reporting.status.clone(), self.member.is_some());
        let run = move || {
            let goes_on = || {
                std::thread::sleep(PAUSE);
                status.read().state != ContextState::Stopped
            };
            // Damage costs only a fetch there, and each move of a task would slow down the others.
            if is_in_cluster {
                lower_priority();
            }
            while !verify(&snapshots, &name, &goes_on) && (0..RETRY_PAUSES).all(|_| goes_on()) {}
        };
        if let Err(error) = std::thread::Builder::new().name("verify".into()).spawn(run) {
            tracing::warn!(%error, "no thread to verify the checkpoint with");
            directory.snapshots.set_unverified(false);
        }
    }
}

/// Verifies the newest checkpoint, and returns whether that has ended. Later ones add only files that this process has written.
fn verify(snapshots: &Arc<LocalSnapshotStore>, directory: &str, goes_on: &dyn Fn() -> bool) -> bool {
    let _span = tracing::error_span!("verify", directory).entered();
    let newest = Snapshot::newest(snapshots.clone());
    let ended = newest.and_then(|newest| newest.snapshot.map_or(Ok(true), |found| found.mark_damaged_files(goes_on)));
    match &ended {
        Ok(true) => {
            tracing::debug!("the checkpoint was verified");
            snapshots.set_unverified(false);
        }
        Ok(false) => {}
        Err(error) => tracing::error!(%error, "no checkpoint can be verified"),
    }
    ended.unwrap_or(false)
}
