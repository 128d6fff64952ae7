//! Counts the records that each key still has in its batch, so that Python can keep a pickled state as an object until the last one.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use millpond::Datum;
use millpond_connector::rules::Rules;

#[derive(Default)]
pub(crate) struct Coming(Mutex<HashMap<Vec<u8>, usize>>);

impl Coming {
    /// Takes the keys of all records of a partition, in place of what a failed attempt has left.
    pub(crate) fn expect(&self, keys: impl Iterator<Item = Datum>) {
        let mut counts = HashMap::new();
        keys.for_each(|key| *counts.entry(key.as_bytes().to_vec()).or_insert(0) += 1);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(counts);
    }

    /// Counts off a record.
    pub(crate) fn has_more_after(&self, key: &Datum) -> bool {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(left @ 2..) = counts.get_mut(key.as_bytes()) else {
            counts.remove(key.as_bytes());
            return false;
        };
        *left -= 1;
        Rules::of_batch() >= Rules::Third
    }
}
