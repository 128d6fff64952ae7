//! Reads the cursors of the new program's sinks while the old application can still continue.

use std::path::Path;
use std::sync::{Arc, PoisonError};

use millpond_connector::cluster::Task;
use millpond_connector::error::{Error, Result};
use millpond_connector::guard::Place;
use millpond_connector::incidents::Incidents;
use millpond_connector::sink::Shared;

use super::{OldTask, Predecessor};
use crate::graph::parts::SinkEntry;
use crate::operators::program::Program;
use crate::protocol::manifest::Manifest;
use crate::storage::fit;

/// The sinks of a new program, from a description that does not run.
pub(crate) struct NewSinks {
    task: Task,
    entries: Vec<SinkEntry>,
    shared: Arc<Shared>,
    incidents: Incidents,
}

impl NewSinks {
    pub(crate) fn take(task: &Task, parts: &mut Program) -> Self {
        let (entries, incidents) = (std::mem::take(&mut parts.graph.sinks), parts.graph.incidents.clone());
        NewSinks { task: task.clone(), entries, shared: parts.graph.shared_by_sinks.clone(), incidents }
    }

    /// Fails if a sink would refuse the start of its task, or has a cursor whose deployment is not `is_own`. Otherwise closes them.
    pub(crate) fn check(&mut self, stored: &Manifest, is_own: &dyn Fn([u8; 16]) -> bool, scratch: &Path) -> Result<()> {
        for entry in &mut self.entries {
            let name = entry.name.clone();
            let start = fit::sink_start(&name, &self.task.id(), stored, scratch, &self.shared);
            let cursor = fit::read_cursor(entry, &start, &self.incidents)?;
            if cursor.is_some_and(|cursor| !is_own(cursor.deployment)) {
                return Err(Error::configuration(format!(
                    "sink `{name}` has the output of another application, and this one is new to its sinks. Give it a place of its own, \
                     such as a new prefix"
                )));
            }
        }
        self.entries.drain(..).try_for_each(|mut entry| entry.sink.call(Place::SinkClose, |sink| sink.close()))
    }
}

impl Predecessor {
    pub(super) fn check_sinks(&self, old: &OldTask, scratch: &Path) -> Result<()> {
        let mut unchecked = self.sinks.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(sinks) = &mut *unchecked else { return Ok(()) };
        let task = sinks.task.clone();
        let deployment = self.deployment(&task, old.manifest.deployment);
        let empty = Manifest { deployment, sinks: Vec::new(), ..old.manifest.clone() };
        // Another process may have started the task meanwhile.
        sinks.check(&empty, &|found| self.is_continued_by(&task, found), scratch)?;
        *unchecked = None;
        Ok(())
    }
}
