//! Opens and starts an application with the settings that Python has collected.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use millpond::extend::ContextEnd;
use millpond::objects::ObjectFiles;
use millpond::{Builder, Cluster, Error, ErrorKind, Graph, InCluster, Result, StateBackend, StreamingContext};
use pyo3::prelude::*;
use pyo3::types::{PyCFunction, PyDict};

use crate::arguments::Arguments;
use crate::function::{detached, failed, raised};
use crate::gil::{attach, busy};
use crate::graph;
use crate::running::Running;
use crate::testing::Rig;
use millpond::extend::GraphInputRules;

/// Returns when the application has recovered. With a `rig`, a test replaces its clock, sources and sinks.
#[pyfunction]
pub(crate) fn start(settings: Bound<'_, PyDict>, nodes: Vec<Py<PyDict>>, rig: Option<&Rig>) -> PyResult<Running> {
    let (py, settings) = (settings.py(), Arguments(settings));
    let raise = |error| raised(py, &error);
    millpond::failpoints::arm_from_env().map_err(raise)?;
    let (is_test, to_end) = (rig.is_some(), settings.flag("to_end").map_err(raise)?);
    let start = if to_end { StreamingContext::start_to_end } else { StreamingContext::start };
    let opening = Arc::new(settings.get("opening").map_err(raise)?);
    let describe = move |graph: &Graph<'_>| {
        graph::describe(graph, &nodes, is_test)?;
        select_parsers(graph, Arc::clone(&opening));
        graph.check_key_classes(check_key_classes);
        Ok(())
    };
    if let Some(cluster) = settings.part("cluster").map_err(raise)?.filter(|_| rig.is_none()) {
        let builder = in_cluster(&settings, &cluster).map_err(raise)?;
        return detached(py, || start(builder.open(describe)?)).map(|running| Running::new(running, true));
    }
    let store = settings
        .optional::<String>("store")
        .map_err(raise)?
        .map(|url| settings.set_each(ObjectFiles::at(url), "store_settings", ObjectFiles::setting));
    let store = store.transpose().map_err(raise)?;
    let open = |builder: Builder| {
        let builder = match store.clone().filter(|_| !is_test) {
            Some(store) => builder.store(store),
            None => builder,
        };
        let builder = rig.into_iter().fold(builder, |builder, rig| rig.attach(builder));
        py.detach(|| busy(|| builder.open(&describe)))
    };
    let context = match open(builder(&settings).map_err(raise)?) {
        // A Rust program without the feature `rocksdb` has created the directory.
        Err(error) if error.kind() == ErrorKind::Configuration && has_state_in_memory(&settings) => {
            open(builder(&settings).map_err(raise)?.state_backend(StateBackend::Memory))
        }
        opened => opened,
    };
    detached(py, || start(context?)).map(|running| Running::new(running, false))
}

/// What is needed, its command, and whether it is met.
type Need = (String, String, Option<bool>);

/// Returns what the application needs, and the same as a script.
#[pyfunction]
pub(crate) fn check(settings: Bound<'_, PyDict>, nodes: Vec<Py<PyDict>>) -> PyResult<(Vec<Need>, String)> {
    let (py, settings) = (settings.py(), Arguments(settings));
    let shared = settings.part("cluster").and_then(|part| part.map(|part| in_cluster(&settings, &part)).transpose());
    let alone = builder(&settings);
    let describe = |graph: &Graph<'_>| graph::describe(graph, &nodes, false);
    let needs = detached(py, || match shared? {
        Some(builder) => builder.check(describe),
        None => alone?.check(describe),
    })?;
    Ok((needs.all().iter().cloned().map(|need| (need.what, need.command, need.is_met)).collect(), needs.to_string()))
}

/// Tells a `millpond._opening.Opening` how its directory parses input. That is recorded even without a parser, because a later
/// program may add one.
fn select_parsers(graph: &Graph<'_>, opening: Arc<Py<PyAny>>) {
    let (task, inherited) = (graph.task_number(), graph.inherited());
    graph.on_input_rules(Box::new(move |number, _| {
        let inherited = inherited.clone();
        attach(|py| {
            let facts = PyCFunction::new_closure(py, None, None, move |_, _| {
                (inherited.of_batch().is_committed, inherited.has_older_rows())
            });
            let settled = facts.and_then(|facts| opening.call_method1(py, "settle", (task, number, facts)));
            settled.map(drop).map_err(|error| failed(py, error, &[]))
        })
    }));
}

fn check_key_classes(operator: &str, classes: &BTreeSet<String>) -> Result<()> {
    attach(|py| {
        let ask = || py.import("millpond._states")?.call_method1("changed_key_class", (operator, classes))?.extract();
        let refusal: Option<String> = ask().map_err(|error| failed(py, error, &[]))?;
        refusal.map_or(Ok(()), |message| Err(Error::configuration(message)))
    })
}

/// Returns whether the directory has this backend, and the program names none.
fn has_state_in_memory(settings: &Arguments<'_>) -> bool {
    let found = || millpond::inspect::inspect(&settings.get::<PathBuf>("directory").ok()?).ok()?.state_backend;
    matches!(settings.optional::<String>("state_backend"), Ok(None)) && found() == Some(StateBackend::Memory)
}

fn builder(settings: &Arguments<'_>) -> Result<Builder> {
    let mut builder = StreamingContext::builder(&settings.text("application")?).directory(settings.text("directory")?);
    builder = settings.set_duration(builder, "batch_interval", Builder::batch_interval)?;
    builder = settings.set_duration(builder, "checkpoint_interval", Builder::checkpoint_interval)?;
    builder = settings.set_duration(builder, "graceful_stop_timeout", Builder::graceful_stop_timeout)?;
    builder = settings.set_duration(builder, "align_sources", Builder::align_sources)?;
    builder = settings.set_duration(builder, "erase_within", Builder::erase_within)?;
    builder = settings.set(builder, "threads", Builder::threads)?;
    builder = settings.set(builder, "partitions", Builder::partitions)?;
    builder = settings.set(builder, "memory_bytes", Builder::memory)?;
    builder = settings.set(builder, "task_attempts", Builder::task_attempts)?;
    builder = settings.set(builder, "recovery_attempts", Builder::recovery_attempts)?;
    builder = settings.set(builder, "log_segment_bytes", Builder::log_segment_bytes)?;
    builder = settings.set(builder, "retained_checkpoints", Builder::retained_checkpoints)?;
    builder = settings.set(builder, "console", |builder, address: String| builder.console(&address))?;
    builder = settings.set(builder, "console_token", |builder, token: String| builder.console_token(&token))?;
    builder =
        settings.get::<Vec<String>>("console_host")?.iter().fold(builder, |builder, name| builder.console_host(name));
    builder = settings.set::<_, String>(builder, "savepoint", Builder::from_savepoint)?;
    builder = settings.set(builder, "state_backend", |builder, backend: String| {
        builder.state_backend(if backend == "memory" { StateBackend::Memory } else { StateBackend::RocksDb })
    })?;
    builder = settings.set_flag(builder, "show_keys", Builder::show_keys)?;
    builder = settings.set_flag(builder, "accept_changed_program", Builder::accept_changed_program)?;
    builder = settings.set_flag(builder, "truncate_corrupt_log", Builder::truncate_corrupt_log)?;
    builder = settings.get::<Vec<String>>("removed")?.into_iter().fold(builder, Builder::removed);
    builder = settings.get::<Vec<String>>("taken_over")?.into_iter().fold(builder, Builder::take_over_sink);
    let renamed = settings.get::<Vec<(String, String)>>("renamed")?;
    Ok(renamed.into_iter().fold(builder, |builder, (old, new)| builder.renamed(old, new)))
}

fn in_cluster(settings: &Arguments<'_>, own: &Arguments<'_>) -> Result<Builder<InCluster>> {
    let builder = builder(settings)?.cluster(cluster(own)?);
    let builder = own.set(builder, "upload_bytes_per_second", Builder::upload_bytes_per_second)?;
    let builder =
        own.set(builder, "peers", |builder, (address, token): (String, String)| builder.peers(&address, &token))?;
    let builder = own.set_flag(builder, "draining", Builder::draining)?;
    let builder = settings.set::<_, String>(builder, "repeat_output_since", Builder::repeat_output_since)?;
    Ok(match settings.part("rescale_from")? {
        Some(old) => builder.rescale_from(old.text("application")?, cluster(&old)?),
        None => builder,
    })
}

fn cluster(settings: &Arguments<'_>) -> Result<Cluster> {
    let mut cluster = Cluster::over(&crate::connection::of(settings)?).checkpoints(settings.text("checkpoints")?);
    if settings.part("checkpoint_settings")?.is_some() {
        let files = ObjectFiles::at(settings.text("checkpoints")?);
        cluster = cluster.checkpoints_in(settings.set_each(files, "checkpoint_settings", ObjectFiles::setting)?);
    }
    cluster = settings.set(cluster, "tasks", Cluster::tasks)?;
    cluster = settings.set(cluster, "only", |cluster, (first, end): (u32, u32)| cluster.only(first..end))?;
    cluster = settings.set(cluster, "followers", Cluster::followers)?;
    cluster = settings.set(cluster, "standbys", Cluster::standbys)?;
    cluster = settings.set::<_, String>(cluster, "member_address", Cluster::member_address)?;
    cluster = settings.set::<_, String>(cluster, "program_version", Cluster::program_version)?;
    cluster = settings.set_duration(cluster, "session_timeout", Cluster::session_timeout)?;
    cluster = settings.set_duration(cluster, "handover_timeout", Cluster::handover_timeout)?;
    cluster = settings.set_duration(cluster, "heartbeat_timeout", Cluster::heartbeat_timeout)?;
    cluster = settings.set_duration(cluster, "directory_retention", Cluster::directory_retention)?;
    cluster = settings.set_duration(cluster, "broker_timeout", Cluster::broker_timeout)?;
    settings.set_settings(cluster, Cluster::setting)
}

#[pyfunction]
pub(crate) fn save_cluster(settings: Bound<'_, PyDict>, application: &str, name: &str) -> PyResult<()> {
    let (py, cluster) = (settings.py(), cluster(&Arguments(settings)));
    detached(py, || cluster?.savepoint(application, name))
}
