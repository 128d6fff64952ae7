//! Reads the cursors of the new program's sinks while the old application can still continue.

use std::path::Path;
use std::sync::{Arc, PoisonError};

use millpond_connector::cluster::Task;
use millpond_connector::doubt::Doubts;
use millpond_connector::error::{Error, Result};
use millpond_connector::guard::Place;
use millpond_connector::sink::{Shared, SinkStart};

use super::{OldTask, Predecessor};
use crate::stream::{GraphParts, SinkEntry};

/// The sinks of the first new task, from a description that does not run.
pub(crate) struct NewSinks {
    task: Task,
    entries: Vec<SinkEntry>,
    shared: Arc<Shared>,
    doubts: Doubts,
}

impl NewSinks {
    pub(crate) fn take(task: &Task, parts: &mut GraphParts) -> Self {
        let (entries, doubts) = (std::mem::take(&mut parts.sinks), parts.doubts.clone());
        NewSinks { task: task.clone(), entries, shared: Arc::default(), doubts }
    }
}

impl Predecessor {
    /// Fails if a sink would refuse the start of its task.
    pub(super) fn check_sinks(&self, old: &OldTask, scratch: &Path) -> Result<()> {
        let mut unchecked = self.sinks.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(NewSinks { task, entries, shared, doubts }) = &mut *unchecked else { return Ok(()) };
        for SinkEntry { name, sink, .. } in entries {
            let start = SinkStart {
                name: name.to_string(),
                application: task.id(),
                deployment: self.deployment(task, old.manifest.deployment),
                run: [0; 16],
                epoch: 0,
                remembered: Vec::new(),
                directory: scratch.join("sinks").join(&**name),
                shared: shared.clone(),
                buffer_bytes: 1 << 20,
            };
            let read = || sink.call(Place::SinkReadCursor, |sink| sink.read_cursor(&start))?;
            // The start raises the doubts again.
            let (cursor, _) = doubts.at(name.clone()).watch(read);
            let cursor = cursor.map_err(|error| error.context(format!("sink `{name}`")))?;
            // Another process may have started the task meanwhile.
            if cursor.is_some_and(|cursor| !self.is_continued_by(task, cursor.deployment)) {
                return Err(Error::configuration(format!(
                    "sink `{name}` has the output of another application, and this one is new to its sinks. Give it a place of its own, \
                     such as a new prefix"
                )));
            }
        }
        let mut entries = unchecked.take().into_iter().flat_map(|sinks| sinks.entries);
        entries.try_for_each(|mut entry| entry.sink.call(Place::SinkClose, |sink| sink.close()))
    }
}
