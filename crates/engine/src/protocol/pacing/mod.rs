//! TODO

pub(crate) mod capacity;
pub(crate) mod ramp;
pub mod rate;
