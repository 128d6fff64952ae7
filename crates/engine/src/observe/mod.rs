//! TODO

pub(crate) mod at_work;
pub(crate) mod batches;
pub(crate) mod lag;
pub mod listen;
pub(crate) mod metrics;
pub(crate) mod reporting;
pub(crate) mod samples;
pub(crate) mod stall_detector;
pub(crate) mod status;
