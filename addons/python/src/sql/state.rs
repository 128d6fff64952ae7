//! Queries over the checkpoints of applications.

use std::fs::File;
use std::io::BufWriter;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use millpond::{Datum, Error, Result};
use millpond_sql::datafusion::common::ScalarValue;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList};

use super::input::Input;
use super::output::Output;
use crate::arguments::Arguments;
use crate::columns::program;
use crate::convert;
use crate::function::{Function, detached, raised};
use crate::gil::DroppedDetached;
use crate::running::Running;

#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct StateTables {
    tables: DroppedDetached<millpond_sql::StateTables>,
    is_cancelled: Arc<AtomicBool>,
}

#[pymethods]
impl StateTables {
    #[new]
    fn new(arguments: Bound<'_, PyDict>) -> PyResult<Self> {
        let py = arguments.py();
        let tables = open(&Arguments(arguments)).map_err(|error| raised(py, &error))?;
        Ok(StateTables { tables: DroppedDetached::new(tables), is_cancelled: Arc::default() })
    }

    /// Returns the same tables, whose queries `cancel` ends.
    fn cancellable(&self) -> Self {
        let is_cancelled = Arc::<AtomicBool>::default();
        StateTables { tables: DroppedDetached::new(self.tables.clone().cancel_on(is_cancelled.clone())), is_cancelled }
    }

    fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    fn query<'py>(
        &self,
        py: Python<'py>,
        query: &str,
        parameters: Vec<Bound<'py, PyDict>>,
        bind: Py<PyAny>,
    ) -> PyResult<Bound<'py, PyList>> {
        let parameters: Result<Vec<_>> = parameters.into_iter().map(Arguments).map(parameter).collect();
        let records = detached(py, || {
            let rows = self.tables.query_with(query, parameters?.into())?;
            let (output, mut records) = (Output::new(&Function::new(bind), &rows.schema(), None)?, Vec::new());
            for chunk in rows {
                records.extend(output.records(&chunk?)?);
            }
            Ok(records)
        })?;
        convert::list(py, records)
    }

    fn export(&self, py: Python<'_>, query: &str, path: PathBuf, format: &str, exact: bool) -> PyResult<()> {
        let mut file = BufWriter::new(File::create(path)?);
        detached(py, || {
            let rows = self.tables.query(query)?;
            if exact { rows.exact() } else { rows }.write(format.parse()?, &mut file)
        })
    }

    fn mount(&self, py: Python<'_>, running: &Running) -> PyResult<()> {
        detached(py, || {
            if running.is_cluster {
                return Err(Error::configuration(
                    "the console of a cluster has no SQL. Use StateTables(running).query in a route of your own",
                ));
            }
            millpond_sql::mount_tables(&running.handle.console(), self.tables.clone())
        })
    }
}

fn open(arguments: &Arguments<'_>) -> Result<millpond_sql::StateTables> {
    let mut tables = match arguments.optional::<Bound<'_, Running>>("running")? {
        Some(running) => millpond_sql::StateTables::of_cluster(&running.get().handle)?,
        None => millpond_sql::StateTables::new(arguments.get::<PathBuf>("directory")?)?,
    };
    for (name, directory) in arguments.get::<Vec<(String, PathBuf)>>("attach")? {
        tables = tables.attach(&name, directory)?;
    }
    tables = arguments.set_duration(tables, "timeout", millpond_sql::StateTables::timeout)?;
    arguments.set(tables, "memory_limit_bytes", millpond_sql::StateTables::memory_limit_bytes)
}

fn parameter(table: Arguments<'_>) -> Result<ScalarValue> {
    let row = Input::new(&table)?.batch(&[Datum::from_bytes(&table.get::<Vec<u8>>("value")?)])?;
    ScalarValue::try_from_array(row.column(0), 0).map_err(program)
}
