//! Stages, tasks and data sets.

pub(crate) mod accumulators;
pub(crate) mod rdd;
pub(crate) mod speculation;
