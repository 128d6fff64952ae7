//! How earlier releases have computed operators.

use super::Planner;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Operators {}

impl Operators {
    pub(super) fn of(_planner: &Planner) -> Self {
        Operators {}
    }
}
