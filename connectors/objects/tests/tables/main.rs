//! The sinks for Delta and Iceberg, judged by `deltalake`, DuckDB, PyIceberg and the Java libraries of both formats.
//!
//! `columns`, `writers` and `kills` test what both sinks do. `delta` and `iceberg` test the rest.

mod columns;
mod delta;
mod iceberg;
mod kills;
mod partitions;
mod shared;
mod support;
mod upserts;
mod values;
mod writers;
