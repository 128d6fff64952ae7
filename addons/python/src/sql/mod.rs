//! The feature `sql`. `input` and `output` convert between records and columns, `queries` adds operators, and `state` reads
//! checkpoints.

mod input;
mod output;
mod queries;
mod state;

pub(crate) use queries::apply;
pub(crate) use state::StateTables;
