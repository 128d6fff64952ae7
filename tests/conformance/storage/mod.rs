//! What a start finds, and whether it fits the program.

pub(crate) mod changed_programs;
mod erasure;
pub(crate) mod refusals;
pub(crate) mod renamed_back;
pub(crate) mod savepoints;
pub(crate) mod sink_directories;
