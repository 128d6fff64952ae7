//! Reads the checkpoints of a directory and finds the one that a start would use.

use std::sync::Arc;

use millpond_state::{ErrorKind as StateKind, OperatorRecord, Snapshot, SnapshotStore, StateBackend};

use super::place::Place;
use super::report::InspectedCheckpoint;
use crate::protocol::manifest::Manifest;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

/// The result.
pub(super) struct Checkpoints {
    /// Oldest first.
    pub(super) all: Vec<InspectedCheckpoint>,
    /// The engine's section of the newest usable checkpoint, or of the newest readable one if none is usable.
    pub(super) newest: Manifest,
    /// The operators of the same checkpoint.
    pub(super) operators: Vec<OperatorRecord>,
    /// The backend that wrote its state.
    pub(super) state_backend: Option<StateBackend>,
    pub(super) problems: Vec<String>,
}

/// Reads the manifests. Checks that the files exist, but does not read them.
pub(super) fn read(place: &Place) -> Result<Checkpoints> {
    loop {
        if let Some(found) = look(place)? {
            return Ok(found);
        }
    }
}

/// Reads the manifests once. Returns `None` if newer checkpoints have replaced all of them meanwhile.
fn look(place: &Place) -> Result<Option<Checkpoints>> {
    let store: Arc<dyn SnapshotStore> = place.snapshots.clone();
    let (mut all, mut problems, mut replaced) = (Vec::new(), Vec::new(), false);
    let (mut usable, mut readable) = (None, None);
    for batch in store.batches()?.into_iter().rev() {
        let snapshot = match Snapshot::open(store.clone(), batch) {
            Ok(snapshot) => snapshot,
            // The running process has replaced it with a newer one.
            Err(_) if !store.batches()?.contains(&batch) => {
                replaced = true;
                continue;
            }
            Err(error) if error.kind() == StateKind::Corrupt => {
                let problem = error.to_string();
                problems.push(format!("checkpoint {} cannot be used: {problem}", BatchTime::from_ms(batch)));
                let manifest = decode(&*store, batch).ok();
                let (files, bytes) = manifest.as_ref().map_or((0, 0), |(state, _)| (state.files.len(), state.bytes()));
                all.push(InspectedCheckpoint {
                    batch: BatchTime::from_ms(batch),
                    files,
                    bytes,
                    problem: Some(problem),
                });
                readable = readable.or(manifest);
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let manifest = snapshot.manifest();
        all.push(InspectedCheckpoint {
            batch: BatchTime::from_ms(batch),
            files: manifest.files.len(),
            bytes: manifest.bytes(),
            problem: None,
        });
        if usable.is_none() {
            usable = Some((manifest.clone(), Manifest::decode(snapshot.meta())?));
        }
    }
    if all.is_empty() && replaced {
        return Ok(None);
    }
    all.reverse();
    if usable.is_none() && !all.is_empty() {
        problems.push("no checkpoint can be used: the next start fails. Restore the directory from a backup".into());
    }
    let (state, newest) = usable.or(readable).ok_or_else(|| nothing(place, &problems))?;
    let state_backend = state.backend();
    Ok(Some(Checkpoints { all, newest, operators: state.operators, state_backend, problems }))
}

/// Reads a manifest without checking its files.
fn decode(store: &dyn SnapshotStore, batch: u64) -> Result<(millpond_state::Manifest, Manifest)> {
    let state = millpond_state::Manifest::decode(&store.manifest(batch)?)?;
    let engine = Manifest::decode(&state.meta)?;
    Ok((state, engine))
}

fn nothing(place: &Place, problems: &[String]) -> Error {
    match problems.first() {
        Some(problem) => {
            Error::new(ErrorKind::Restore, format!("{}: no checkpoint can be read; {problem}", place.name()))
        }
        None => Error::configuration(format!(
            "{} holds no checkpoint: its process died while it was made. The next start takes it for new",
            place.name()
        )),
    }
}
