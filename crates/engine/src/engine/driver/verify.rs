//! Verifies all checksums of the newest checkpoint in the background, after each start. A corrupt file is marked as bad, so
//! that the next start does not use it (H22).

use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_state::{ErrorKind, LocalSnapshotStore, Manifest, Snapshot, SnapshotStore};

use super::Driver;
use crate::engine::base::aside::lower_priority;
use crate::engine::parts::status::ContextState;

/// Pause between two MiB. The batches have a better use for processors and disk.
const PAUSE: Duration = Duration::from_millis(2);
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
            verify(&snapshots, &name, &goes_on);
        };
        if let Err(error) = std::thread::Builder::new().name("verify".into()).spawn(run) {
            tracing::warn!(%error, "no thread to verify the checkpoint with");
        }
    }
}

/// Verifies the newest checkpoint. If it is replaced meanwhile, verifies the newest full one, which is kept for longer.
fn verify(snapshots: &Arc<LocalSnapshotStore>, directory: &str, goes_on: &dyn Fn() -> bool) {
    let newest = || Ok(Snapshot::newest(snapshots.clone())?.snapshot);
    let newest_full = || Snapshot::newest_full(snapshots.clone());
    for find in [&newest as &dyn Fn() -> millpond_state::Result<Option<Snapshot>>, &newest_full] {
        let snapshot = match find() {
            Ok(Some(snapshot)) => snapshot,
            Ok(None) => return,
            Err(error) => return tracing::error!(directory, %error, "no checkpoint can be verified"),
        };
        let batch = snapshot.batch();
        match snapshot.verify(goes_on) {
            Ok(verified) => {
                return tracing::debug!(
                    batch,
                    bytes = verified.bytes,
                    whole = verified.whole,
                    "the checkpoint was verified"
                );
            }
            // Its files are missing, not corrupt.
            Err(error) if error.kind() != ErrorKind::Corrupt && !is_kept(&snapshot, snapshots) => {}
            Err(error) => {
                return tracing::error!(directory, batch, %error, "the checkpoint this process started from is damaged");
            }
        }
    }
    tracing::debug!("the checkpoints were replaced while they were verified");
}

/// Returns whether a checkpoint is still published. One of the same batch can replace it, and have other files.
fn is_kept(snapshot: &Snapshot, snapshots: &LocalSnapshotStore) -> bool {
    let published = snapshots.manifest(snapshot.batch()).and_then(|bytes| Manifest::decode(&bytes));
    published.is_ok_and(|published| published == *snapshot.manifest())
}

#[cfg(test)]
mod tests {
    use millpond_state::{StateStore, StoreOptions, on_this_thread};

    use super::*;

    #[test]
    fn a_checkpoint_is_gone_when_another_one_has_its_batch() {
        let place = tempfile::tempdir().unwrap();
        let snapshots = Arc::new(LocalSnapshotStore::open(&place.path().join("checkpoints")).unwrap());
        let store = StateStore::open(&place.path().join("live"), None, StoreOptions::default()).unwrap();
        let both = [1, 2].map(|meta| {
            store.write_behind(store.freeze(1, &on_this_thread).unwrap()).unwrap();
            store.checkpoint(1, &*snapshots, vec![meta]).unwrap();
            Snapshot::open(snapshots.clone(), 1).unwrap()
        });
        assert_eq!(both.map(|snapshot| is_kept(&snapshot, &snapshots)), [false, true]);
    }
}
