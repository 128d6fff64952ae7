//! Tells Python by which rules the batch on this thread is computed.

use millpond_connector::rules::Rules;
use pyo3::prelude::*;

/// Returns whether a release with the first rules has planned the batch.
#[pyfunction]
pub(crate) fn has_first_rules() -> bool {
    Rules::of_batch() == Rules::First
}

/// Accepts that the output of such a batch differs from what that release has committed.
#[pyfunction]
pub(crate) fn note_excluded_field() {
    Rules::First.cannot_keep("a field that its class excludes is no longer published");
}

/// Like `note_excluded_field`. That release has published the `repr` of a failed record with such a type.
#[pyfunction]
pub(crate) fn note_new_type() {
    Rules::First.cannot_keep("a type that was refused can now be encoded");
}
