//! TODO

pub(crate) mod calls;
pub mod collections;
pub mod event_time;
pub(crate) mod extend;
pub(crate) mod output;
pub(crate) mod per_batch;
pub(crate) mod program;
pub(crate) mod replacements;
pub(crate) mod shuffle;
pub(crate) mod sources;
pub(crate) mod state;
pub(crate) mod tables;
pub(crate) mod windows;
