//! How earlier releases have read files.

use super::Planner;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Files {}

impl Files {
    pub(super) fn of(_planner: &Planner) -> Self {
        Files {}
    }
}
