//! Combines the parts of a directory: determines the three cursors and finds inconsistencies. The rules are those of
//! recovery.

use std::path::Path;

use millpond_state::OperatorRecord;

use super::checkpoints::Checkpoints;
use super::log::FoundLog;
use super::positions::{self, hex};
use super::report::{Committed, CommittedFrom, InspectedOperator, InspectedSink, InspectedSource, Inspection, Process};
use crate::protocol::manifest::{Manifest, SinkState};
use crate::protocol::recovery_checks::Stored;
use crate::storage::plans::Plans;
use crate::storage::status_file::Noted;
use millpond_connector::error::Result;
use millpond_connector::inspect::Inspect;
use millpond_connector::log::BatchPlan;
use millpond_connector::sink::Cursor;
use millpond_connector::source::PartitionPosition;
use millpond_connector::time::BatchTime;

/// For each sink of the manifest, its own cursor if it can be read locally.
pub(super) type Cursors = Vec<Option<Result<Option<Cursor>>>>;

/// Reads the cursors of the sinks that store them in files.
pub(super) fn sink_cursors(connectors: &[&dyn Inspect], manifest: &Manifest) -> Cursors {
    let read = |remembered: &[u8]| connectors.iter().find_map(|connector| connector.committed(remembered));
    manifest.sinks.iter().map(|sink| read(&sink.remembered)).collect()
}

/// Creates the report.
pub(super) fn inspection(
    connectors: &[&dyn Inspect],
    directory: &Path,
    process: Option<Process>,
    checkpoints: Checkpoints,
    noted: Option<Noted>,
    cursors: Cursors,
    log: FoundLog,
) -> Inspection {
    let Checkpoints { all, newest: manifest, operators, state_backend, mut problems } = checkpoints;
    problems.extend(log.problems);
    let plans: Vec<BatchPlan> = log.state.plans.iter().cloned().collect();
    let runs = [&manifest.runs[..], &log.state.runs].concat();
    let stored =
        Stored { directory: &directory.display().to_string(), manifest: &manifest, plans: &plans, runs: &runs };
    // With a corrupt log, plans may be missing and the cursors would look wrong.
    if log.report.corruption.is_none() {
        problems.extend(manifest.sinks.iter().zip(&cursors).filter_map(|(sink, cursor)| {
            let checked = match cursor.as_ref()? {
                Ok(Some(cursor)) => stored.check_cursor(&sink.name, cursor),
                Ok(None) => stored.check_no_cursor(&sink.name, sink.introduced),
                Err(error) => return Some(format!("sink `{}`: {error}", sink.name)),
            };
            checked.err().map(|error| error.to_string())
        }));
    }
    let noted = noted.filter(|noted| runs.contains(&noted.run));
    let committed = committed(&manifest, &log.state.plans, noted.as_ref(), &cursors);
    let again = || plans.iter().filter(|plan| plan.last > committed.batch || plan.earlier.is_some());
    Inspection {
        directory: directory.to_owned(),
        application: manifest.application.clone(),
        deployment: hex(&manifest.deployment),
        healthy: problems.is_empty(),
        problems,
        process,
        zero: manifest.zero,
        batch_interval_ms: manifest.interval_ms,
        state_backend,
        snapshot: manifest.batch,
        committed,
        planned: stored.planned(),
        batches_to_replay: again().count() as u64,
        records_to_replay: again().map(BatchPlan::records).sum(),
        log: log.report,
        checkpoints: all,
        operators: inspected(&operators),
        sinks: sinks(connectors, &manifest, noted.as_ref(), &cursors),
        sources: sources(connectors, &manifest, &plans),
    }
}

/// Returns the operators of the program. Families named `operator/...` belong to `operator`.
fn inspected(operators: &[OperatorRecord]) -> Vec<InspectedOperator> {
    let owner = |operator: &OperatorRecord| operator.name.split('/').next().unwrap_or_default().to_owned();
    let mut shown: Vec<InspectedOperator> = Vec::new();
    // Names are sorted, so an operator with its own family comes before the others that belong to it.
    for operator in operators {
        let name = owner(operator);
        match shown.iter_mut().find(|one| one.name == name) {
            Some(one) => one.table_bytes += operator.table_bytes,
            None => shown.push(InspectedOperator {
                name,
                kind: operator.kind.clone(),
                keys: operator.keys,
                table_bytes: operator.table_bytes,
                schema_version: operator.schema.version,
                schema: operator.schema.shape.clone(),
            }),
        }
    }
    shown
}

/// Determines C: from the sinks' cursors if all can be read locally, otherwise from the note, otherwise S.
fn committed(manifest: &Manifest, plans: &Plans, noted: Option<&Noted>, cursors: &Cursors) -> Committed {
    let says = |cursor: &Option<Result<Option<Cursor>>>| match cursor {
        Some(Ok(Some(cursor))) if cursor.deployment == manifest.deployment => Some(cursor.batch),
        _ => None,
    };
    let all: Option<Vec<_>> = cursors.iter().map(says).collect();
    if let Some(all) = all
        && let Some((&oldest, &newest)) = all.iter().min().zip(all.iter().max())
    {
        // A commit leaves out the sinks for which it has no output, and one without any is only in the log and the note.
        let known =
            [Some(newest), plans.newest_sealed(), noted.map(|noted| noted.committed)].into_iter().max().flatten();
        let is_everywhere = |plan: &&BatchPlan| match plans.result(plan.last) {
            Some(sealed) => {
                manifest.sinks.iter().zip(&all).all(|(sink, has)| sealed.output(&sink.name).written <= *has)
            }
            None if plan.earlier.is_some() => plan.last <= oldest,
            None => Some(plan.last) <= known,
        };
        let batch = plans.iter().take_while(is_everywhere).last().map_or(manifest.batch, |plan| plan.last);
        return Committed { batch, from: CommittedFrom::Sinks };
    }
    match noted {
        // After a power failure, the note may be older than the checkpoint.
        Some(noted) if noted.committed >= manifest.batch => {
            Committed { batch: noted.committed, from: CommittedFrom::LocalNote }
        }
        _ => Committed { batch: manifest.batch, from: CommittedFrom::Checkpoint },
    }
}

fn sinks(
    connectors: &[&dyn Inspect],
    manifest: &Manifest,
    noted: Option<&Noted>,
    cursors: &Cursors,
) -> Vec<InspectedSink> {
    let described = |name: &str| {
        let sinks = noted.map(|noted| noted.sinks.as_slice()).unwrap_or_default();
        sinks.iter().find(|(noted, _)| noted == name).map(|(_, description)| description.clone()).unwrap_or_default()
    };
    let explained = |sink: &SinkState| {
        let description = described(&sink.name);
        let explained = connectors.iter().find_map(|connector| connector.sink(&description, &sink.remembered));
        explained.unwrap_or(description)
    };
    let of_manifest = manifest.sinks.iter().zip(cursors).map(|(sink, cursor)| InspectedSink {
        name: sink.name.clone(),
        description: explained(sink),
        committed: match cursor {
            Some(Ok(Some(cursor))) => Some(cursor.batch),
            _ => None,
        },
        written: sink.written,
        remembered: sink.remembered.clone(),
    });
    // Before its first checkpoint, a sink is only listed in the note.
    let new = noted.into_iter().flat_map(|noted| &noted.sinks).filter(|(name, _)| manifest.sink(name).is_none());
    let new = new.map(|(name, description)| InspectedSink {
        name: name.clone(),
        description: description.clone(),
        committed: None,
        written: BatchTime::default(),
        remembered: Vec::new(),
    });
    of_manifest.chain(new).collect()
}

fn sources(connectors: &[&dyn Inspect], manifest: &Manifest, plans: &[BatchPlan]) -> Vec<InspectedSource> {
    let newest = plans.last();
    let mut names: Vec<&str> = manifest.sources.iter().map(|source| source.name.as_str()).collect();
    for source in newest.into_iter().flat_map(|plan| &plan.sources) {
        if !names.contains(&source.source.as_str()) {
            names.push(&source.source);
        }
    }
    let source = |name: &str| {
        let description = manifest.fingerprint.0.get(name).cloned().unwrap_or_default();
        let at_snapshot: &[PartitionPosition] = manifest.positions_of(name).map_or(&[], Vec::as_slice);
        let at_planned = manifest.positions_after(name, plans.iter()).unwrap_or_default();
        InspectedSource {
            name: name.to_owned(),
            at_snapshot: positions::read(connectors, &description, at_snapshot),
            at_planned: positions::read(connectors, &description, &at_planned),
            description,
        }
    };
    names.into_iter().map(source).collect()
}
