//! Operators over the times of records.

pub(crate) mod align;
pub(crate) mod cases;
pub(crate) mod hard_cases;
pub(crate) mod model;
pub(crate) mod punctual;
mod scripted;
pub(crate) mod timers;
pub(crate) mod windows;
