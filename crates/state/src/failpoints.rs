//! Failpoints where tests stop or kill the process (feature `failpoints`).

/// Changes are set apart, to be saved.
pub const STATE_FROZEN: &str = "state-frozen";
/// Frozen changes are in the database.
pub const STATE_WRITTEN: &str = "state-written";
/// The files of a checkpoint are hard-linked. None is in the snapshot store yet.
pub const CHECKPOINT_LINKED: &str = "checkpoint-linked";
/// A manifest is written to a temporary file and synced, but not renamed yet.
pub const MANIFEST_WRITTEN: &str = "manifest-written";
/// A manifest is renamed, but its directory is not synced yet.
pub const MANIFEST_RENAMED: &str = "manifest-renamed";
/// The manifest of an old snapshot is deleted, but its files are not yet.
pub const CHECKPOINT_DELETED: &str = "checkpoint-deleted";

/// All failpoints of this crate.
pub const ALL: [&str; 6] =
    [STATE_FROZEN, STATE_WRITTEN, CHECKPOINT_LINKED, MANIFEST_WRITTEN, MANIFEST_RENAMED, CHECKPOINT_DELETED];
