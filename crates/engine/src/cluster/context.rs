//! Starts the process of a checked pipeline.

use std::sync::Arc;
use std::time::Duration;

use millpond_connector::error::Result;

use super::open::Tasks;
use super::peers::Port;
use super::process::Process;
use super::running::RunningCluster;
use crate::context::signals::StopSignals;
use crate::context::supervisor;

/// A checked pipeline of an application in a cluster, which has not started yet.
#[must_use = "a context does nothing before `start`"]
pub struct ClusterContext {
    pub(super) tasks: Arc<Tasks>,
}

impl std::fmt::Debug for ClusterContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ClusterContext({}, {:?})", self.tasks.settings.application, self.tasks.storage)
    }
}

impl ClusterContext {
    /// Joins the processes that share the application, and runs the tasks that it gets. Does not wait for them.
    ///
    /// ```
    /// # use millpond::{ClusterContext, seconds};
    /// # fn f(context: ClusterContext) -> millpond::Result<()> {
    /// let running = context.start()?;
    /// running.await_tasks(1, seconds(60))?;
    /// println!("tasks of this process: {:?}", running.tasks().keys());
    /// running.stop_gracefully()
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the directory is in use, if the group cannot be reached, if the application has another number of tasks, or if the clock
    /// of this machine differs from that of the brokers by more than 10 seconds.
    pub fn start(self) -> Result<RunningCluster> {
        self.tasks.process.check()?;
        let listener = self.tasks.port.as_ref().map(Port::bind).transpose()?;
        let process = Process::join(self.tasks, listener.as_ref().map(|(_, address)| *address))?;
        let running = RunningCluster(process.shared());
        let servers = listener.map(|listener| running.serve_peers(listener)).transpose()?;
        #[cfg(feature = "console")]
        let servers = (servers, running.serve_console()?);
        process.start(servers)?;
        let (name, probing) = (format!("{}-probe", running.0.tasks.settings.application), running.clone());
        running.0.tasks.runtime.spawn(name, move || probing.probe()).inspect_err(|_| drop(running.stop()))?;
        Ok(running)
    }

    /// Starts the context and blocks until it stops. SIGTERM and SIGINT stop it gracefully: other processes continue its tasks.
    ///
    /// Tells systemd when the process is ready and when it stops (`Type=notify`).
    ///
    /// ```
    /// # fn f(context: millpond::ClusterContext) -> millpond::Result<()> {
    /// context.run_until_signal()
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error that stopped a task, and with it this process. A signal is not an error.
    pub fn run_until_signal(self) -> Result<()> {
        self.run_until_signal_with(|_| ())
    }

    /// Like [`run_until_signal`](Self::run_until_signal), and calls `ready` once, when the process is [ready](RunningCluster::await_ready).
    ///
    /// ```
    /// # fn f(context: millpond::ClusterContext) -> millpond::Result<()> {
    /// context.run_until_signal_with(|running| println!("ready: {running:?}"))
    /// # }
    /// ```
    ///
    /// # Errors
    /// As above.
    pub fn run_until_signal_with(self, ready: impl FnOnce(&RunningCluster)) -> Result<()> {
        let running = self.start()?;
        let stopper = running.clone();
        let signals = StopSignals::new(move || {
            supervisor::notify_systemd("STOPPING=1");
            stopper.ask_to_stop();
        })?;
        running.give_signs_of_life();
        if running.await_ready(Duration::MAX).is_ok() {
            supervisor::notify_systemd("READY=1");
            ready(&running);
        }
        let outcome = running.await_termination();
        drop(signals);
        outcome
    }
}
