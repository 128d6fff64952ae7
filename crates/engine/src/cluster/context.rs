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

/// A process of a cluster whose pipeline is checked, and that has not joined yet.
pub(crate) struct ClusterContext {
    pub(super) tasks: Arc<Tasks>,
}

impl std::fmt::Debug for ClusterContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ClusterContext({}, {:?})", self.tasks.settings.application, self.tasks.storage)
    }
}

impl ClusterContext {
    /// Joins the processes that share the application, and runs the tasks that it gets. Does not wait for them.
    pub(crate) fn start(self) -> Result<RunningCluster> {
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

    /// Like `run_until_signal`, and calls `ready` once, when the process is [ready](Running::await_ready).
    pub(crate) fn run_until_signal_with(self, ready: impl FnOnce(&RunningCluster)) -> Result<()> {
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
