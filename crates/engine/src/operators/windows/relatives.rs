//! Operators built on windows: counting, reducing and grouping.

use std::time::Duration;

use millpond_state::KeyBytes;

use super::panes::Panes;
use super::run::{self, Slide, Times};
use crate::compute::exec::{Effect, Task};
use crate::compute::rdd::{CombineTable, Key, Out, Value, encoded, in_chunks};
use crate::graph::stream::DStream;
use crate::operators::calls::Due;
use crate::operators::state::Part;
use millpond_connector::codec::KeyCodec;
use millpond_connector::error::Result;

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Counts the records of a window. Every `slide` produces exactly one element, which is 0 for an empty window. See
    /// [`window`](DStream::window) for the name and the durations.
    pub fn count_by_window(self, name: &str, length: Duration, slide: Duration) -> DStream<'g, u64> {
        self.count().reduce_by_window_incremental(name, |a, b| a + b, |a, b| a - b, length, slide)
    }

    /// Reduces the records of a window to one, with an inverse function as in
    /// [`reduce_by_key_and_window_incremental`](DStream::reduce_by_key_and_window_incremental). There is no element
    /// before the first record. After that, every slide produces one, even for an empty window.
    ///
    /// ```
    /// # use millpond::{DStream, seconds, minutes};
    /// # fn f<'g>(amounts: DStream<'g, i64>) {
    /// amounts.reduce_by_window_incremental("total", |a, b| a + b, |a, b| a - b, minutes(1), seconds(10)).print_first(1);
    /// # }
    /// ```
    pub fn reduce_by_window_incremental(
        self,
        name: &str,
        f: impl Fn(T, T) -> T + Send + Sync + 'static,
        inverse: impl Fn(T, T) -> T + Send + Sync + 'static,
        length: Duration,
        slide: Duration,
    ) -> DStream<'g, T>
    where
        T: Value,
    {
        without_key(self.keyless().reduce_by_key_and_window_incremental(name, f, inverse, length, slide))
    }

    /// Like [`reduce_by_window_incremental`](DStream::reduce_by_window_incremental), for functions without an inverse.
    /// An empty window produces no element.
    ///
    /// ```
    /// # use millpond::{DStream, seconds, minutes};
    /// # fn f<'g>(temperatures: DStream<'g, i64>) {
    /// temperatures.reduce_by_window("highest", |a, b| a.max(b), minutes(1), seconds(10)).print_first(1);
    /// # }
    /// ```
    pub fn reduce_by_window(
        self,
        name: &str,
        f: impl Fn(T, T) -> T + Send + Sync + 'static,
        length: Duration,
        slide: Duration,
    ) -> DStream<'g, T>
    where
        T: Value,
    {
        without_key(self.keyless().reduce_by_key_and_window(name, f, length, slide))
    }

    /// Assigns the same key to all records.
    fn keyless(self) -> DStream<'g, ((), T)> {
        let scope = self.scope_of_total("reduce_by_window");
        self.apply("keyless", |rdd, label, _| Ok(rdd.map_labelled(label, |record| ((), record)))).in_scope(scope)
    }

    /// Counts the occurrences of each record in a window. Records that are not in the window are not in the output. See
    /// [`window`](DStream::window) for the name and the durations.
    pub fn count_by_value_and_window(self, name: &str, length: Duration, slide: Duration) -> DStream<'g, (T, u64)>
    where
        T: Key + Clone,
    {
        let scope = self.scope_of_total("count_by_value_and_window");
        self.apply("count_by_value", |rdd, label, _| Ok(rdd.map_labelled(label, |record| (record, 1))))
            .in_scope(scope)
            .reduce_by_key_and_window_incremental_filtered(
                name,
                |a, b| a + b,
                |a, b| a - b,
                |_, count| *count > 0,
                length,
                slide,
            )
    }
}

impl<'g, K: Key + Clone, V: Value> DStream<'g, (K, V)> {
    /// Collects all values of each key in a window: batch by batch, and in record order within a batch. See
    /// [`window`](DStream::window) for the name, the durations and the costs.
    pub fn group_by_key_and_window(
        mut self,
        name: &str,
        length: Duration,
        slide: Duration,
    ) -> DStream<'g, (K, Vec<V>)> {
        self.combines_whole_keys(name);
        let scope = self.scope.clone();
        let place =
            self.place::<K>(name, "group_by_key_and_window", Part::at::<V>(&["Chunk", "*", "1", "*"]), length, slide);
        let keys = place.types.keys.clone();
        let groups = self
            .divisible(false)
            .apply("group_by_key", move |rdd, label, _| Ok(rdd.group_by_key_labelled(label, Some(keys.codec()))));
        run::stream(groups, place, Groups).in_scope(scope)
    }
}

/// Concatenates the groups of all panes.
struct Groups;

impl<K: Key + Clone, V: Value> Slide<(K, Vec<V>)> for Groups {
    type Output = (K, Vec<V>);

    fn key_of(&self, codec: &KeyCodec, (key, _): &(K, Vec<V>)) -> Result<KeyBytes> {
        Ok(KeyBytes::encode_with(codec, key)?)
    }

    fn admits(due: &mut Due, codec: &KeyCodec, result: &Self::Output, end_ms: u64) -> bool {
        super::run::admits_pair(due, codec, result, end_ms)
    }

    fn slide(
        &self,
        panes: &mut Panes<(K, Vec<V>)>,
        times: Times,
        _: &Task,
        out: &mut Out<'_, (K, Vec<V>)>,
    ) -> Result<Option<Box<dyn Effect>>> {
        let leaving = panes.until(times.start_ms)?;
        panes.delete(&leaving)?;
        let (mut table, codec) = (CombineTable::new(), panes.key_codec);
        for pane in panes.until(times.end_ms)? {
            panes.read(&pane, |groups| {
                for (key, values) in groups {
                    let (hash, bytes) = encoded(&codec, key)?;
                    table.fold(
                        hash,
                        bytes,
                        || key.clone(),
                        |group: Option<Vec<V>>| {
                            let mut group = group.unwrap_or_default();
                            group.extend_from_slice(values);
                            group
                        },
                    );
                }
                Ok(())
            })?;
        }
        in_chunks(table.into_records(), out)?;
        Ok(None)
    }
}

/// Returns the values of a window without keys. Migrations still apply to the window.
fn without_key<T: Value>(window: DStream<'_, ((), T)>) -> DStream<'_, T> {
    let operator = window.operator.clone();
    let mut values = window.map(|(_, value)| value);
    values.operator = operator;
    values
}
