//! Counts the incidents of the operators that the package writes in Python.

use millpond::extend::incidents::{Incident, Incidents};
use pyo3::prelude::*;

const STEPS: [&str; 5] = ["map", "map_values", "flat_map", "flat_map_values", "flat_map_into"];

/// Returns the incidents of the source or operator for which this thread works.
///
/// The engine appends each step without a name to the last name, as in `lines.try_map_chunks.map`. A Python program has not written
/// these steps, so its places end before them.
fn here() -> Incidents {
    let here = Incidents::here();
    let is_step = |part: &str| part.starts_with("try_map") || part.contains('(') || STEPS.contains(&part);
    let steps: usize =
        here.place().split('.').skip(1).skip_while(|part| !is_step(part)).map(|part| 1 + part.len()).sum();
    here.at(&here.place()[..here.place().len() - steps])
}

#[pyfunction]
pub(crate) fn note_unmatched(count: u64) {
    here().note(Incident::UnmatchedRecords, count, "join drops records without a partner in the same batch");
}

#[pyfunction]
pub(crate) fn note_contested(count: u64) {
    here().note(Incident::ContestedKey, count, "several rows have the same new key");
}
