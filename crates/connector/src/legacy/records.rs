//! How earlier releases have decoded the records of servers.

use super::Planner;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Records {}

impl Records {
    pub(super) fn of(_planner: &Planner) -> Self {
        Records {}
    }
}
