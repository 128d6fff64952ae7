//! Statistics of a lineage.

use std::collections::BTreeMap;
use std::time::Duration;

/// Number of kills by place, and the duration of recoveries.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// SIGKILLs by failpoint; `"random"` for those without one.
    pub kills: BTreeMap<String, u64>,
    /// For each recovery: the size of the checkpoints it found in bytes, and the time from the start of the process
    /// until it was live.
    pub recoveries: Vec<(u64, Duration)>,
}

impl Tally {
    /// Counts a kill at this place.
    pub fn kill(&mut self, place: &str) {
        *self.kills.entry(place.to_owned()).or_default() += 1;
    }

    /// Returns the number of all kills.
    pub fn kill_count(&self) -> u64 {
        self.kills.values().sum()
    }
}
