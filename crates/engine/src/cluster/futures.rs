//! The life of a process of a cluster as futures.

use super::RunningCluster;
use crate::threads::pending::Pending;

impl RunningCluster {
    /// Like `await_termination`, without blocking the thread.
    pub(crate) fn terminated(&self) -> Pending<()> {
        if let Err(error) = self.0.tasks.process.check() {
            return Pending::ready(Err(error));
        }
        let mut state = self.0.lock();
        state.outcome().map_or_else(|| state.end_waiters.add(), Pending::ready)
    }
}
