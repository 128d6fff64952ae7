//! State without a timeout, stored as is.

use crate::compute::exec::blame::for_key;
use millpond_state::Partition;

use super::{MapWithStateRdd, Output, State, store, without_timers};
use crate::compute::rdd::{Bucket, Key, Keyed, Value};
use crate::operators::state::Times;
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
        mut state: Partition<S>,
        partition: usize,
        buckets: Vec<Bucket<Keyed<K, V>>>,
        output: &mut Output<'_, '_, U>,
    ) -> Result<(Partition<S>, Option<Times>)> {
        let times = self.batch.keyed.begin(&self.batch.opened, &mut state, partition, &self.batch.env)?;
        self.call_each(&mut state, buckets, output, |state, slot, key, value| {
            let mut of_key = State::lent(state.lend(slot));
            let made = for_key(key, || (self.f)(self.batch.env.batch, key, Some(value), &mut of_key));
            let State { change, timer_changes, .. } = of_key;
            if !timer_changes.is_empty() {
                return Err(without_timers(&self.batch.label));
            }
            store(state, slot, change)?;
            Ok(made)
        })?;
        if let Some(snapshots) = &self.batch.snapshots {
            snapshots.set(partition, self.batch.gathered().all(&mut state, |state| state)?);
        }
        Ok((state, times))
    }
}
