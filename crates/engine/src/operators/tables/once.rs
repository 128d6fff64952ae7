//! `loaded_once`: a mark in the state says that a table has been loaded, so that later starts do not wait for its source.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millpond_connector::error::Result;
use millpond_state::{KeyBytes, hash};

use super::MaterializedTable;
use super::loads::Waiting;
use crate::compute::rdd::{Key, RddEnv, Value};
use crate::operators::calls::each_batch;
use crate::operators::state::{LOADED, Stateful};

pub(crate) struct FirstLoad {
    mark: Arc<Stateful<()>>,
    /// The first batch of this start whose joins have all rows.
    loaded_ms: AtomicU64,
}

impl FirstLoad {
    pub(crate) fn is_done(&self) -> bool {
        self.mark.operator().is_ok_and(|mark| mark.keys() > 0)
    }

    pub(crate) fn ends_with(&self, batch_ms: u64) {
        self.loaded_ms.fetch_min(batch_ms, Ordering::Relaxed);
    }

    fn advance(&self, env: &RddEnv) -> Result<()> {
        if env.batch.as_ms() < self.loaded_ms.load(Ordering::Relaxed) || self.is_done() {
            return Ok(());
        }
        let key = KeyBytes::encode(&0_u8)?;
        let hash = hash::key_hash(key.as_bytes());
        let mut state = self.mark.operator()?.partition(hash::partition_of(hash, env.shards, env.partitions));
        let slot = state.slot(hash, key.as_bytes());
        state.load_misses()?;
        state.put(slot, Some(()));
        Ok(state.commit_task()?)
    }
}

impl<K: Key, R: Value> MaterializedTable<'_, K, R> {
    /// Makes joins wait only until the table has been loaded once. After a later start they use the stored rows, while its source
    /// catches up or is out of reach.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(sales: DStream<'g, (String, i64)>, prices: millpond::MaterializedTable<'g, String, i64>) {
    /// sales.join_table(&prices.loaded_once()).print();
    /// # }
    /// ```
    pub fn loaded_once(self) -> Self {
        let graph = self.place.graph();
        if graph.with_program(|parts| parts.tables.joins[self.number].first_load.is_none()) {
            let (name, loaded_ms) = (&self.operator.name, AtomicU64::new(u64::MAX));
            let load = Arc::new(FirstLoad {
                mark: Stateful::new::<u8>(format!("{name}{LOADED}").into(), "loaded"),
                loaded_ms,
            });
            graph.add_operator(load.mark.clone());
            graph.with_program(|parts| parts.tables.joins[self.number].first_load = Some(load.clone()));
            graph.with_parts(|parts| parts.upkeep.push(each_batch(name, move |run| load.advance(&run.env))));
        }
        self.with_waiting(Waiting::Once)
    }
}
