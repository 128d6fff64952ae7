//! State without a timeout, stored as is.

use crate::exec::blame::for_key;
use millpond_state::PartitionGuard;

use super::{MapWithStateRdd, Output, State, store, without_timers};
use crate::rdd::{Bucket, Key, Keyed, Value};
use crate::stream::state::{Times, look_up};
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

impl<K, V, S, U, F> MapWithStateRdd<K, V, S, U, F>
where
    K: Key,
    V: Send + 'static,
    S: Value,
    U: Send + 'static,
    F: Fn(BatchTime, &K, Option<V>, &mut State<'_, S>) -> Option<U> + Send + Sync,
{
    pub(super) fn map_plain(
        &self,
        mut state: PartitionGuard<S>,
        partition: usize,
        buckets: Vec<Bucket<Keyed<K, V>>>,
        output: &mut Output<'_, '_, U>,
    ) -> Result<(PartitionGuard<S>, Option<Times>)> {
        let times = self.batch.keyed.begin(&self.batch.opened, &mut state, partition, &self.batch.env)?;
        let slots = look_up(&mut state, &buckets)?;
        for (Keyed { key, value, .. }, slot) in Bucket::all_pieces(buckets).into_iter().flatten().zip(slots) {
            let mut of_key = State::at(&mut state, slot);
            let made = for_key(&key, || (self.f)(self.batch.env.batch, &key, Some(value), &mut of_key));
            let State { change, timer_changes, .. } = of_key;
            if !timer_changes.is_empty() {
                return Err(without_timers(&self.batch.label));
            }
            store(&mut state, slot, change)?;
            output.add(made)?;
        }
        if let Some(snapshots) = &self.batch.snapshots {
            snapshots.set(partition, self.batch.gathered().all(&mut state, |state| state)?);
        }
        Ok((state, times))
    }
}
