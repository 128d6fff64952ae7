//! Connects `millpond._doubts` with the engine's gate, also for code that runs on threads of Python.

use millpond::Result;
use millpond_connector::doubt::{Doubt, Doubts};
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::arguments::Arguments;
use crate::function::raised;

const STEPS: [&str; 5] = ["map", "map_values", "flat_map", "flat_map_values", "flat_map_into"];

/// A doubt that has no context yet: its name, its detail, the part of its place, and its count.
#[derive(FromPyObject, IntoPyObject)]
pub(crate) struct Deferred(String, String, Option<String>, u64);

/// Returns the doubts of the source, operator or sink for which this thread works.
///
/// The engine appends each step without a name to the last name, as in `lines.try_map_chunks.map`. A Python program has not written
/// these steps, so its places end before them.
pub(crate) fn here() -> Doubts {
    let here = Doubts::here();
    let is_step = |part: &str| part.starts_with("try_map") || part.contains('(') || STEPS.contains(&part);
    let steps: usize =
        here.place().split('.').skip(1).skip_while(|part| !is_step(part)).map(|part| 1 + part.len()).sum();
    here.at(&here.place()[..here.place().len() - steps])
}

pub(crate) fn raise_all(doubts: &Doubts, deferred: &[Deferred]) -> Result<()> {
    deferred.iter().try_for_each(|Deferred(name, detail, part, count)| {
        of_part(doubts, part.as_deref()).raise(Doubt::named(name)?, *count, detail)
    })
}

fn of_part(doubts: &Doubts, part: Option<&str>) -> Doubts {
    part.map_or_else(|| doubts.clone(), |part| doubts.part(part))
}

/// Returns the doubts of a node with a name, while the pipeline is described.
pub(crate) fn of_node(node: &Arguments<'_>) -> Result<Doubts> {
    // A join by time has no name of its own.
    Ok(Doubts::here().at(node.optional("joined")?.map_or_else(|| node.text("name"), Ok)?))
}

/// Runs `work`, and returns its doubts instead of raising them.
pub(crate) fn deferred<R>(work: impl FnOnce() -> R) -> (R, Vec<Deferred>) {
    let (result, raised) = Doubts::default().watch(|| Ok(work()));
    let deferred = raised.into_iter().map(|one| {
        let part = one.place.split_once(':').map(|(_, part)| part.to_owned());
        Deferred(one.doubt.name().to_owned(), one.detail, part, one.count)
    });
    (result.expect("only an edition refuses"), deferred.collect())
}

#[pyfunction]
pub(crate) fn defer_doubts<'py>(
    function: &Bound<'py, PyAny>,
    arguments: &Bound<'py, PyTuple>,
) -> PyResult<(Bound<'py, PyAny>, Vec<Deferred>)> {
    let (result, doubts) = deferred(|| function.call1(arguments));
    Ok((result?, doubts))
}

#[pyfunction]
pub(crate) fn raise_doubt(py: Python<'_>, doubt: Deferred) -> PyResult<()> {
    raise_all(&here(), &[doubt]).map_err(|error| raised(py, &error))
}

#[pyfunction]
pub(crate) fn is_prevented(py: Python<'_>, name: &str, part: Option<&str>) -> PyResult<bool> {
    Ok(of_part(&here(), part).prevents(Doubt::named(name).map_err(|error| raised(py, &error))?))
}

/// Returns the name of each doubt with its remedy.
#[pyfunction]
pub(crate) fn doubt_remedies() -> Vec<(&'static str, &'static str)> {
    Doubt::all().map(|doubt| (doubt.name(), doubt.row().python)).collect()
}
