//! The parts that a program has added while committed batches had to be replayed. That replay can fail, so they count only once a
//! later batch is committed. Until then, the former program can come back.

use millpond_connector::time::BatchTime;

use super::manifest::{Manifest, SinkState};

/// They are stored as a sink of this name that is no longer in the program.
pub(crate) const NAME: &str = "program/additions";

/// Returns the entry for a manifest whose replay ends at `replayed`.
pub(crate) fn entry(names: &[String], replayed: BatchTime) -> SinkState {
    SinkState {
        name: NAME.into(),
        digest: replayed.as_ms(),
        introduced: false,
        absent: true,
        may_differ: false,
        remembered: names.join("\n").into(),
    }
}

/// Takes the parts that do not count yet out of the fingerprint, and returns their names.
pub(crate) fn undo(manifest: &mut Manifest, committed: BatchTime) -> Vec<String> {
    let Some(entry) = manifest.sink(NAME).filter(|entry| committed.as_ms() <= entry.digest) else { return Vec::new() };
    let names = Vec::from_iter(String::from_utf8_lossy(&entry.remembered).lines().map(String::from));
    manifest.fingerprint.0.retain(|name, _| !names.contains(name));
    names
}
