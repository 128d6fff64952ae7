//! The files that the program chooses for a batch, besides those in its plan: the initial model,
//! and one in place of a model that fails. They are kept with the answers of the batch, so its next
//! attempt gets the same ones.

use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::time::Duration;

use millpond::BatchTime;
use millpond::extend::Inherited;

use super::lock;
use super::state::{Deployment, version_of};

#[derive(Clone, Default)]
pub(super) struct Wishes {
    pub(super) initial: Arc<Vec<u8>>,
    /// The versions that the initial model replaces.
    pub(super) unwanted: Vec<String>,
    /// What this process has deployed last, unless it belongs to a cluster.
    pub(super) newest: Arc<Mutex<Option<Vec<u8>>>>,
    pub(super) in_use: Arc<InUse>,
}

/// Maximum time that a replacement waits for the first batch after a start, which finds the stored model.
const FIRST_BATCH_LIMIT: Duration = Duration::from_secs(5);

/// The file that the next deployment replaces. It is empty for the initial model, and unknown before the first batch.
#[derive(Default)]
pub(super) struct InUse(Mutex<Option<Arc<Vec<u8>>>>, Condvar);

impl InUse {
    pub(super) fn set(&self, file: Option<Arc<Vec<u8>>>) {
        *lock(&self.0) = file;
        self.1.notify_all();
    }

    pub(super) fn is_known(&self) -> bool {
        lock(&self.0).is_some()
    }

    pub(super) fn get(&self) -> Option<Arc<Vec<u8>>> {
        let waited = self.1.wait_timeout_while(lock(&self.0), FIRST_BATCH_LIMIT, |file| file.is_none());
        waited.unwrap_or_else(PoisonError::into_inner).0.clone()
    }
}

/// Remembers the version of the last file, because each batch asks for it.
#[derive(Default)]
pub(super) struct Versions(Weak<Vec<u8>>, String);

impl Versions {
    pub(super) fn of(&mut self, file: &Arc<Vec<u8>>) -> &str {
        if self.0.as_ptr() != Arc::as_ptr(file) {
            *self = Versions(Arc::downgrade(file), version_of(file));
        }
        &self.1
    }
}

/// Chooses for one task.
pub(super) struct Chooser {
    wishes: Wishes,
    inherited: Arc<Inherited>,
    initial_version: String,
    versions: Versions,
    /// The newest batch that it was asked about.
    asked: Option<BatchTime>,
}

impl Chooser {
    pub(super) fn new(wishes: Wishes, inherited: Arc<Inherited>) -> Self {
        let initial_version = version_of(&wishes.initial);
        Chooser { initial_version, wishes, inherited, versions: Versions::default(), asked: None }
    }

    /// Returns another file for a batch that no sink has. `chosen` is that of its last attempt.
    pub(super) fn choose(
        &mut self,
        name: &str,
        before: &Deployment,
        planned: &Deployment,
        chosen: Option<&[u8]>,
        is_unseen: bool,
        time: BatchTime,
    ) -> Option<Vec<u8>> {
        let current = chosen.map_or_else(|| self.versions.of(planned.file()).to_owned(), version_of);
        let (Wishes { initial, unwanted, newest, .. }, asked) = (&self.wishes, self.asked);
        self.asked = asked.max(Some(time));
        if asked == Some(time)
            && let Some(newest) = &*lock(newest)
        {
            return (version_of(newest) != current).then(|| newest.clone());
        }
        if current == self.initial_version {
            return None;
        }
        // A batch that is computed again has failed, so nobody has seen it.
        let may_change = is_unseen || asked == Some(time) || planned.file().is_empty();
        if may_change
            && (unwanted.contains(&current) || planned.version().is_none() && !self.inherited.of_batch().is_committed)
        {
            return Some(initial.to_vec());
        }
        if asked.is_none() && before.version() == Some(&current) && !unwanted.contains(&current) {
            let initial = &self.initial_version;
            tracing::warn!(
                "model `{name}` goes on with the deployed version {current}, not with the initial one, {initial}. To change it, call replace"
            );
        }
        None
    }
}
