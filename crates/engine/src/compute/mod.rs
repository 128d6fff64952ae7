//! TODO

pub(crate) mod answers;
pub mod batch;
pub(crate) mod exec;
pub mod rdd;
