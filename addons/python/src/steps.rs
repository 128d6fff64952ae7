//! Tells the engine which function of the program runs, because one step of it calls several.

use std::sync::Arc;

use millpond::extend::{GraphFunctions, enter_function};
use millpond::{Graph, Result};
use pyo3::prelude::*;

use crate::arguments::Arguments;

/// Names the functions of a node, which the next step runs.
pub(crate) fn declare(graph: &Graph<'_>, node: &Arguments<'_>) -> Result<()> {
    node.get("shown").map(|functions| graph.next_functions(functions))
}

/// Called with a number of records before a function gets them.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Entry {
    name: Arc<str>,
    /// Otherwise the function is the package's own, and works for the part with this name.
    counts_records: bool,
}

#[pymethods]
impl Entry {
    #[new]
    fn new(name: &str, counts_records: bool) -> Self {
        Entry { name: name.into(), counts_records }
    }

    fn __call__(&self, records: usize) {
        enter_function(&self.name, if self.counts_records { records } else { 0 });
    }
}
