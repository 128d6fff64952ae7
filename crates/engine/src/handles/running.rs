//! [`Running`]: waiting for an application, and stopping it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, Result};
use millpond_connector::time::BatchTime;

use super::Either;
use crate::cluster::{ClusterStatus, RunningCluster};
use crate::context::running::RunningContext;
use crate::observe::status::ContextState;
use crate::threads::pending::Pending;

/// A handle to a running context. Clones refer to the same context, and dropping them does not stop it.
///
/// When the process returns from `main` or calls `exit`, running contexts are stopped as by [`stop`](Running::stop),
/// within 2 s. In a forked child process, the methods that return a `Result` fail. The others return what they
/// would have at the fork, or initial values if those were being changed.
#[derive(Clone)]
pub struct Running(pub(crate) Either<RunningContext, RunningCluster>);

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        either!(&self.0, inner => inner.fmt(f))
    }
}

impl Running {
    /// Returns the contexts that run in this process, by their task.
    pub(super) fn contexts(&self) -> BTreeMap<u32, RunningContext> {
        match &self.0 {
            Either::Alone(context) => [(0, context.clone())].into(),
            Either::Cluster(process) => process.tasks(),
        }
    }

    fn await_each(&self, timeout: Duration, wait: impl Fn(&RunningContext, Duration) -> Result<()>) -> Result<()> {
        let mut since = None::<Instant>;
        self.contexts().values().try_for_each(|task| {
            let left = timeout.saturating_sub(since.map_or(Duration::ZERO, |since| since.elapsed()));
            since.get_or_insert_with(Instant::now);
            wait(task, left)
        })
    }

    /// Returns the lifecycle state.
    pub fn context_state(&self) -> ContextState {
        either!(&self.0, handle => handle.context_state())
    }

    /// Blocks until the positions of all inputs are durable. Records produced after that cannot be missed.
    ///
    /// A process of a cluster is ready when it has reached the brokers and the store, and all tasks know where their input begins.
    ///
    /// # Errors
    /// Returns the error that stopped the context, or [`Retry`](millpond_connector::ErrorKind::Retry) after `timeout`.
    pub fn await_ready(&self, timeout: Duration) -> Result<()> {
        either!(&self.0, handle => handle.await_ready(timeout))
    }

    /// Blocks until every sink has committed the batch at `time` or a later one.
    ///
    /// In a cluster, it covers the tasks of this process.
    ///
    /// ```
    /// # use millpond::{Result, Running, seconds};
    /// # fn f(running: &Running) -> Result<()> {
    /// let planned = running.progress().planned;
    /// running.await_committed(planned, seconds(30))?; // readers now see the output of all batches planned so far
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error that stopped the context, or [`Retry`](millpond_connector::ErrorKind::Retry) after `timeout`.
    pub fn await_committed(&self, time: BatchTime, timeout: Duration) -> Result<()> {
        self.await_each(timeout, |task, left| task.await_committed(time, left))
    }

    /// Blocks until a checkpoint at `time` or later is published.
    ///
    /// In a cluster, it covers the tasks of this process.
    ///
    /// ```
    /// # use millpond::{Result, Running, seconds};
    /// # fn f(running: &Running) -> Result<()> {
    /// let committed = running.progress().committed;
    /// running.await_checkpoint(committed, seconds(30))?; // a restart loads this state
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error that stopped the context, or [`Retry`](millpond_connector::ErrorKind::Retry) after `timeout`.
    pub fn await_checkpoint(&self, time: BatchTime, timeout: Duration) -> Result<()> {
        self.await_each(timeout, |task, left| task.await_checkpoint(time, left))
    }

    /// Blocks until the context has stopped.
    ///
    /// # Errors
    /// Returns the error that stopped the context, if any.
    pub fn await_termination(&self) -> Result<()> {
        either!(&self.0, handle => handle.await_termination())
    }

    /// Like [`await_termination`](Running::await_termination), with a timeout. Returns `false` if the context is still
    /// running.
    ///
    /// # Errors
    /// Returns the error that stopped the context, if any.
    pub fn await_termination_for(&self, timeout: Duration) -> Result<bool> {
        either!(&self.0, handle => handle.await_termination_for(timeout))
    }

    /// Stops without processing pending records: waits only for running tasks, up to the graceful stop timeout. The
    /// next start recovers received records that are not committed. Calling this again is harmless. On a listener's
    /// thread it returns immediately.
    ///
    /// # Errors
    /// Fails if an earlier error had stopped the context, or if a task does not end in time.
    pub fn stop(&self) -> Result<()> {
        either!(&self.0, handle => handle.stop())
    }

    /// Stops after all received records are processed and committed and a final checkpoint is written. Calling this
    /// again is harmless. On a listener's thread it returns immediately.
    ///
    /// An overloaded application commits what it can in two thirds of the timeout. It leaves the rest to the next start. The
    /// program can be changed or rescaled after such a stop too.
    ///
    /// A process of a cluster hands its tasks over to the others.
    ///
    /// # Errors
    /// Returns the error that stopped the context, if any. Returns [`Stopped`](millpond_connector::ErrorKind::Stopped) if the stop exceeds
    /// its timeout, with the pending work in the message. Nothing is lost: the next start recovers.
    pub fn stop_gracefully(&self) -> Result<()> {
        either!(&self.0, handle => handle.stop_gracefully())
    }

    /// Like [`await_ready`](Self::await_ready), without blocking the thread.
    pub fn ready(&self, timeout: Duration) -> Pending<()> {
        let running = self.clone();
        Pending::of_thread(move || running.await_ready(timeout))
    }

    /// Like [`stop_gracefully`](Self::stop_gracefully), without blocking the thread.
    pub fn stop_gracefully_async(&self) -> Pending<()> {
        let running = self.clone();
        Pending::of_thread(move || running.stop_gracefully())
    }

    /// Like [`await_termination`](Self::await_termination), without blocking the thread.
    pub fn terminated(&self) -> Pending<()> {
        either!(&self.0, handle => handle.terminated())
    }

    /// Like [`await_committed`](Self::await_committed), without blocking the thread.
    ///
    /// In a cluster, it covers the tasks of this process.
    pub fn committed(&self, time: BatchTime, timeout: Duration) -> Pending<BatchTime> {
        match self.clone() {
            Running(Either::Alone(context)) => context.committed(time, timeout),
            running => Pending::of_thread(move || running.await_committed(time, timeout).map(|()| time)),
        }
    }

    /// Waits until all pushes that have returned so far are committed, and returns their batch. Reads of [`state`](Self::state) then include them.
    ///
    /// It also waits for trailing sinks. In a cluster, it covers all tasks and their shuffles, and needs `peers`.
    ///
    /// # Errors
    /// [`Retry`](millpond_connector::ErrorKind::Retry) after `timeout`, or the error that stopped the context. Pushes that go `through`
    /// a topic are not covered, and a program without other pushes is refused.
    pub fn processed(&self, timeout: Duration) -> Pending<BatchTime> {
        either!(&self.0, handle => handle.processed(timeout))
    }
}

/// Methods of `Running` for extensions.
#[easy_ext::ext(RunningSupervision)]
impl Running {
    /// Gives signs of life until the context stops, if systemd wants them. A context that waits for a broker or for space on a
    /// disk is alive: a restart would only add a recovery.
    pub fn give_signs_of_life(&self) {
        either!(&self.0, handle => handle.give_signs_of_life())
    }
}

/// The tasks of a cluster.
impl Running {
    /// Returns the tasks that this process runs at the moment, by number.
    ///
    /// Without a cluster, the application is task 0.
    pub fn tasks(&self) -> BTreeMap<u32, Running> {
        self.contexts().into_iter().map(|(task, context)| (task, Running(Either::Alone(context)))).collect()
    }

    /// Returns the processes and tasks of the whole application, as of their newest heartbeats.
    ///
    /// Without a cluster, there is one member with one task.
    ///
    /// ```
    /// # fn f(running: &millpond::Running) {
    /// let lag: u64 = running.status().tasks.iter().map(|task| task.lag_records).sum();
    /// # }
    /// ```
    pub fn status(&self) -> ClusterStatus {
        match &self.0 {
            Either::Alone(context) => {
                ClusterStatus::alone(&context.application, context.status.read().progress.committed)
            }
            Either::Cluster(process) => process.status(),
        }
    }

    /// Lets the processes try a [parked](crate::TaskStatus::parked) task again, for example after they have got more memory. Waits up
    /// to 5 seconds for the broker; [`status`](Self::status) shows the result.
    ///
    /// Without a cluster, nothing is ever parked.
    pub fn unpark(&self, task: u32) {
        if let Either::Cluster(process) = &self.0 {
            process.unpark(task);
        }
    }

    /// Blocks until this process runs at least `count` tasks.
    ///
    /// # Errors
    /// Returns the error that stopped the process, or [`Retry`](millpond_connector::ErrorKind::Retry) after `timeout`.
    pub fn await_tasks(&self, count: usize, timeout: Duration) -> Result<()> {
        match &self.0 {
            Either::Alone(_) if count <= 1 => Ok(()),
            Either::Alone(_) => Err(Error::configuration(format!("without a cluster there is one task, not {count}"))),
            Either::Cluster(process) => process.await_tasks(count, timeout),
        }
    }
}
