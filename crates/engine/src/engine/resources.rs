//! What the tasks of an application share if they run in the same process.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::cluster::{Control, Predecessor};
use super::settings::Settings;
use super::turns::Turns;
use crate::exec::Pool;
use millpond_connector::error::Result;

/// Shared by the contexts of a process. A context without them has its own.
#[derive(Clone, Default)]
pub(crate) struct Resources {
    /// The threads that compute.
    pub(super) pool: Option<Arc<Pool>>,
    /// Number of contexts that divide the memory among themselves.
    pub(super) contexts: Option<Arc<AtomicU64>>,
    /// The order in which tasks with a backlog compute.
    pub(super) turns: Option<Arc<Turns>>,
    /// The application that this one continues with other tasks.
    pub(super) predecessor: Option<Arc<Predecessor>>,
    /// What the process wants of the task. Each task has its own.
    pub(super) control: Arc<Control>,
}

impl Resources {
    pub(super) fn shared(settings: &Settings) -> Result<Resources> {
        let pool = Pool::shared(settings.threads(), &settings.application)?;
        let turns = Some(Arc::new(Turns::new(pool.threads(), settings.batch_interval)));
        Ok(Resources { pool: Some(Arc::new(pool)), contexts: Some(Arc::default()), turns, ..Resources::default() })
    }
}

impl std::fmt::Debug for Resources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Resources").field("are_shared", &self.pool.is_some()).finish()
    }
}
