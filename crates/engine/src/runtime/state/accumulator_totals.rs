//! The values of accumulators: after the newest computed batch, for checkpoints, and after the newest committed batch,
//! for users.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::compute::exec::Accumulator;
use crate::observe::listen::AccumulatorInfo;
use millpond_connector::time::BatchTime;

pub(crate) struct Totals {
    accumulators: Arc<[Accumulator]>,
    /// Values after the newest computed batch, by name. Includes accumulators that the program no longer has.
    computed: BTreeMap<String, i64>,
    /// Values after each batch that is computed but not committed.
    uncommitted: VecDeque<(BatchTime, Vec<i64>)>,
}

impl Totals {
    /// Starts with the values of a checkpoint.
    pub(crate) fn new(accumulators: Arc<[Accumulator]>, checkpoint: &BTreeMap<String, i64>) -> Self {
        let mut totals = Totals { accumulators, computed: BTreeMap::new(), uncommitted: VecDeque::new() };
        totals.show(checkpoint);
        totals
    }

    /// Continues from the values of a checkpoint, and shows them as committed.
    pub(crate) fn show(&mut self, checkpoint: &BTreeMap<String, i64>) {
        self.recover(checkpoint);
        self.accumulators.iter().zip(self.values()).for_each(|(accumulator, value)| accumulator.set(value));
    }

    /// Returns to the values of a checkpoint after an in-process recovery. Values already shown as committed stay.
    pub(crate) fn recover(&mut self, checkpoint: &BTreeMap<String, i64>) {
        self.computed = checkpoint.clone();
        self.uncommitted.clear();
    }

    /// Adds the amounts of a computed batch. `committed` is C.
    pub(crate) fn computed(&mut self, batch: BatchTime, added: &[i64], committed: BatchTime) -> Vec<AccumulatorInfo> {
        let add = |(accumulator, &added): (&Accumulator, &i64)| {
            let value = self.computed.entry(accumulator.name().to_string()).or_default();
            *value = value.wrapping_add(added);
            AccumulatorInfo { name: accumulator.name().clone(), added, value: *value }
        };
        let infos = self.accumulators.iter().zip(added).map(add).collect();
        if batch >= committed {
            self.uncommitted.push_back((batch, self.values()));
        }
        if batch == committed {
            // The replay has reached the sinks' cursor, so no commit will follow.
            self.committed(batch);
        }
        infos
    }

    /// Publishes the values after a committed batch.
    pub(crate) fn committed(&mut self, batch: BatchTime) {
        while self.uncommitted.front().is_some_and(|(uncommitted, _)| *uncommitted <= batch) {
            let (_, values) = self.uncommitted.pop_front().unwrap_or_default();
            self.accumulators.iter().zip(values).for_each(|(accumulator, value)| accumulator.set(value));
        }
    }

    /// Returns the values after the newest computed batch, for its checkpoint.
    pub(crate) fn for_checkpoint(&self) -> BTreeMap<String, i64> {
        self.computed.clone()
    }

    fn values(&self) -> Vec<i64> {
        let value = |accumulator: &Accumulator| self.computed.get(&**accumulator.name()).copied().unwrap_or_default();
        self.accumulators.iter().map(value).collect()
    }
}
