//! Asks the sources and sinks of a pipeline what they need from their servers.

use millpond_connector::cluster::{Task, TaskStorage};
use millpond_connector::guard::Place;
use millpond_connector::{Needs, Result};

use super::builder::Builder;
use super::{DescribeOnce, described};
use crate::graph::parts::trailing_task;
use crate::graph::{Graph, Replace};
use crate::protocol::settings::Settings;

impl Builder {
    /// Returns the Kafka topics and rights that a pipeline needs, as commands, and which of them are missing.
    ///
    /// It changes nothing, needs no directory, and does not disturb a running process.
    ///
    /// ```no_run
    /// # use millpond::prelude::*;
    /// # fn pipeline(_: &Graph<'_>) -> millpond::Result<()> { Ok(()) }
    /// print!("{}", StreamingContext::builder("orders").check(pipeline)?);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// The pipeline is invalid, or a server refuses the login or does not answer.
    pub fn check(self, describe: impl FnOnce(&Graph<'_>) -> Result<()>) -> Result<Needs> {
        needs(self.settings, None, Box::new(describe))
    }
}

pub(crate) fn needs(
    mut settings: Settings,
    storage: Option<&TaskStorage>,
    describe: DescribeOnce<'_>,
) -> Result<Needs> {
    let incidents = settings.incidents();
    settings.validate()?;
    let (parts, mut needs) = (described(&mut settings, &incidents, storage, Replace::default(), describe)?, Vec::new());
    let task = storage.map_or_else(|| Task::only(settings.application), |storage| storage.task.clone());
    let id = task.id();
    for source in &parts.graph.sources {
        needs.extend(source.needs(&id).map_err(|error| error.context(format!("source `{}`", source.name())))?);
    }
    let trailing = parts.graph.trailing.iter().map(|entry| (entry, trailing_task(&task, &entry.name).id()));
    for (entry, id) in parts.graph.sinks.iter().map(|entry| (entry, id.clone())).chain(trailing) {
        let asked = entry.sink.ask(Place::SinkDescribe, |sink| sink.needs(&id))?;
        needs.extend(asked.map_err(|error| error.context(format!("sink `{}`", entry.name)))?);
    }
    Ok(Needs::from_iter(needs))
}
