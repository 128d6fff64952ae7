//! The failpoints of this crate. Inert without the feature `failpoints`, and until a test arms them.

/// It is noted which batches the next object contains. The store has nothing of it.
pub(crate) const SHIPMENT_NOTED: &str = "shipment-noted";
/// The object is there. Its batches are still on the local disk.
pub(crate) const OBJECT_WRITTEN: &str = "object-written";
/// Data files are written. No commit of their table names them.
#[cfg(feature = "tables")]
pub(crate) const TABLE_FILES_WRITTEN: &str = "table-files-written";
/// Small files are joined. That is not committed.
#[cfg(feature = "delta")]
pub(crate) const TABLE_COMPACTED: &str = "table-compacted";
/// A checkpoint of a Delta table is written. `_last_checkpoint` names an older one.
#[cfg(feature = "delta")]
pub(crate) const TABLE_CHECKPOINT_WRITTEN: &str = "table-checkpoint-written";
