//! Adds the sink for plans to a program, and refuses programs that could not continue on another machine.

use crate::graph::parts::{SinkEntry, trailing_task};
use crate::operators::program::Program;
use millpond_connector::cluster::{Task, TaskStorage};
use millpond_connector::error::{Error, Result};
use millpond_connector::guard::{Place as At, UserCode};
use millpond_connector::remedy::{KEEP_RECORDS, OBJECT_SINK, Term, setting};
use millpond_connector::source::Replay;

/// Name of the sink that writes the records. No part of a program can have it, because it contains a slash.
pub(crate) const SINK: &str = "cluster/plans";

/// Adds the sink that writes a record for each batch.
///
/// # Errors
/// Fails if a source or a sink keeps on this machine what another one would need.
pub(crate) fn prepare(storage: &TaskStorage, parts: &mut Program) -> Result<()> {
    if let Some(source) = parts.graph.sources.iter().find(|source| source.replay() != Replay::ByPosition) {
        let name = source.name();
        let advice = match (source.kind(), source.replay()) {
            ("kafka", _) => format!("Remove {KEEP_RECORDS}"),
            (_, Replay::FromLog) => {
                let topic = format!("{}(brokers, {name:?})", Term("KafkaTopic::on", "KafkaTopic"));
                format!("Add a Kafka topic to the source: {}", setting("through", topic))
            }
            _ => "Write the records to a Kafka topic, and read them with a KafkaSource".to_owned(),
        };
        return Err(Error::configuration(format!(
            "source `{name}` receives each record only once and keeps it on the disk of this machine, where no other machine of a \
             cluster finds it. {advice}"
        )));
    }

    join_sinks(&storage.task, parts)?;
    let sink = UserCode::new(storage.log.sink());
    parts.graph.sinks.push(SinkEntry { name: SINK.into(), sink, at_least_once: false });
    Ok(())
}

/// Tells the sinks that another machine may continue them, and refuses those that cannot follow.
pub(crate) fn join_sinks(task: &Task, parts: &mut Program) -> Result<()> {
    let trailing = parts.graph.trailing.iter_mut().map(|entry| (trailing_task(task, &entry.name), entry));
    for (task, entry) in parts.graph.sinks.iter_mut().map(|entry| (task.clone(), entry)).chain(trailing) {
        entry.sink.call(At::SinkDescribe, |sink| sink.join(&task))?;
        let is_local = entry.sink.ask(At::SinkDescribe, |sink| sink.is_local());
        if is_local.map_err(|error| error.context(format!("sink `{}`", entry.name)))? {
            return Err(Error::configuration(format!(
                "sink `{}` keeps output on the disk of this machine, where no other machine finds it. Write files \
                 with {OBJECT_SINK}(\"s3://bucket/prefix\"), or use a sink for Kafka or PostgreSQL",
                entry.name
            )));
        }
    }
    Ok(())
}
