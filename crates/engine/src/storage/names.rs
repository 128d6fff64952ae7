//! The names of uploaded objects, which the task log refers to.

use millpond_connector::time::BatchTime;

/// Returns the beginning of the names of all objects of a run.
pub(crate) fn prefix(run: &[u8; 16]) -> String {
    run.iter().map(|byte| format!("{byte:02x}")).chain([".".to_owned()]).collect()
}

/// Returns the name of a checkpoint's manifest.
pub(crate) fn of_checkpoint(run: &[u8; 16], batch_ms: u64) -> String {
    format!("{}{batch_ms:020}.checkpoint", prefix(run))
}

/// Returns the batch of the checkpoint with this name.
pub(crate) fn batch_of(name: &str) -> Option<BatchTime> {
    name.strip_suffix(".checkpoint")?.rsplit('.').next()?.parse().ok().map(BatchTime::from_ms)
}
