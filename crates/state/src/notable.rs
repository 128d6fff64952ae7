//! The largest and the busiest key of each partition, for people who look for skew. Nothing here is stored or undone.

use std::cmp::Reverse;

use crate::StateValue;
use crate::key::KeyBytes;
use crate::partition::Partition;
use crate::store::{StateStore, lock};

/// Number of keys that are reported for an operator and a measure.
const KEYS: usize = 3;

/// What makes a key notable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Measure {
    /// The size of its encoded value. The store measures this for the keys that change.
    Bytes,
    /// The entries of its collection.
    Entries,
    /// Its records in one batch.
    Records,
}

/// A key from [`StateStore::notable_keys`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NotableKey {
    /// The name of its operator.
    pub operator: String,
    /// The key as JSON, cut off after 200 characters.
    pub key: String,
    /// The unit of `amount`.
    pub measure: Measure,
    /// How much the key has.
    pub amount: u64,
}

/// By measure: a key with its amount, or 0.
#[derive(Clone, Default)]
pub(crate) struct Notable([(KeyBytes, u64); 3]);

impl Notable {
    #[inline]
    pub(crate) fn note(&mut self, measure: Measure, key: &[u8], amount: u64) {
        let known = &mut self.0[measure as usize];
        if known.0.as_bytes() == key {
            known.1 = amount;
        } else if amount > known.1 {
            *known = (KeyBytes::new(key), amount);
        }
    }

    /// Returns a copy, and forgets the records, which are soon outdated.
    pub(crate) fn take(&mut self) -> Notable {
        let copy = self.clone();
        self.0[Measure::Records as usize].1 = 0;
        copy
    }
}

impl<V: StateValue> Partition<V> {
    /// Reports how much a key has. The partition remembers the key with the most.
    #[inline]
    pub fn note(&mut self, measure: Measure, key: &KeyBytes, amount: u64) {
        self.core.notable.note(measure, key.as_bytes(), amount);
    }
}

impl StateStore {
    /// Returns up to three keys for each measure and each operator that is not hidden, no two from the same partition.
    ///
    /// ```
    /// # use millpond_state::{KeyBytes, Measure, Operator, StateStore};
    /// # fn f(store: StateStore, counts: Operator<u64>, key: KeyBytes) {
    /// counts.partition(0).note(Measure::Records, &key, 5000);
    /// assert_eq!(store.notable_keys()[0].amount, 5000);
    /// # }
    /// ```
    pub fn notable_keys(&self) -> Vec<NotableKey> {
        let (open, mut all) = (lock(&self.inner.operators).open.clone(), Vec::new());
        for core in open.iter().filter(|core| core.shared.shows_keys) {
            let (operator, mut partitions) = (&core.shared, core.notable());
            for measure in [Measure::Records, Measure::Entries, Measure::Bytes] {
                partitions.sort_by_key(|notable| Reverse(notable.0[measure as usize].1));
                all.extend(partitions.iter().take(KEYS).filter_map(|notable| {
                    let (key, amount) = &notable.0[measure as usize];
                    let key = operator.show((*amount > 0).then_some(key.as_bytes())?)?;
                    Some(NotableKey { operator: operator.name.clone(), key, measure, amount: *amount })
                }));
            }
        }
        all
    }
}
