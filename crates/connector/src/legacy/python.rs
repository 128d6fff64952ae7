//! How earlier releases have run the functions and parsers of Python.

use super::Planner;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Python {
    /// Within a batch, 19 and 19.0 are two keys, and so is one instant in two offsets.
    pub equal_keys_differ: bool,
}

impl Python {
    pub(super) fn of(_planner: &Planner) -> Self {
        Python { equal_keys_differ: true }
    }
}
