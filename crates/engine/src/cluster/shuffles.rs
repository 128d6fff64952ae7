//! Opens a task whose program may have renamed or removed a shuffle. What waits in a shuffle is state.

use std::path::Path;

use millpond_state::Snapshot;

use crate::context::OpenContext;
use crate::operators::event_time::progress::PROGRESS;
use crate::operators::event_time::shuffle::route as route_of_event;
use crate::operators::program::Program;
use crate::operators::shuffle::earlier::Earlier;
use crate::operators::shuffle::inbox::{Inbox, Route};
use crate::operators::shuffle::label::{Kind, unlabelled};
use crate::protocol::manifest::Manifest;
use crate::protocol::routes::Routes;
use crate::runtime::driver::start::Opened;
use crate::storage::checkpoints::Checkpoints;
use crate::storage::directory::TRANSFER;
use crate::storage::fit;
use crate::storage::names::batch_of;
use crate::storage::record::{TaskHistory, TaskRecord};
use millpond_connector::cluster::{ClusterStorage, Shuffled, TaskStorage};
use millpond_connector::controls;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::{DRAINING, ON_THE_BUILDER, Term};
use millpond_connector::source::PartitionPosition;

/// Calls `open` with the shuffles of the stored views, and the first names of renamed ones. Only the task's checkpoint has them, so that
/// can take three calls. `earlier` is what a rescale knows beforehand.
///
/// # Errors
/// Fails if records wait in a shuffle that the program no longer has. The task is not claimed yet.
pub(super) fn open_task(
    cluster: &ClusterStorage,
    application: &str,
    mut earlier: Earlier,
    open: impl Fn(&Earlier) -> Result<OpenContext>,
) -> Result<OpenContext> {
    let mut context = open(&earlier)?;
    if cluster.count == 1 || controls::broken("break-shuffle-left-behind") {
        return Ok(context);
    }
    let Opened { parts, manifest, settings, .. } = &context.opened;
    let tasks = || (0..cluster.count).map(|number| cluster.of_task(application, number));
    // A task that has never run cannot tell which ways the others have, so it asks one that has.
    let must_agree = !settings.renamed.is_empty() || parts.graph.fingerprint.has_views();
    let asks = manifest.fingerprint.0.is_empty() && must_agree && !parts.shuffles.inboxes.is_empty();
    let of_task = |task: TaskStorage| uploaded(&task, TaskHistory::read_newest(&*task.log)?.newest);
    let other = if asks { tasks().find_map(|task| of_task(task).transpose()).transpose()? } else { None };
    let manifest = other.unwrap_or_else(|| manifest.clone());
    let mut routes = Routes::stored(&manifest)?;
    earlier.of_views.extend(routes.of_views(settings).of_views);
    if earlier.of_views.iter().any(|name| !parts.graph.fingerprint.0.contains_key(name)) {
        drop(context);
        context = open(&earlier)?;
    }
    let is_renamed = routes.name_shuffles(&context.opened.parts, &manifest, &context.opened.settings)?;
    earlier.first_names.clone_from(&routes.first_names);
    if is_renamed {
        drop(context);
        context = open(&earlier)?;
    }
    let Opened { parts, settings, directory, .. } = &mut context.opened;
    parts.shuffles.earlier = earlier;
    routes.translate(settings, parts);
    check_steps(cluster, application, &routes, parts, &directory.path().join(TRANSFER))?;
    if routes.with_other_steps(parts).next().is_some() {
        for task in tasks() {
            let planned = TaskHistory::read_recent(&*task.log)?.end().map(|(planned, _)| planned);
            parts.shuffles.drained_until = parts.shuffles.drained_until.max(planned.unwrap_or_default());
        }
    }
    let is_gone = |name: &&String| parts.graph.sources.iter().all(|source| **source.name() != ***name);
    for name in routes.shuffles.iter().filter(is_gone) {
        if settings.removed.contains(name) {
            tracing::warn!(shuffle = name, "a shuffle is removed on purpose, with any records that wait in it");
            continue;
        }
        let snapshot = Snapshot::newest(directory.snapshots.clone())?.snapshot;
        let mut operators = snapshot.iter().flat_map(|snapshot| &snapshot.manifest().operators);
        let has_watermarks = operators.any(|operator| operator.name == format!("{name}{PROGRESS}"));
        // Those for all tasks count. In a rolling deployment, the last writer thus finds what it has sent to tasks that no longer read.
        let mut waiting = 0;
        let mut count = |record: Shuffled| {
            let must_arrive = Kind::of(&record)?.is_some_and(Kind::must_arrive);
            let Some(record) = unlabelled(&record)?.filter(|_| must_arrive) else { return Ok(()) };
            waiting += u64::from(!has_watermarks || route_of_event(&record) != Route::Nowhere);
            Ok(())
        };
        for task in tasks() {
            task.log.read_shuffled(name, &committed_positions(&task, name)?, &mut count)?;
        }
        if waiting > 0 {
            return Err(Error::configuration(format!(
                "shuffle `{name}` is not in the program any more, but {waiting} records wait in it. If it has another name now, call \
                 .renamed(\"{name}\", new_name). To let it run empty, deploy the former program with {DRAINING}, stop all its processes \
                 gracefully, and then start this one. To drop these records, call .removed(\"{name}\")"
            )));
        }
    }
    Ok(context)
}

/// Returns how far a task has read a shuffle.
fn committed_positions(task: &TaskStorage, shuffle: &str) -> Result<Vec<PartitionPosition>> {
    let history = TaskHistory::read_recent(&*task.log)?;
    let mut planned = history.plans.into_iter().rev().flat_map(|(_, plan)| plan.sources);
    if let Some(newest) = planned.find(|planned| planned.source == shuffle) {
        return Ok(newest.plan.positions);
    }
    Ok(uploaded(task, history.newest)?.and_then(|manifest| manifest.positions_of(shuffle).cloned()).unwrap_or_default())
}

/// Returns the newest checkpoint that a record of a task names, or the one before if that is damaged.
fn uploaded(task: &TaskStorage, record: Option<TaskRecord>) -> Result<Option<Manifest>> {
    let read = |name: String| Manifest::decode(&Checkpoints::new(&task.checkpoints).find(&name)?.manifest.meta);
    let mut manifests = record.into_iter().flat_map(|record| record.checkpoints).rev().map(read);
    match manifests.next() {
        Some(Err(error)) if error.kind() == ErrorKind::Restore => manifests.next().unwrap_or(Err(error)).map(Some),
        newest => newest.transpose(),
    }
}

/// Refuses a program with which a record could get the steps of one program before a shuffle, and those of another after it.
pub(super) fn check_steps(
    cluster: &ClusterStorage,
    application: &str,
    stored: &Routes,
    parts: &Program,
    directory: &Path,
) -> Result<()> {
    let tasks = || (0..cluster.count).map(|number| cluster.of_task(application, number));
    for inbox in stored.with_other_steps(parts).filter(|_| !parts.graph.accepts_change()) {
        let Some(why) = tasks().find_map(|task| why_not_empty(&task, inbox, directory).transpose()).transpose()? else {
            continue;
        };
        // A task that has made the change has found the shuffles empty, and has recorded that with its first records.
        for task in tasks() {
            let routes = uploaded(&task, TaskHistory::read_newest(&*task.log)?.newest)?
                .as_ref()
                .map(Routes::stored)
                .transpose()?;
            if routes.is_some_and(|routes| {
                routes.step_changes > stored.step_changes && routes.with_other_steps(parts).next().is_none()
            }) {
                return Ok(());
            }
        }
        return Err(Error::configuration(format!(
            "the steps before or after shuffle `{}` have changed, but {why}. A record in it could get a step twice, or not at all. Deploy \
             the former program with {DRAINING}, stop all its processes gracefully, and then start this one. If such records may get the new \
             steps, start once with {} {ON_THE_BUILDER}",
            inbox.shuffle,
            Term(".accept_changed_program()", "app.accept_changed_program()"),
        )));
    }
    Ok(())
}

fn why_not_empty(task: &TaskStorage, inbox: &Inbox, directory: &Path) -> Result<Option<String>> {
    let history = TaskHistory::read_recent(&*task.log)?;
    let checkpoint = history.newest_checkpoint();
    if checkpoint.as_ref().is_some_and(|name| history.end().map(|(planned, _)| planned) > batch_of(name)) {
        return Ok(Some(format!("{} still runs, or was killed", task.task)));
    }
    let (files, positions) = (Checkpoints::new(&task.checkpoints), committed_positions(task, &inbox.shuffle)?);
    let mut waits = false;
    task.log
        .read_shuffled(&inbox.shuffle, &positions, &mut |record| inbox.is_of_program(&record).map(|is| waits |= is))?;
    if !waits && let Some(name) = checkpoint {
        waits = fit::holds_records((&files, &files.find(&name)?), (&inbox.shuffle, inbox), directory)?;
    }
    Ok(waits.then(|| format!("records wait in it for {}", task.task)))
}
