//! What the checkpoints of earlier releases need. Only the code that compares a stored schema imports it.

pub(crate) mod tracer_1;
