//! Keeps a store within its memory.

use crate::options::StoreOptions;
use crate::store::{StateStore, lock};
use std::sync::atomic::Ordering;
use std::time::Duration;

impl StateStore {
    /// Sets whether changes must stay in memory instead of being spilled to files outside the database.
    ///
    /// While they are held, every key can be looked up at any time, and changes may exceed the memory limit, with a
    /// warning. Use it for a batch whose tasks run several times, each on the changes of the previous run. Call it
    /// between batches, when nothing is spilled. It applies until it is reset.
    pub fn hold_changes(&self, held: bool) {
        self.inner.shared.hold_changes(held);
    }

    /// Changes the limit of [`memory_limit_bytes`](StoreOptions::memory_limit_bytes) for the tables.
    ///
    /// ```
    /// use millpond_state::{StateStore, StoreOptions};
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// let store = StateStore::open(&live, None, StoreOptions::default())?;
    /// // Another part of the process needs memory.
    /// store.set_memory_limit(64 << 20);
    /// assert!(!store.over_limit());
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    pub fn set_memory_limit(&self, bytes: u64) {
        let options = StoreOptions { memory_limit_bytes: bytes, ..self.inner.shared.options.clone() };
        self.inner.shared.set_limit(options.decoded_limit_bytes());
    }

    /// Sets whether the tables use only half of their limit. It applies until it is reset.
    pub fn halve_memory(&self, is_halved: bool) {
        self.inner.shared.is_halved.store(is_halved, Ordering::Relaxed);
    }

    /// Estimates how long a thread would take to read the keys that have been changed since the last call and were not read
    /// from the database, because they were in memory or new. After a restart, the same changes would need these reads.
    ///
    /// ```
    /// use millpond_state::{KeyBytes, OperatorSpec, StateStore, StoreOptions, hash};
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// # let options = StoreOptions { partitions: 1, ..StoreOptions::default() };
    /// # let store = StateStore::open(&live, None, options)?;
    /// # let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
    /// let mut partition = counts.partition(0);
    /// let apple = KeyBytes::encode("apple")?;
    /// let slot = partition.slot(hash::key_hash(apple.as_bytes()), apple.as_bytes());
    /// partition.put(slot, Some(1));
    /// partition.commit_task()?;
    /// assert!(!store.take_unread_time().is_zero());
    /// assert!(store.take_unread_time().is_zero());
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    pub fn take_unread_time(&self) -> Duration {
        let shared = &self.inner.shared;
        let changed = shared.changed_keys.swap(0, Ordering::Relaxed);
        let unread = changed.saturating_sub(shared.read_keys.swap(0, Ordering::Relaxed));
        let new = shared.new_keys.swap(0, Ordering::Relaxed).min(unread);
        let keys: i64 =
            lock(&self.inner.operators).open.iter().map(|core| core.shared.keys.load(Ordering::Relaxed)).sum();
        // A lookup asks the runs from the newest on. The more of all keys a batch changes, the sooner one has the key.
        let runs = (keys.max(0) as f64 / changed.max(1) as f64).clamp(1.0, 16.0);
        // A new process takes 5 to 8 us with ten million keys. The time with few runs is estimated from whole restarts.
        let read = Duration::from_nanos(1300) + Duration::from_nanos(220).mul_f64(runs);
        // The filters of the table files answer for a key that does not exist.
        read.mul_f64((unread - new) as f64) + Duration::from_nanos(1500).mul_f64(new as f64)
    }

    /// Returns the size of the state in memory in bytes, including frozen changes.
    pub fn memory_bytes(&self) -> u64 {
        self.inner.shared.meter.bytes()
    }

    /// Returns whether the next batch must wait, because memory usage is above seven eighths of the limit, or changes
    /// were spilled outside the database.
    ///
    /// In that case freeze, wait for the commit, write behind, and call [`evict`](Self::evict) before continuing.
    pub fn over_limit(&self) -> bool {
        self.inner.shared.is_over() || self.inner.shared.is_spilled()
    }

    /// If memory is [over the limit](Self::over_limit), or grows so fast that it would be before the next call, evicts keys that
    /// are in the database, until all tables together use five eighths of the limit, or as little as three to leave room for that growth.
    ///
    /// Does nothing while a freeze has not been written behind. Skips partitions that are locked by tasks.
    pub fn evict(&self) {
        let shared = &self.inner.shared;
        let open = lock(&self.inner.operators).open.clone();
        // Each partition evicts its share. If some have mostly changes, this takes several rounds.
        let mut before = u64::MAX;
        // Over the limit, batches would wait, and each partition would spill a file that the database has to merge.
        let expected_bytes = 2 * shared.meter.bytes().saturating_sub(shared.kept_bytes.load(Ordering::Relaxed));
        let mut coming_bytes = expected_bytes;
        while shared.is_over_with(std::mem::take(&mut coming_bytes)) && shared.meter.bytes() < before {
            before = shared.meter.bytes();
            let eviction = shared.eviction(expected_bytes);
            for operator in &open {
                for index in 0..shared.options.partitions {
                    operator.evict_partition(index, eviction);
                }
            }
        }
        shared.kept_bytes.store(shared.meter.bytes(), Ordering::Relaxed);
    }
}
