//! Tells Python by which rules the batch on this thread is computed, and by which its directory parses JSON.

use std::sync::Arc;

use millpond::{Graph, Result};
use millpond_connector::doubt::Doubts;
use millpond_connector::rules::Rules;
use pyo3::prelude::*;

use crate::function::failed;
use crate::gil::attach;

/// The name of each source of JSON, with the function that chooses its parser.
pub(crate) type Parsers = Arc<Vec<(String, Py<PyAny>)>>;

/// The rules are recorded even without such a source, because a later program may add one.
pub(crate) fn settle_parsers(graph: &Graph<'_>, parsers: Parsers) {
    graph.on_input_rules(Box::new(move |rules, is_certain| -> Result<()> {
        parsers.iter().try_for_each(|(source, settle)| {
            let call =
                || attach(|py| settle.call1(py, (rules, is_certain)).map(drop).map_err(|error| failed(py, error, &[])));
            Doubts::here().at(source.as_str()).run(call)
        })
    }));
}

/// Returns the number of the rules of the batch.
#[pyfunction]
pub(crate) fn rules_of_batch() -> u8 {
    Rules::of_batch() as u8 + 1
}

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
