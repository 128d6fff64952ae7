//! The life of a process of a cluster as futures.

use std::time::Duration;

use super::{ClusterContext, RunningCluster};
use crate::threads::pending::Pending;

impl ClusterContext {
    /// Like [`start`](Self::start), without blocking the thread.
    ///
    /// ```
    /// # async fn f(context: millpond::ClusterContext) -> millpond::Result<()> {
    /// let running = context.start_async().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn start_async(self) -> Pending<RunningCluster> {
        Pending::of_thread(move || self.start())
    }
}

impl RunningCluster {
    /// Like [`await_ready`](Self::await_ready), without blocking the thread.
    ///
    /// ```
    /// # async fn f(running: &millpond::RunningCluster) -> millpond::Result<()> {
    /// running.ready(millpond::seconds(30)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn ready(&self, timeout: Duration) -> Pending<()> {
        let running = self.clone();
        Pending::of_thread(move || running.await_ready(timeout))
    }

    /// Like [`stop_gracefully`](Self::stop_gracefully), without blocking the thread.
    ///
    /// ```
    /// # async fn f(running: &millpond::RunningCluster) -> millpond::Result<()> {
    /// running.stop_gracefully_async().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn stop_gracefully_async(&self) -> Pending<()> {
        let running = self.clone();
        Pending::of_thread(move || running.stop_gracefully())
    }

    /// Like [`await_termination`](Self::await_termination), without blocking the thread.
    ///
    /// ```
    /// # async fn f(running: &millpond::RunningCluster) -> millpond::Result<()> {
    /// running.terminated().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn terminated(&self) -> Pending<()> {
        if let Err(error) = self.0.tasks.process.check() {
            return Pending::ready(Err(error));
        }
        let mut state = self.0.lock();
        state.outcome().map_or_else(|| state.end_waiters.add(), Pending::ready)
    }
}
