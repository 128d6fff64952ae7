//! How many records a plan may take from a source. Only [`limit`] decides that, from four estimates:
//!
//! - `ramp` fits the batches of a backlog to the interval, so that a crash costs little.
//! - `capacity` is what the pipeline manages at all, in time and in memory.
//! - `brief` is the capacity of a batch so short that requests hardly wait for it.
//! - `rate` is what the program has asked for, with `backpressure`.

pub(crate) mod capacity;
pub(crate) mod ramp;
pub mod rate;

use millpond_connector::source::Replay;

/// What [`limit`] needs to know.
#[derive(Clone, Copy)]
pub(crate) struct Estimates {
    pub(crate) ramp: u64,
    pub(crate) capacity: u64,
    /// Set if requests wait for the records of this source, and further batches can take the rest at once.
    pub(crate) brief: Option<u64>,
    /// The records that the rate of this source allows, if it has one.
    pub(crate) rate: Option<u64>,
    /// The program has set rates, which receivers keep by themselves.
    pub(crate) has_rates: bool,
    pub(crate) feeds_table: bool,
    pub(crate) is_stopping: bool,
}

/// Returns the most records that the next plan may take from a source, if there is a limit.
pub(crate) fn limit(replay: Replay, of: Estimates) -> Option<u64> {
    // A stop must take what was received, so only the capacity holds then.
    let rate = of.rate.filter(|_| !of.is_stopping);
    let ramp = (replay == Replay::ByPosition && !of.is_stopping).then_some(of.ramp);
    let can_wait = match replay {
        Replay::ByPosition => true,
        Replay::FromLog => !of.has_rates || of.is_stopping,
        _ => false,
    };
    // The rows of a table must not fall behind the records that are joined with them.
    let capacity = (can_wait && !of.feeds_table && of.capacity < u32::MAX.into()).then_some(of.capacity);
    let brief = of.brief.filter(|_| can_wait && !of.feeds_table && !of.is_stopping);
    [rate, ramp, capacity, brief].into_iter().flatten().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF: Estimates = Estimates {
        ramp: 20,
        capacity: 30,
        brief: None,
        rate: None,
        has_rates: false,
        feeds_table: false,
        is_stopping: false,
    };

    #[test]
    fn the_lowest_estimate_that_applies_is_the_limit() {
        assert_eq!(limit(Replay::ByPosition, OF), Some(20));
        assert_eq!(limit(Replay::ByPosition, Estimates { rate: Some(10), ..OF }), Some(10));
        assert_eq!(limit(Replay::FromLog, OF), Some(30));
        assert_eq!(limit(Replay::FromLog, Estimates { brief: Some(5), ..OF }), Some(5));
        assert_eq!(limit(Replay::None, OF), None);
    }

    #[test]
    fn a_stop_has_only_the_capacity_and_a_table_has_none() {
        assert_eq!(limit(Replay::ByPosition, Estimates { rate: Some(10), is_stopping: true, ..OF }), Some(30));
        assert_eq!(limit(Replay::FromLog, Estimates { feeds_table: true, ..OF }), None);
    }
}
