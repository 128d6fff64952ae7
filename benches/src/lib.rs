//! What the programs of this package share.

pub mod generated;
pub mod loaded;
pub mod usage;

/// Any error. A benchmark prints it and exits.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
