//! Decides when RocksDB merges the sorted runs of an operator, and how many.
//!
//! A crash undoes a merge that is under way, and RocksDB would begin it again after every start. A process that dies every few
//! seconds would spend much of its CPU time on that. A restored database therefore merges only small runs at first.

use std::time::Duration;

/// A restored database leaves its large runs alone until its first write after this time.
pub(super) const YOUTH: Duration = Duration::from_secs(15);
/// Number of runs from which a full checkpoint waits for a merge, and all later checkpoints wait behind it.
pub(super) const STALLING_RUNS: usize = 64;
/// Maximum sizes of tiny and of small runs. [`SIMILAR_RUNS`] tiny ones make a small one, and small ones are merged in about a second.
pub(super) const TINY_BYTES: u64 = 2 << 20;
const SMALL_BYTES: u64 = 8 << 20;
/// Number of tiny or of small runs that a young database merges.
const SIMILAR_RUNS: usize = 5;
/// Maximum number of runs that a young database leaves alone. Each of them makes lookups slower.
const LEFT_ALONE_LIMIT: usize = 30;

/// Settings of RocksDB's universal compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Merges {
    /// Number of runs from which some are merged.
    pub(super) runs: usize,
    /// Minimum and maximum number of runs in a merge.
    pub(super) widths: (usize, usize),
    /// A merge takes the next older run unless that is so much larger than those that it has.
    pub(super) larger_percent: u32,
}

impl Merges {
    /// Merging fewer runs would cost more than it saves in lookups.
    pub(super) const USUAL: Merges = Merges { runs: 12, widths: (4, 8), larger_percent: 1 };

    /// The settings of a new operator while the database is young. A narrower merge would leave its first, small runs behind a large
    /// one, where they stay if the next processes die young.
    pub(super) const FIRST: Merges = Merges { widths: (4, 16), ..Merges::USUAL };

    /// Merges nothing unless writes would stall.
    const WAITING: Merges = Merges { runs: STALLING_RUNS, ..Merges::USUAL };

    /// Returns the settings of a young database until its next write. `runs` are their sizes in bytes, the newest first.
    pub(super) fn in_youth(runs: &[u64]) -> Merges {
        let newest = |limit_bytes| runs.iter().take_while(|bytes| **bytes <= limit_bytes).count();
        let (tiny, small) = (newest(TINY_BYTES), newest(SMALL_BYTES));
        // Near the limit, a write could wait for a merge that these settings prevent, and only a write changes them.
        if !(1..=LEFT_ALONE_LIMIT).contains(&(runs.len() - small)) || runs.len() > LEFT_ALONE_LIMIT + 2 * SIMILAR_RUNS {
            return Merges::USUAL;
        }
        let not_tiny = runs[..small].iter().filter(|bytes| **bytes > TINY_BYTES).count();
        let width = if not_tiny >= SIMILAR_RUNS { small } else { tiny };
        if width < SIMILAR_RUNS || runs.len() < Merges::USUAL.runs {
            return Merges::WAITING;
        }
        // RocksDB looks at the newest runs first, so it takes these if their sizes do not matter.
        Merges { runs: runs.len(), widths: (width, width), larger_percent: 1 << 30 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TINY: u64 = TINY_BYTES;
    const SMALL: u64 = SMALL_BYTES;
    const LARGE: u64 = SMALL_BYTES + 1;

    /// Returns how many of the `newest` runs are merged, if large and tiny ones lie behind them.
    fn merged(newest: &[u64]) -> Option<usize> {
        let runs = [newest, &[LARGE], &[TINY; 10]].concat();
        let merges = Merges::in_youth(&runs);
        (merges.runs <= runs.len()).then_some(merges.widths.1)
    }

    #[test]
    fn the_newest_runs_are_merged_once_enough_of_them_are_similar() {
        assert_eq!(merged(&[]), None);
        assert_eq!(merged(&[TINY, TINY, TINY, TINY, SMALL, SMALL, SMALL, SMALL]), None);
        assert_eq!(merged(&[TINY, TINY, TINY, TINY, TINY, SMALL, SMALL]), Some(5));
        assert_eq!(merged(&[SMALL, TINY, SMALL, SMALL, SMALL, SMALL, TINY]), Some(7));
    }

    #[test]
    fn many_spilled_files_are_merged_as_usual() {
        assert_eq!(Merges::in_youth(&[&[SMALL; 160][..], &[LARGE]].concat()), Merges::USUAL);
    }

    #[test]
    fn without_large_runs_or_with_too_many_youth_changes_nothing() {
        assert_eq!(Merges::in_youth(&[SMALL; 20]), Merges::USUAL);
        assert_eq!(Merges::in_youth(&[LARGE; 30]), Merges::WAITING);
        assert_eq!(Merges::in_youth(&[LARGE; 31]), Merges::USUAL);
    }
}
