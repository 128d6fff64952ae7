//! Does a program fit stored state? The description of a checkpoint tells most of that, so a process can find out before it takes
//! anything over.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millpond_connector::Inherited;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};
use millpond_connector::incidents::Incidents;
use millpond_connector::remedy::ON_THE_BUILDER;
use millpond_connector::sink::{Cursor, Shared, SinkStart};
use millpond_connector::time::BatchTime;
use millpond_state::{OperatorRecord, StateBackend, StateStore, StoreOptions};
use millpond_wal::durable::delete;

use super::checkpoints::{Checkpoints, Stored, make_empty};
use super::directory::{TRIAL, check_backend, partitions_of, sink_path};
use super::journal::apply_program;
use super::plans::LogState;
use crate::graph::fingerprint::{Fingerprint, of_view};
use crate::graph::parts::SinkEntry;
use crate::operators::calls::ANSWERS;
use crate::operators::output::trail::TRAIL;
use crate::operators::program::Program;
use crate::operators::shuffle::inbox::{INHERITED, Inbox};
use crate::operators::sources::repeated::IDS;
use crate::operators::state::{AnyOperator, is_dispensable};
use crate::operators::tables::GROUPS;
use crate::protocol::manifest::Manifest;
use crate::protocol::settings::Settings;

/// Renames stored operators, and opens those of the program.
pub(crate) fn open_operators(
    store: &StateStore,
    operators: &[Arc<dyn AnyOperator>],
    renamed: &[(String, String)],
) -> Result<()> {
    for stored in store.unopened_operators() {
        let renamed = renamed.iter().find_map(|(old, new)| {
            let rest = stored.name.strip_prefix(old.as_str())?;
            (rest.is_empty() || rest.starts_with('/')).then(|| format!("{new}{rest}"))
        });
        if let Some(new) = renamed {
            store.rename_operator(&stored.name, &new)?;
        }
    }
    for operator in operators {
        Incidents::enter(&operator.name().split('/').next().unwrap_or_default().into());
        // This may migrate stored values.
        let opened = guard::call(Place::OpenState, || open_operator(store, &**operator));
        opened.map_err(|error| error.context(format!("operator `{}`", operator.name())))??;
    }
    Ok(())
}

fn open_operator(store: &StateStore, operator: &dyn AnyOperator) -> Result<()> {
    operator.open(store).map_err(|error| match operator.stored_types().and_then(|types| types.remedy.get()) {
        Some(remedy) if error.kind() == ErrorKind::Configuration => {
            Error::configuration(format!("{}. {remedy}", error.to_string().trim_end_matches('.')))
        }
        _ => error,
    })
}

/// Returns whether the program has removed an operator, or the one for which Millpond has added it.
pub(crate) fn is_removed(name: &str, settings: &Settings) -> bool {
    let view = of_view(name).map(|(view, _)| view);
    settings.removed.iter().any(|removed| {
        view == Some(removed)
            || matches!(name.strip_prefix(removed), Some("" | GROUPS | ".index" | ".counts" | IDS | ANSWERS))
    })
}

/// Refuses to drop the state of an operator that the program lacks, unless that is meant, or its addition is `undone`.
pub(crate) fn check_removable(
    operator: &OperatorRecord,
    settings: &Settings,
    undone: &[String],
    place: &str,
) -> Result<()> {
    let (name, keys) = (operator.name.split('/').next().unwrap_or_default(), operator.keys);
    if is_removed(name, settings)
        || undone.iter().any(|added| added == name)
        || keys == 0 && operator.name.ends_with(INHERITED)
        || is_dispensable(&operator.name)
    {
        return Ok(());
    }
    if operator.name.ends_with(TRAIL) {
        return check_delivered(operator);
    }
    Err(not_removed("operator", name, &format!("keeps {keys} keys in {place}, but is not in the program any more")))
}

/// Refuses to leave a trail behind that has output. One row is its head.
pub(crate) fn check_delivered(trail: &OperatorRecord) -> Result<()> {
    let Some(name) = trail.name.strip_suffix(TRAIL).filter(|_| trail.keys > 1) else { return Ok(()) };
    Err(Error::configuration(format!(
        "trailing sink `{name}` may lack output that waits for it. Start the program that ran before, and stop it gracefully while the \
         sink is reachable; or drop that output: .removed({name:?}) {ON_THE_BUILDER}"
    )))
}

pub(crate) fn not_removed(kind: &str, name: &str, what: &str) -> Error {
    let name = of_view(name).map_or(name, |(view, _)| view);
    Error::configuration(format!(
        "{kind} `{name}` {what}. If it has another name now, call .renamed({name:?}, new_name). Otherwise put it back, or say that it was \
         removed on purpose: .removed({name:?}) {ON_THE_BUILDER}"
    ))
}

/// Refuses what a start from this checkpoint would, as far as that shows without its rows. Returns its program with the new names.
pub(crate) fn check_program(
    stored: &millpond_state::Manifest,
    parts: &Program,
    settings: &Settings,
    directory: &Path,
) -> Result<Fingerprint> {
    const PLACE: &str = "the uploaded checkpoint";
    let mut manifest = Manifest::decode(&stored.meta)?;
    // Only a start learns what is committed.
    let undone = manifest.undo_additions(BatchTime::default());
    check_backend(stored, settings, &format!("{PLACE} has"))?;
    partitions_of(stored.partitions as usize, settings, &format!("{PLACE} has"))?;
    parts.graph.incidents.run(|| apply_program(&mut manifest, &mut LogState::default(), parts, settings))?;
    check_types(stored, parts, settings, directory)?
        .iter()
        .try_for_each(|left| check_removable(left, settings, &undone, PLACE))?;
    check_sources(&manifest, parts)?;
    Ok(manifest.fingerprint)
}

/// Asks the sources whether they could start after this checkpoint. The start itself creates the topics of shuffles.
pub(crate) fn check_sources(manifest: &Manifest, parts: &Program) -> Result<()> {
    for source in parts.graph.sources.iter().filter(|source| !is_shuffle(source.name(), parts)) {
        let (name, positions) = (source.name(), manifest.positions_of(source.name()).map_or(&[][..], Vec::as_slice));
        // The start counts the incidents.
        let (checked, _) = parts.graph.incidents.at(name.clone()).watch(|| source.check_start(positions));
        checked.map_err(|error| error.context(format!("source `{name}`")))?;
    }
    Ok(())
}

/// Tells sinks and add-ons what a checkpoint says about the rows in the sinks.
pub(crate) fn inherit(manifest: &Manifest, shared: &Shared) {
    if manifest.has_older_rows == Some(true) {
        shared.get::<Inherited>().set_older_rows();
    }
}

/// Returns how a sink continues a checkpoint in `directory`, for no particular run.
pub(crate) fn sink_start(
    name: &str,
    application: &str,
    manifest: &Manifest,
    directory: &Path,
    shared: &Arc<Shared>,
) -> SinkStart {
    inherit(manifest, shared);
    SinkStart {
        name: name.into(),
        application: application.into(),
        deployment: manifest.deployment,
        run: [0; 16],
        epoch: 0,
        remembered: manifest.sink(name).map(|kept| kept.remembered.clone()).unwrap_or_default(),
        directory: sink_path(directory, name),
        shared: shared.clone(),
        buffer_bytes: 1 << 20,
    }
}

/// Reads the cursor of a sink before the start, which counts the incidents.
pub(crate) fn read_cursor(entry: &mut SinkEntry, start: &SinkStart, incidents: &Incidents) -> Result<Option<Cursor>> {
    let read = || entry.sink.call(Place::SinkReadCursor, |sink| sink.read_cursor(start))?;
    let (cursor, _) = incidents.at(&*start.name).watch(read);
    cursor.map_err(|error| error.context(format!("sink `{}`", start.name)))
}

pub(crate) fn is_shuffle(name: &str, parts: &Program) -> bool {
    parts.shuffles.inboxes.iter().any(|inbox| inbox.shuffle == name)
}

/// Opens the operators on a state that has the stored types and no rows. Returns the stored ones that are left.
pub(crate) fn check_types(
    stored: &millpond_state::Manifest,
    parts: &Program,
    settings: &Settings,
    directory: &Path,
) -> Result<Vec<OperatorRecord>> {
    let scratch = scratch_in(directory);
    make_empty(&scratch)?;
    let store =
        StateStore::open(&scratch, None, StoreOptions { backend: StateBackend::Memory, ..StoreOptions::default() })?;
    stored.operators.iter().try_for_each(|record| store.declare(record))?;
    let opened = parts.graph.incidents.run(|| open_operators(&store, &parts.state.operators, &settings.renamed));
    let left = opened.map(|()| store.unopened_operators());
    parts.state.operators.iter().for_each(|operator| operator.close());
    drop(store);
    delete(&scratch)?;
    // Other errors are about the missing rows.
    left.or_else(|error| if error.kind() == ErrorKind::Configuration { Err(error) } else { Ok(Vec::new()) })
}

/// Returns whether a checkpoint has records of the program in the inbox of a shuffle, which it calls `shuffle`. Only its rows can tell
/// these from watermarks, so it is fetched if it has any.
pub(crate) fn holds_records(
    (files, checkpoint): (&Checkpoints, &Stored),
    (shuffle, inbox): (&str, &Inbox),
    directory: &Path,
) -> Result<bool> {
    let (name, scratch) = (format!("{shuffle}{INHERITED}"), scratch_in(directory));
    // A single row may be the ledger, or records that a rescale has left there.
    if !checkpoint.manifest.operators.iter().any(|stored| stored.name == name && stored.keys > 0) {
        return Ok(false);
    }
    let held = files.reader(checkpoint, &scratch).and_then(|reader| Inbox::stored(&reader, &name));
    delete(&scratch)?;
    held?.iter().try_fold(false, |holds, record| Ok(holds || inbox.is_of_program(record)?))
}

/// Returns a path that no other trial has.
fn scratch_in(directory: &Path) -> PathBuf {
    static TRIALS: AtomicU64 = AtomicU64::new(0);
    directory.join(TRIAL).join(format!("{}-{}", std::process::id(), TRIALS.fetch_add(1, Ordering::Relaxed)))
}
