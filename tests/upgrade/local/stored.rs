//! Reads the output and the newest checkpoint of a fixture.

use std::fs;
use std::path::{Path, PathBuf};

use millpond::inspect::Inspection;
use millpond_state::Manifest;
use millpond_upgrade::Ending;

/// Returns the entries of a directory that are not hidden, sorted.
pub(crate) fn entries(directory: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry"));
    let visible = all.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    let mut paths: Vec<_> = visible.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// Returns the lines that a file sink has committed, each with the second of its batch.
pub(crate) fn committed(output: &Path) -> Vec<(u64, String)> {
    let mut lines = Vec::new();
    for batch in entries(output) {
        let name = batch.file_name().expect("a name").to_string_lossy();
        let Some(time_ms) = name.strip_prefix("batch-") else { continue };
        let second = time_ms.parse::<u64>().expect("a batch time") / 1000;
        for part in entries(&batch) {
            lines.extend(fs::read_to_string(part).expect("text").lines().map(|line| (second, line.to_owned())));
        }
    }
    lines
}

/// Returns the path of the newest manifest in the directory of an application, or in a savepoint.
pub(crate) fn manifest_path(directory: &Path) -> PathBuf {
    entries(&directory.join("checkpoints/manifests")).pop().expect("a checkpoint")
}

pub(crate) fn manifest(directory: &Path) -> Manifest {
    Manifest::decode(&fs::read(manifest_path(directory)).expect("a file")).expect("a manifest")
}

/// Checks that a killed process left work of every stage, and that a stopped one left none.
pub(crate) fn assert_ended(found: &Inspection, ending: Ending) {
    let (snapshot, committed, planned) = (found.snapshot, found.committed.batch, found.planned);
    let left = [snapshot < committed, committed < planned, found.log.unplanned_blocks > 0];
    assert_eq!(left, [ending == Ending::Killed; 3], "{snapshot} {committed} {planned} {:?}", found.log);
}
