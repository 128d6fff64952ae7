//! The sizes of the operators in a store.

use crate::error::Result;
use crate::store::{StateStore, lock};
use std::sync::atomic::Ordering;

/// Statistics of one operator, from [`StateStore::statistics`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorStatistics {
    /// The name given by the user.
    pub name: String,
    /// Exact number of keys with a value, after the last finished task.
    pub keys: u64,
    /// Number of keys in memory.
    pub resident_keys: u64,
    /// Memory taken by those keys, in bytes.
    pub resident_bytes: u64,
    /// Size of the operator's table files in bytes.
    pub table_bytes: u64,
}

impl StateStore {
    /// Returns statistics of the open operators. Waits for running tasks, partition by partition.
    pub fn statistics(&self) -> Result<Vec<OperatorStatistics>> {
        let table_bytes = self.inner.shared.database.table_bytes()?;
        let open = lock(&self.inner.operators).open.clone();
        Ok(open
            .iter()
            .map(|core| {
                let operator = &core.shared;
                let (resident_keys, resident_bytes) = core.resident();
                OperatorStatistics {
                    name: operator.name.clone(),
                    keys: operator.keys.load(Ordering::Relaxed).max(0) as u64,
                    resident_keys,
                    resident_bytes,
                    table_bytes: table_bytes.get(&operator.name).copied().unwrap_or(0),
                }
            })
            .collect())
    }
}
