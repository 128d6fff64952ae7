//! The failpoints of this crate. Inert without the feature `failpoints`, and until a test arms them.

/// A transaction has begun. The broker has nothing of the batch yet.
pub(crate) const TRANSACTION_BEGUN: &str = "transaction-begun";
/// The broker has acknowledged all output of the batch. The source offsets are not in the transaction yet.
pub(crate) const OUTPUT_WRITTEN: &str = "output-written";
/// Output and offsets are in the transaction, the cursor is not.
pub(crate) const OFFSETS_SENT: &str = "offsets-sent";
/// Everything is in the transaction. The commit has not been requested.
pub(crate) const BEFORE_COMMIT: &str = "before-commit";
/// The broker has committed. The engine does not know yet.
pub(crate) const AFTER_COMMIT: &str = "after-commit";
/// Earlier incarnations are fenced. The cursor has not been read again.
pub(crate) const SINK_FENCED: &str = "sink-fenced";
