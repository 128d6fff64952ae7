//! What a context shows of itself.

pub(crate) mod console;
pub(crate) mod listeners;
pub(crate) mod telemetry;
