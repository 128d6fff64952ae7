//! Reads the keys of all partitions at once, before their tasks do.
//!
//! A small batch has only a key or two in each partition. Its tasks would wait for the disk one after the other.

use crate::StateValue;
use crate::erased::AnyOperator;
use crate::hash;
use crate::key::KeyBytes;
use crate::operator::Operator;
use crate::partition::full_key;

impl<V: StateValue> Operator<V> {
    /// Brings the stored values of keys into the caches, with many reads at a time. No state changes.
    ///
    /// Calls `keys` only if recent look-ups have waited for the disk. Leaves out the keys that are in memory, and those of locked
    /// partitions. An error appears when a task loads the key.
    ///
    /// ```
    /// use millpond_state::{KeyBytes, OperatorSpec, StateStore, StoreOptions};
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// let store = StateStore::open(directory.path(), None, StoreOptions::default())?;
    /// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
    /// counts.read_ahead(|| ["pond", "mill"].iter().flat_map(KeyBytes::encode).collect());
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    pub fn read_ahead(&self, keys: impl FnOnce() -> Vec<KeyBytes>) {
        self.core.read_ahead(Box::new(keys));
    }
}

impl AnyOperator {
    /// Begins to read the keys that a batch is about to need.
    pub fn read_ahead(&self, keys: Box<dyn FnOnce() -> Vec<KeyBytes> + '_>) {
        let (operator, shared) = (&self.shared, &self.shared.shared);
        if !shared.database.is_cold() {
            return;
        }
        let (shards, partitions) = (shared.options.shards, shared.options.partitions);
        let missing = |key: &KeyBytes| {
            let (key, hash) = (key.as_bytes(), hash::key_hash(key.as_bytes()));
            let partition = self.try_lock(hash::partition_of(hash, shards, partitions))?;
            let is_missing = partition.table.find(hash, key).is_none() && partition.evicted.may_contain(hash);
            is_missing.then(|| full_key(hash::shard_of(hash, shards), key))
        };
        let mut stored: Vec<Vec<u8>> = keys().iter().filter_map(missing).collect();
        stored.sort_unstable();
        stored.dedup();
        let stored: Vec<&[u8]> = stored.iter().map(Vec::as_slice).collect();
        shared.database.read_ahead(&operator.name, operator.layout(), &stored);
    }
}
