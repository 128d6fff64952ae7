//! The task log as the witness of a [`Lease`]. A successor shows itself with its first record.

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use millpond_connector::cluster::TaskStorage;
use millpond_connector::error::Result;

use super::control::Control;
use super::join::Joining;
use super::member::Member;
use super::ownership::taken_over;
use crate::storage::checkpoints::Checkpoints;
use crate::storage::lease::{Lease, Witness};
use crate::storage::record::{TaskHistory, TaskRecord};

struct Claim {
    storage: TaskStorage,
    control: Weak<Control>,
}

/// Returns the object that exists once any task of the application has served a read.
fn readers(storage: &TaskStorage) -> PathBuf {
    format!("{}.readers", storage.task.application).into()
}

impl Witness for Claim {
    fn announce_readers(&self) -> Result<()> {
        self.storage.checkpoints.write_once(&readers(&self.storage), &[]).map(drop)
    }

    /// Does not wait for an open transaction, which may be this process's own in the outage of a sink.
    fn check_owner(&self) -> Result<()> {
        let own = self.control.upgrade().map_or(0, |control| control.lock().epoch);
        let is_later = |record: TaskRecord| record.epoch > own || record.successor.is_some();
        let newest = TaskHistory::read_newest(&*self.storage.log)?.newest;
        if newest.is_some_and(is_later) { Err(taken_over(&self.storage)) } else { Ok(()) }
    }
}

impl Joining<'_> {
    /// Returns the lease that the driver and the readers of the task share.
    pub(crate) fn lease(self) -> Arc<Lease> {
        let claim = || Claim { storage: self.storage.clone(), control: Arc::downgrade(self.control) };
        self.control.lease.get_or_init(|| Lease::new(claim(), self.runtime)).clone()
    }
}

impl Member {
    /// Waits until the last owner has no lease. `before` is the task log without the record that this run has just committed.
    pub(super) fn outwait_lease(&self, before: &TaskHistory) -> Result<()> {
        // A directory stays a copy until this wait is over. Any other has had the last owner, which would still hold its lock.
        if !self.role.is_copy() || before.ends_gracefully() {
            return Ok(());
        }
        // Readers see a commit slightly later than it is decided.
        TaskHistory::read_back(&*self.storage.log, true, |_| true)?;
        let shown = self.runtime.now();
        // A store that is away cannot rule readers out.
        if !matches!(Checkpoints::new(&self.storage.checkpoints).read(&readers(&self.storage)), Ok(None)) {
            Lease::outwait(&self.runtime, shown);
        }
        Ok(())
    }
}
