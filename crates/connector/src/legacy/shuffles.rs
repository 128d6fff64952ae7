//! How earlier releases have exchanged records between the tasks of a cluster.

use super::{Places, Planner, Release};

/// Both fields decide in which batch a record has arrived. A replay that delivered it later would count it in a second window.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Shuffles {
    /// A shuffle has delivered a task's records without waiting for those of the other tasks.
    pub awaits_no_writer: bool,
    /// The shuffles before a window by arrival that have not held a batch until all its readers could have it.
    pub unaligned: Places,
}

impl Shuffles {
    pub(super) fn of(planner: &Planner) -> Self {
        Shuffles {
            awaits_no_writer: planner.release == Release::First,
            unaligned: planner.without_default("uneven_arrival"),
        }
    }
}
