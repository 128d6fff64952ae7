//! `drop_duplicates`. Only the ids pass through keyed state, so the records keep their partitions and their order.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use super::map_with_state::State;
use crate::compute::rdd::{Key, Value};
use crate::graph::scope::Scope;
use crate::graph::stream::DStream;

impl<'g, T: Value> DStream<'g, T> {
    /// Keeps the first record with each id, in the order of the stream. An id is forgotten once it has not come for `retention`, which
    /// [waits for the input](DStream::timeout) like any timeout. `name` identifies the ids in checkpoints.
    ///
    /// In a cluster, the records first pass through a [`shuffle`](DStream::shuffle) by their ids, named `NAME.ids`. Records with
    /// different ids can overtake each other there.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(pushed: DStream<'g, (String, u64)>, read: DStream<'g, (String, u64)>) {
    /// pushed.union(read).drop_duplicates("seen", |(id, _cents)| id.clone(), minutes(24 * 60)).print();
    /// # }
    /// ```
    pub fn drop_duplicates<I: Key>(
        self,
        name: &str,
        id: impl Fn(&T) -> I + Send + Sync + 'static,
        retention: Duration,
    ) -> DStream<'g, T> {
        let (id, has_all) = (Arc::new(id), matches!(self.scope, Scope::Gathered | Scope::Own));
        let scope = if has_all { self.scope.clone() } else { Scope::WholeKeys };
        let records = if has_all || self.graph.tasks().is_none() {
            self
        } else {
            let id = id.clone();
            self.map(move |record| (id(&record), record)).shuffle(&format!("{name}.ids")).map(|(_, record)| record)
        };
        let places = records.clone().apply("ids", move |records, label, _| {
            let id = id.clone();
            Ok(records.map_partitions_with_index_labelled(label, move |partition, records| {
                let id = id.clone();
                records.enumerate().map(move |(at, record)| (id(&record), (partition, at)))
            }))
        });
        let repeated = places.in_scope(scope).map_with_state(name, |_, _, place, seen: &mut State<'_, ()>| {
            let (place, is_known) = (place?, seen.exists());
            seen.update(());
            is_known.then_some(place)
        });
        let repeated = repeated.timeout(retention);
        let (all, places, label) = (records.node(), repeated.node(), repeated.label.clone());
        let last_pass = records.graph.helper_of(&label);
        let firsts = DStream::new(records.graph.clone(), label, repeated.as_upstream(), move |run| {
            let repeated = Arc::new(HashSet::<(usize, usize)>::from_iter(places.rdd(run)?.collect()?));
            Ok(all.rdd(run)?.map_partitions_with_index_labelled(&last_pass, move |partition, records| {
                let repeated = repeated.clone();
                records
                    .enumerate()
                    .filter(move |(at, _)| !repeated.contains(&(partition, *at)))
                    .map(|(_, record)| record)
            }))
        });
        firsts.in_scope(records.scope)
    }
}
