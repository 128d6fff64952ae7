//! The console of a process in a cluster: the whole application, and below it the page of each task that runs here.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use millpond_console::{ClusterMember, Console, Level, Overview, Server, Verdict};

use super::running::RunningCluster;
use millpond_connector::error::Result;

struct Shown(RunningCluster);

impl ClusterMember for Shown {
    fn overview(&self) -> Overview {
        let status = self.0.status();
        let level = match status.counts() {
            _ if status.tasks.iter().any(|task| task.trouble.is_some()) => Level::Bad,
            [_, 0, 0] => Level::Good,
            [_, _, 0] => Level::Warning,
            _ => Level::Bad,
        };
        Overview {
            verdict: Verdict { level, sentence: status.verdict(), ..Verdict::default() },
            tables: status.tables().into(),
            application: status.application,
        }
    }

    fn tasks(&self) -> BTreeMap<u32, Console> {
        self.0.tasks().into_iter().map(|(number, task)| (number, task.console())).collect()
    }

    fn metrics(&self) -> String {
        self.0.prometheus()
    }

    fn why_not_ready(&self) -> Option<String> {
        self.0.missing(&self.0.0.lock())
    }

    fn is_leaving(&self) -> bool {
        self.0.0.lock().stop.is_some()
    }
}

impl RunningCluster {
    /// Returns the console without a server, like `Running::console`.
    pub(crate) fn console(&self) -> Console {
        self.0.tasks.console.console(|access| Console::of_cluster(Arc::new(Shown(self.clone())), access))
    }

    /// Returns the address of the console, if it has a server.
    pub(crate) fn console_address(&self) -> Option<SocketAddr> {
        self.0.lock().console_address
    }

    pub(super) fn serve_console(&self) -> Result<Option<Server>> {
        if !self.0.tasks.runtime.has_threads() {
            return Ok(None);
        }
        let server = self.0.tasks.console.listen(self.console(), &self.0.tasks.settings)?;
        self.0.lock().console_address = server.as_ref().map(Server::address);
        Ok(server)
    }
}
