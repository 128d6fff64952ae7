//! How earlier releases have exchanged records between the tasks of a cluster.

use super::Planner;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Shuffles {}

impl Shuffles {
    pub(super) fn of(_planner: &Planner) -> Self {
        Shuffles {}
    }
}
