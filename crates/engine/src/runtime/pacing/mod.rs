//! TODO

pub(crate) mod alarm;
pub(crate) mod batch_clock;
pub(crate) mod fair_scheduling;
