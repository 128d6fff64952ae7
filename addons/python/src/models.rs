//! Deploys the files of models that Python loads, and gives functions the model of their batch.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, PoisonError};

use millpond::{Error, Result};
use millpond_ml::{Deployable, Deployment, Model, ModelStream, Versioned};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};

use crate::arguments::{Arguments, unknown};
use crate::function::{Function, detached, failed, or_fail, raised};
use crate::gil::{DroppedDetached, attach};
use crate::graph::Records;
use crate::{columns, connection};
use millpond::extend::StreamPieces;

pub(crate) struct File(Vec<u8>);

impl Deployable for File {
    fn parse(file: &[u8]) -> Result<Self> {
        Ok(File(file.to_vec()))
    }
}

#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Deploy(DroppedDetached<millpond_ml::Deploy<File>>);

#[pymethods]
impl Deploy {
    #[new]
    fn new(
        py: Python<'_>,
        name: &str,
        file: &[u8],
        unwanted: Vec<String>,
        through: Option<Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        let make = || {
            let deploy =
                unwanted.into_iter().fold(millpond_ml::Deploy::new(name, file)?, millpond_ml::Deploy::instead_of);
            let topic = through.map(|topic| connection::topic(&Arguments(topic))).transpose()?;
            Ok(topic.into_iter().fold(deploy, millpond_ml::Deploy::through))
        };
        make().map(|deploy| Deploy(DroppedDetached::new(deploy))).map_err(|error: Error| raised(py, &error))
    }

    fn replace(&self, py: Python<'_>, file: &[u8]) -> PyResult<String> {
        detached(py, || self.0.replace(file))
    }

    /// Returns the version of a file, and the records that a test feeds for it.
    fn test_records(&self, py: Python<'_>, file: &[u8]) -> PyResult<(String, Vec<Vec<u8>>)> {
        let records = detached(py, || self.0.test_records(file))?;
        Ok((self.0.version_of(file), records.into_iter().filter_map(|record| record.value).collect()))
    }
}

/// The models of a graph, by name.
#[derive(Default)]
pub(crate) struct Models<'g>(HashMap<String, Model<'g, Versioned<File>, Deployment>>);

impl<'g> Models<'g> {
    /// Applies a node whose function `bind` makes the real one from a version and its file.
    pub(crate) fn apply(&mut self, records: Records<'g>, node: &Arguments<'_>) -> Result<Records<'g>> {
        let model = match self.0.entry(node.text("model")?) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(node.get::<Py<Deploy>>("deploy")?.get().0.model(&records.graph())?),
        };
        // A graph computes one batch at a time, and all of it with one model.
        let (bind, bound) = (node.function("bind")?, Arc::<Mutex<Option<(String, Function)>>>::default());
        let read = bound.clone();
        let current =
            move || read.lock().unwrap_or_else(PoisonError::into_inner).clone().ok_or_else(|| unknown("bind"));
        let records = records.with_model_in_chunks(model, move |model, chunk| {
            let mut bound = bound.lock().unwrap_or_else(PoisonError::into_inner);
            if bound.as_ref().is_none_or(|(version, _)| version != model.version()) {
                let function = attach(|py| {
                    bind.bind(py)
                        .call1((model.version(), PyBytes::new(py, &model.0)))
                        .map(Bound::unbind)
                        .map_err(|error| failed(py, error, &[]))
                })?;
                *bound = Some((model.version().to_owned(), Function::new(function)));
            }
            Ok(chunk)
        });
        if node.optional::<String>("shape")?.is_some() {
            return columns::map_batches(records, node, move |call| {
                let (version, function) = current()?;
                call(&function).map_err(|error| Versioned::<File>::explain(&version, error))
            });
        }
        Ok(records.try_map_pieces(move |chunk| {
            let (version, function) = or_fail(current());
            let explain = move |error| Versioned::<File>::explain(&version, error);
            function.in_pieces(chunk, None).map(move |piece| piece.map_err(&explain))
        }))
    }
}
