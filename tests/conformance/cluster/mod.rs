//! Tasks in several processes, with their log and their store in memory.

pub(crate) mod changed_programs;
pub(crate) mod deployments;
mod drains;
mod entities;
pub(crate) mod event_time;
pub(crate) mod faulty_store;
mod idle;
pub(crate) mod log;
pub(crate) mod lost_machines;
pub(crate) mod rescale;
mod same_handles;
pub(crate) mod takeovers;
pub(crate) mod tasks;
