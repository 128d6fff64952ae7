//! The live objects that a context gets from outside, if it is a task of a cluster.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use crate::compute::exec::Pool;
use crate::protocol::settings::Settings;
use crate::runtime::pacing::fair_scheduling::Turns;
use crate::runtime::task::control::Control;
use crate::runtime::task::join::Joining;
use crate::runtime::task::throttle::Throttle;
use crate::storage::lease::Lease;
use crate::storage::rescale::Predecessor;
use crate::threads::actor::Runtime;
use millpond_connector::cluster::TaskStorage;
use millpond_connector::error::Result;
use millpond_connector::files::FileStore;
use millpond_connector::incidents::Incidents;

/// The default is for a context that runs alone.
#[derive(Clone, Default)]
pub(crate) struct Resources {
    /// The threads that compute.
    pub(crate) pool: Option<Arc<Pool>>,
    /// Number of contexts that divide the memory among themselves.
    pub(crate) contexts: Option<Arc<AtomicU64>>,
    /// The order in which tasks with a backlog compute.
    pub(crate) turns: Option<Arc<Turns>>,
    /// Limits the uploads of all tasks.
    pub(crate) throttle: Arc<Throttle>,
    /// Time that the last upload may take beyond the limit of a graceful stop.
    pub(crate) handover_timeout: Duration,
    /// Other processes follow the task, or stand by for it.
    pub(crate) has_copies: bool,
    /// The application that this one continues with other tasks.
    pub(crate) predecessor: Option<Arc<Predecessor>>,
    /// Those of the whole process.
    pub(crate) incidents: Option<Incidents>,
    /// What the process wants of the task. Each task has its own.
    pub(crate) control: Arc<Control>,
    /// Where the task keeps what outlives this machine.
    pub(crate) storage: Option<TaskStorage>,
    /// Where a process without a cluster keeps its log and its checkpoints.
    pub(crate) store: Option<Arc<dyn FileStore>>,
    /// What a read needs, if another process can take over without stopping this one.
    pub(crate) lease: Option<Arc<Lease>>,
    /// The directory was made from another log, so no process can start with it later.
    pub(crate) is_inherited: bool,
}

impl Resources {
    pub(crate) fn shared(settings: &Settings) -> Result<Resources> {
        let pool = Pool::shared(settings.threads(), &settings.application)?;
        let turns = Some(Arc::new(Turns::new(pool.threads(), settings.batch_interval)));
        Ok(Resources { pool: Some(Arc::new(pool)), contexts: Some(Arc::default()), turns, ..Resources::default() })
    }

    /// Returns whether the context waits through an outage.
    pub(crate) fn waits(&self, settings: &Settings) -> bool {
        settings.recovery_attempts.is_none()
    }

    /// Returns what a task needs to join its cluster; `None` for a context that runs alone.
    pub(crate) fn joining<'a>(&'a self, settings: &'a Settings, runtime: &'a Runtime) -> Option<Joining<'a>> {
        Some(Joining { storage: self.storage.as_ref()?, settings, control: &self.control, runtime })
    }
}
