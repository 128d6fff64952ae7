//! `align_sources`: keeps each source from getting far ahead of the others.

use super::Inputs;

impl Inputs {
    /// Returns for each source up to which time, in ms, the next plan may take its records. `None`: there is no limit.
    pub(super) fn horizons(&self) -> Option<Vec<u64>> {
        let align_ms = self.align_ms?;
        let mut behind =
            Vec::from_iter(self.active(false).filter_map(|(number, source)| Some((source.next_time()?, number))));
        behind.sort_unstable();
        let &(slowest, number) = behind.first()?;
        let mut horizons = vec![slowest.earliest_ms.saturating_add(align_ms); self.sources.len()];
        // A partition does not wait for itself.
        if self.sources[number].status().partitions.len() == 1 {
            let next_ms = behind.get(1).map_or(u64::MAX, |(next, _)| next.earliest_ms.saturating_sub(1));
            horizons[number] = horizons[number].max(next_ms);
        }
        // Records that are held back could take all memory, and the slowest source would never receive its next one.
        let is_stuck = slowest.is_awaited && self.is_idle && !self.budgets.of(number).has_room();
        (!is_stuck).then_some(horizons)
    }
}
