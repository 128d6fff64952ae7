//! `millpond._millpond`: the native part of the Python package.
//!
//! The package in `python/millpond` records a pipeline as a list of nodes, and this crate turns that list into a graph of the engine.
//! The engine holds no Python objects but functions: records, keys and states cross as [`Datum`](millpond::Datum).
//!
//! - values: `convert` (Python objects), `classes`, `moments`, `details`, `keys`, `columns` (Arrow), `documents` and `plan` (input),
//!   `published` (output)
//! - calling Python: `gil`, `function`, `calls`, `futures`, `reducer`, `incidents`
//! - the graph: `arguments`, `graph`, `keyed`, `collections`, `events`, `migrations`, `outside`, `tables`, `sql`
//! - sources: `sources`, `files`, `channel`, `kafka_input`, `receivers`, `changes`, `own_sources`
//! - sinks: `sinks`, `kafka_output`, `lake`, `own_sink`; for both, `connection` and `schemas`
//! - running it: `context`, `running`, `command`, `state`, `logging`, `testing`
//!
//! One rule excludes deadlocks: every call from Python that waits for the engine detaches from the interpreter first.

mod arguments;
mod calls;
mod changes;
mod channel;
mod classes;
mod collections;
mod columns;
mod coming;
mod command;
mod connection;
mod context;
mod convert;
mod details;
mod documents;
mod entities;
mod events;
mod files;
mod function;
mod futures;
mod gil;
mod graph;
mod incidents;
mod kafka_input;
mod kafka_output;
mod keyed;
mod keys;
mod lake;
mod logging;
mod migrations;
mod models;
mod moments;
mod outside;
mod own_sink;
mod own_sources;
mod plan;
mod published;
mod receivers;
mod reducer;
mod requests;
mod running;
mod schemas;
mod sinks;
mod sources;
#[cfg(feature = "sql")]
mod sql;
mod state;
mod steps;
mod tables;
mod testing;

#[cfg(feature = "same-features")]
use millpond_same_features as _;
use pyo3::prelude::*;

#[pymodule]
fn _millpond(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("__version__", env!("CARGO_PKG_VERSION"))?;
    module.add_class::<running::Running>()?;
    module.add_class::<channel::Channel>()?;
    module.add_class::<models::Deploy>()?;
    module.add_class::<channel::Push>()?;
    module.add_class::<classes::Constructor>()?;
    module.add_class::<classes::Finder>()?;
    module.add_class::<plan::Plan>()?;
    module.add_class::<collections::Lent>()?;
    module.add_class::<connection::Connection>()?;
    module.add_class::<futures::Commit>()?;
    module.add_class::<futures::Feed>()?;
    module.add_class::<requests::Requests>()?;
    module.add_class::<futures::Subscription>()?;
    module.add_class::<outside::Attempt>()?;
    module.add_class::<sources::Queue>()?;
    #[cfg(feature = "sql")]
    module.add_class::<sql::StateTables>()?;
    module.add_class::<state::State>()?;
    module.add_class::<state::Get>()?;
    module.add_class::<steps::Entry>()?;
    module.add_class::<testing::Rig>()?;
    millpond::extend::remedy::speak_python();
    module.add_function(wrap_pyfunction!(changes::postgres_elements, module)?)?;
    module.add_function(wrap_pyfunction!(changes::postgres_interval, module)?)?;
    module.add_function(wrap_pyfunction!(context::check, module)?)?;
    module.add_function(wrap_pyfunction!(context::save_cluster, module)?)?;
    module.add_function(wrap_pyfunction!(context::start, module)?)?;
    module.add_function(wrap_pyfunction!(convert::decode, module)?)?;
    module.add_function(wrap_pyfunction!(convert::encode, module)?)?;
    module.add_function(wrap_pyfunction!(documents::note_malformed, module)?)?;
    module.add_function(wrap_pyfunction!(incidents::note_contested, module)?)?;
    module.add_function(wrap_pyfunction!(incidents::note_unmatched, module)?)?;
    module.add_function(wrap_pyfunction!(gil::close, module)?)?;
    module.add_function(wrap_pyfunction!(gil::note_fork, module)?)?;
    module.add_function(wrap_pyfunction!(gil::skip_destructors_at_exit, module)?)?;
    module.add_function(wrap_pyfunction!(logging::next_log_record, module)?)?;
    module.add_function(wrap_pyfunction!(logging::set_log_level, module)?)?;
    module.add_function(wrap_pyfunction!(logging::wake_log_reader, module)?)?;
    module.add_function(wrap_pyfunction!(moments::datetime_of, module)?)?;
    module.add_function(wrap_pyfunction!(command::command, module)?)?;
    module.add_function(wrap_pyfunction!(published::json, module)?)?;
    Ok(())
}
