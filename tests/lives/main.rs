//! Tables and event time under several schedules. The tests of the Python package compare more chains with DuckDB, on real servers too.
//! `growth` follows an application from one disk to many machines.

mod groups;
mod growth;
mod times;

use millpond::prelude::*;
use millpond::rdd::Value;

fn source<'g, T: Value>(graph: &Graph<'g>, name: &str) -> DStream<'g, T> {
    graph.source(name, FileSource::directory(name).json())
}

fn small(builder: millpond::Builder) -> millpond::Builder {
    builder.partitions(2).state_backend(millpond::StateBackend::Memory)
}
