//! Windows by the time of batches.

pub(crate) mod cases;
pub(crate) mod model;
