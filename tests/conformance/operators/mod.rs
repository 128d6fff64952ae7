//! What each operator yields.

pub(crate) mod collections;
mod entities;
pub(crate) mod event_time;
pub(crate) mod per_batch;
pub(crate) mod state;
pub(crate) mod windows;
