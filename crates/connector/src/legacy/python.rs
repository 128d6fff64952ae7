//! How earlier releases have run the functions and parsers of Python.

use super::Planner;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Python {}

impl Python {
    pub(super) fn of(_planner: &Planner) -> Self {
        Python {}
    }
}
