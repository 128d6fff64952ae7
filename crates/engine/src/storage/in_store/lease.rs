//! The store as the witness of a [`Lease`].

use std::path::Path;
use std::time::Instant;

use millpond_connector::error::Result;

use super::fence::Objects;
use crate::storage::lease::{Lease, Witness};

/// Exists once a process has served a read.
const READERS: &str = "readers";

/// The objects of a log, and the number of this process's fence among them.
pub(super) struct Fence(pub(super) Objects, pub(super) u64);

impl Witness for Fence {
    fn announce_readers(&self) -> Result<()> {
        self.0.store.write_once(Path::new(READERS), &[]).map(drop)
    }

    /// Fences are never deleted, so a listing shows a successor after any pause.
    fn check_owner(&self) -> Result<()> {
        let Fence(objects, own) = self;
        if objects.list()?.range(own + 1..).any(|(_, is_fence)| *is_fence) { Err(objects.taken_over()) } else { Ok(()) }
    }
}

impl Objects {
    /// Waits until a process that was fenced at this time has no lease.
    pub(super) fn outwait_lease(&self, fenced: Instant) -> Result<()> {
        if self.files().read(Path::new(READERS))?.is_some() {
            Lease::outwait(&self.runtime, fenced);
        }
        Ok(())
    }
}
