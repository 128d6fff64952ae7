#![doc = include_str!("../README.md")]

// Layers, from the lowest: `engine` sets up DataFusion, `records` converts, `files` reads, `query` runs a plan for each batch, and `plans` picks it.
// `tables`, `traits` and `views` are the API of pipelines. `state` reads checkpoints, and `console` serves them.
mod console;
mod digits;
mod engine;
mod files;
mod plans;
mod query;
mod records;
mod state;
mod tables;
mod traits;
mod views;

pub use console::{mount, mount_tables};
pub use datafusion;
pub use engine::types;
pub use state::{Format, Rows, StateTables};
pub use tables::Tables;
pub use traits::{Sql, ToDataFrame, ToRdd};
pub use views::{Chunk, PlannedView, UntypedView, View, Views};

/// What add-ons and language bindings need, and programs do not. It may change in any release.
pub mod extend {
    pub use crate::tables::ArrowTables;
    pub use crate::views::{TableKey, ToKeys};
}

#[cfg(doctest)]
#[doc = include_str!("../../../docs/addons/sql.md")]
struct Book;
