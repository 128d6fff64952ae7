//! The sources and sinks that need no server.

pub(crate) mod file_operations;
pub(crate) mod input_files;
pub(crate) mod output_files;
pub(crate) mod pushes;
pub(crate) mod receivers;
