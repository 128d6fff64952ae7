//! The description of a pipeline.

pub(crate) mod own_operators;
pub(crate) mod replacing_results;
pub(crate) mod time;
