//! The failpoints of this crate. Inert without the feature `failpoints`, and until a test arms them.

/// A transaction has begun. The server has nothing of the batch yet.
pub(crate) const TRANSACTION_BEGUN: &str = "transaction-begun";
/// The server has all rows of the batch. The cursor is not in the transaction yet.
pub(crate) const OUTPUT_WRITTEN: &str = "output-written";
/// Everything is in the transaction. The commit has not been requested.
pub(crate) const BEFORE_COMMIT: &str = "before-commit";
/// The server has committed. The engine does not know yet.
pub(crate) const AFTER_COMMIT: &str = "after-commit";
/// Earlier processes are fenced. The engine has not seen the cursor yet.
pub(crate) const SINK_FENCED: &str = "sink-fenced";
